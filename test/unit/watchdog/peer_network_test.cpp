// Peers over real sockets: which ones connect, which are refused, and how refusals are reported.
#include "unit/watchdog/peers.h"
#include "watchdog/members/peer_network.h"

#include <csignal>
#include <cstring>
#include <string>

#include "unit/test.h"

using namespace pgbalancer;
using namespace pgbalancer::test;

TEST(messages_go_both_ways_in_order) {
    Loop loop;
    const Listener one;
    const Listener two;
    const Listener three;
    const std::vector<uint16_t> ports{one.port, two.port, three.port};
    Peer a(loop, peer_config(0, ports), {one.fd.get()});
    Peer b(loop, peer_config(1, ports), {two.fd.get()});
    Peer c(loop, peer_config(2, ports), {three.fd.get()});
    const bool all = loop.until([&] { return a.has(1) && a.has(2) && b.has(0) && b.has(2) && c.has(0) && c.has(1); });
    const std::string large(PeerNetwork::kMaxMessageBytes, 'x');
    const bool sent = b.network->send(0, "first") && b.network->send(0, large) && !b.network->send(0, large + "x") &&
                      a.network->send(1, "") && a.network->send(1, "two") && a.network->send(2, "three");
    const bool got = loop.until([&] { return a.count(large) == 1 && b.count("two") == 1 && c.count("three") == 1; });
    const std::vector<Peer::Told> told_a(a.told.end() - 2, a.told.end());
    const std::vector<Peer::Told> told_b(b.told.end() - 2, b.told.end());
    assert_true(all && sent && got);
    assert_true(told_a == (std::vector<Peer::Told>{{1, "first"}, {1, large}}));
    assert_true(told_b == (std::vector<Peer::Told>{{0, ""}, {0, "two"}}));
}

TEST(a_connection_that_breaks_is_opened_anew) {
    Pair pair;
    bool good = pair.meet();
    for (size_t i = 1; i <= 3 && good; i++) {
        pair.relay.cut();
        good = pair.loop.until([&] { return pair.a->count("lost") == i && pair.b->count("lost") == i; }) &&
               pair.are_connected();
    }
    std::string turns;
    for (const Peer::Told &told : pair.a->told) {
        turns += told.what + " ";
    }
    assert_true(good);
    assert_string_equal(turns.c_str(), "connected lost connected lost connected lost connected ");
    assert_int_equal(pair.b->told.size(), 7);
}

TEST(a_peer_comes_back_from_elsewhere) {
    Pair pair;
    pair.second.wd_election_timeout = std::chrono::milliseconds(60);
    bool good = pair.meet();
    // Its machine is gone without a word, and another one has its number.
    pair.relay.fall_silent();
    const Listener elsewhere;
    Config config = peer_config(0, {elsewhere.port, pair.two.port});
    Peer next(pair.loop, config, {elsewhere.fd.get()});
    good = good && pair.loop.until([&] { return next.has(1); });
    const bool replaced = pair.b->count("lost") == 1 && pair.b->count("connected") == 2 && pair.b->has(0);
    assert_true(good && replaced);
}

TEST(two_with_the_same_number_do_not_take_turns) {
    Pair pair;
    bool good = pair.meet();
    pair.a->network->send(1, "alive");
    const Listener elsewhere;
    Peer twin(pair.loop, peer_config(0, {elsewhere.port, pair.two.port}), {elsewhere.fd.get()});
    good = good && pair.loop.until([&] {
        pair.a->network->send(1, "alive");
        return pair.log.count("another peer 0 is already connected, from 127.0.0.1") == 2; // both sides say so
    });
    assert_true(good && pair.b->has(0) && !twin.has(1));
    assert_int_equal(pair.b->count("lost"), 0);
}

// How often it was told that.
size_t refusals(const Peer &peer, std::string_view what) {
    size_t count = 0;
    for (const auto &[text, times] : peer.refusals) {
        count += text.contains(what) ? times : 0;
    }
    return count;
}

// Also if neither has the other as a peer in its configuration.
TEST(two_with_the_same_number_hear_of_each_other) {
    Loop loop;
    const Listener one;
    const Listener two;
    const std::vector<uint16_t> ports{one.port, two.port};
    Peer right(loop, peer_config(1, ports), {two.fd.get()});
    Peer wrong(loop, peer_config(1, ports), {one.fd.get()});
    constexpr std::string_view why = "both sides claim to be peer 1; check that each pgbalancer_node_id is unique";
    const bool told = loop.until([&] { return refusals(right, why) > 0 && refusals(wrong, why) > 0; });
    const size_t right_calls = refusals(right, "no connection to peer"); // it has met itself, and leaves it at that
    assert_true(told);
    assert_int_equal(right_calls, 0);
}

TEST(a_wrong_key_is_reported_on_both_sides) {
    Pair pair;
    pair.second.wd_authkey = "another horse";
    pair.start();
    const bool told = pair.loop.until([&] {
        return refusals(*pair.a, "the peer rejects this pgbalancer's wd_authkey") > 0 &&
               refusals(*pair.b, "127.0.0.1 was refused: the peer has a different wd_authkey") > 0;
    });
    assert_true(told);
}

// A peer that is being stopped closes its connections.
TEST(a_closed_connection_is_no_refusal) {
    Loop loop;
    const LogFile log;
    const Listener one;
    const Listener two;
    Peer peer(loop, peer_config(0, {one.port, two.port}), {one.fd.get()});
    const bool told = loop.until([&] {
        UniqueFd(accept4(two.fd.get(), nullptr, nullptr, SOCK_CLOEXEC | SOCK_NONBLOCK));
        return log.count("the peer closed the connection during the handshake") > 0;
    });
    const size_t accused = log.count("wd_authkey") + peer.refusals.size();
    assert_true(told);
    assert_int_equal(accused, 0);
}

TEST(the_key_is_changed_on_one_after_the_other) {
    Pair pair;
    bool good = pair.meet();
    const auto use = [&](Peer &peer, Config &config, const char *former) {
        config.wd_authkey = "another horse";
        config.wd_former_authkey = former;
        good = good && peer.network->configure(config) && pair.are_connected();
        pair.relay.cut(); // the next connection has to do without what was before
        good = good && pair.loop.until([&] { return !pair.a->has(1) && !pair.b->has(0); }) && pair.are_connected();
    };
    for (const char *former : {"correct horse battery", ""}) {
        use(*pair.a, pair.first, former);
        use(*pair.b, pair.second, former);
    }
    const size_t lost = pair.a->count("lost");
    pair.first.wd_authkey = "correct horse battery"; // the connection does not outlive its key
    const bool closed = static_cast<bool>(pair.a->network->configure(pair.first)) && !pair.a->has(1);
    pair.first.wd_authkey.clear();
    const Status none = pair.a->network->configure(pair.first);
    const std::string why = none ? "" : none.error().message;
    assert_true(good && closed);
    assert_int_equal(pair.a->count("lost"), lost + 1);
    assert_non_null(strstr(why.c_str(), "needs wd_authkey"));
}

TEST(peers_come_and_go_with_the_configuration) {
    Pair pair;
    bool good = pair.meet();
    Config alone = pair.first;
    alone.peers.pop_back();
    good = good && pair.a->network->configure(alone) && !pair.a->has(1) && pair.a->count("lost") == 1 &&
           pair.loop.until([&] { return !pair.b->has(0); });
    // The other one is elsewhere now, at an address of IPv6 with a name.
    const Listener elsewhere(AF_INET6);
    pair.b = std::make_unique<Peer>(pair.loop, pair.second, std::vector<int>{pair.two.fd.get(), elsewhere.fd.get()});
    pair.first.peers[1].wd_port = elsewhere.port;
    pair.first.peers[1].hostname = "::1";
    good = good && pair.a->network->configure(pair.first) && pair.are_connected();
    pair.first.peers[1].hostname = "localhost";
    pair.first.peers[1].wd_port = pair.two.port;
    good = good && pair.a->network->configure(pair.first) && pair.a->has(1); // it is still the same peer
    assert_true(good);
}

TEST(a_callback_may_reconfigure_the_network) {
    Pair pair;
    Config alone = pair.first;
    alone.peers.pop_back();
    bool good = pair.meet();
    pair.a->answer = [&](int, std::string_view) { good = good && pair.a->network->configure(alone); };
    pair.b->network->send(0, "go");
    pair.b->network->send(0, "nobody hears this");
    good = good && pair.loop.until([&] { return !pair.b->has(0); });
    const std::vector<Peer::Told> told = pair.a->told;
    good = good && pair.a->network->configure(pair.first) && pair.are_connected();
    bool closed = false;
    pair.a->answer = [&](int, std::string_view) { pair.a->network->close([&] { closed = true; }); };
    pair.b->network->send(0, "go");
    pair.b->network->send(0, "nor this");
    good = good && pair.loop.until([&] { return closed; }) && !pair.a->has(1);
    assert_true(good);
    assert_true(told == (std::vector<Peer::Told>{{1, "connected"}, {1, "go"}, {1, "lost"}}));
    assert_int_equal(pair.a->told.size(), 5);
}

constexpr int64_t kSecond = 1'000'000;

TEST(a_repeated_refusal_is_reported_until_it_stops) {
    const struct {
        int64_t at;
        const char *refused; // then; empty: nobody
        const char *told;
    } steps[] = {
        {1, "b", ""},     {2, "b", ""},  {3, "b", "b"}, {4, "a", "b"}, {5, "a", "b"}, {6, "a", "a; b"},
        {7, "a", "a; b"}, {8, "a", "a"}, {9, "", "a"},  {13, "", ""},  {30, "b", ""}, {32, "b", "b"},
    };
    RecentRefusals kept;
    for (const auto &[at, refused, told] : steps) {
        if (*refused != '\0') {
            kept.note(refused, at * kSecond);
        }
        assert_string_equal(std::string(kept.text(at * kSecond)).c_str(), told);
    }
}
