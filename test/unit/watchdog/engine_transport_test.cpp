// Consensus engines over the peers' own connections, and what these do when an engine is slow, gone, or another one.
#include "unit/watchdog/peers.h"
#include "watchdog/consensus/raft_engine.h"
#include "watchdog/transport/peer_protocol.h"

#include <csignal>
#include <filesystem>
#include <malloc.h>

#include "unit/test.h"

using namespace pgbalancer;
using namespace pgbalancer::test;

struct Engine final : Consensus::Observer {
    Loop &loop;
    std::string directory;
    std::string address;
    Peer peer;
    std::unique_ptr<RaftEngine> engine;
    std::vector<std::string> commands;

    Engine(Loop &in, const Config &config, int listener)
        : loop(in), address(std::to_string(config.pgbalancer_node_id) + "/3/shop"), peer(in, config, {listener}) {
        char name[] = "/dev/shm/pgbalancer-links-XXXXXX";
        directory = mkdtemp(name);
        auto made = RaftEngine::create({.loop = &in.loop,
                                        .transport = peer.network->engine_transport(),
                                        .directory = directory,
                                        .id = id(),
                                        .address = address,
                                        .election_timeout = std::chrono::milliseconds(200),
                                        .heartbeat = std::chrono::milliseconds(20)},
                                       *this);
        engine = made ? std::move(*made) : nullptr;
    }
    ~Engine() {
        bool stopped = false;
        engine->stop([&] { stopped = true; });
        loop.until([&] { return stopped; });
        engine.reset();
        std::filesystem::remove_all(directory);
    }
    uint64_t id() const { return MemberAddress::from_text(address)->id(); }
    void on_command(uint64_t, std::string_view command) override { commands.emplace_back(command); }
    std::string summary() const override { return {}; } // the test ends before the first snapshot
    void on_change() override {}
    void on_failure(const Error &) override {}
};

TEST(engines_agree_over_the_transport) {
    Loop loop;
    const Listener one;
    const Listener two;
    const std::vector<uint16_t> ports{one.port, two.port};
    Engine a(loop, peer_config(0, ports), one.fd.get());
    Engine b(loop, peer_config(1, ports), two.fd.get());
    const bool started = a.engine->bootstrap() && a.engine->start() && b.engine->start() &&
                         loop.until([&] { return a.engine->role() == Consensus::Role::leader; });
    auto added = Consensus::Outcome::refused;
    a.engine->add({.id = b.id(), .address = b.address}, [&](Consensus::Outcome outcome) { added = outcome; });
    const bool joined = loop.until([&] { return added == Consensus::Outcome::committed; });
    size_t committed = 0;
    std::vector<std::string> all;
    for (size_t i = 0; i < 50; i++) {
        all.push_back(std::to_string(i) + std::string(i % 10 == 0 ? RaftEngine::kMaxCommandBytes - 8 : i, 'x'));
        a.engine->propose(all.back(), [&](auto outcome) { committed += outcome == Consensus::Outcome::committed; });
    }
    const bool told = loop.until([&] { return committed == all.size() && b.commands.size() == all.size(); });
    const bool same = a.commands == all && b.commands == all;
    auto moved = Consensus::Outcome::refused;
    a.engine->transfer(b.id(), [&](Consensus::Outcome outcome) { moved = outcome; });
    const bool led = loop.until([&] { return b.engine->role() == Consensus::Role::leader; });
    assert_true(started && joined && told);
    assert_true(same);
    assert_true(led);
}

// An engine's way of using the transport, without an engine.
struct Caller {
    raft_uv_transport *transport;
    raft_uv_connect request{};
    int answers = 0;
    int status = 0;
    uv_stream_t *stream = nullptr;

    explicit Caller(PeerNetwork &network) : transport(network.engine_transport()) { request.data = this; }
    int call(const std::string &address) {
        return transport->connect(transport, &request, MemberAddress::from_text(address)->id(), address.c_str(),
                                  [](raft_uv_connect *request, uv_stream_t *stream, int status) {
                                      auto *self = static_cast<Caller *>(request->data);
                                      self->answers++;
                                      self->status = status;
                                      self->stream = stream;
                                  });
    }
};

struct Accepted {
    raft_id id = 0;
    std::string address;
    uv_stream_t *stream = nullptr;
    std::string got;
    bool ended = false;
};
Accepted *accepted; // what C-Raft's callback has no place for

void listen_as(PeerNetwork &network, const char *address, Accepted &place) {
    accepted = &place;
    raft_uv_transport *transport = network.engine_transport();
    transport->init(transport, MemberAddress::from_text(address)->id(), address);
    transport->listen(transport, [](raft_uv_transport *, raft_id id, const char *address, uv_stream_t *stream) {
        *accepted = {.id = id, .address = address, .stream = stream, .got = {}};
    });
}

void read_all(Accepted &place) {
    place.stream->data = &place;
    uv_read_start(
        place.stream, [](uv_handle_t *, size_t size, uv_buf_t *room) { *room = uv_buf_init(new char[size], size); },
        [](uv_stream_t *stream, ssize_t size, const uv_buf_t *bytes) {
            auto *place = static_cast<Accepted *>(stream->data);
            if (size > 0) {
                place->got.append(bytes->base, static_cast<size_t>(size));
            }
            place->ended = place->ended || size < 0;
            delete[] bytes->base;
        });
}

void close_stream(uv_stream_t *stream) {
    uv_close(reinterpret_cast<uv_handle_t *>(stream), [](uv_handle_t *closed) { raft_free(closed); });
}

void close_transport(Loop &loop, PeerNetwork &network) {
    static bool closed;
    closed = false;
    raft_uv_transport *transport = network.engine_transport();
    transport->close(transport, [](raft_uv_transport *) { closed = true; });
    loop.until([] { return closed; });
}

TEST(a_slow_reader_pauses_the_writer) {
    Pair pair;
    const int little = 65536; // in the kernel
    setsockopt(pair.two.fd.get(), SOL_SOCKET, SO_RCVBUF, &little, sizeof little);
    pair.first.peers[1].wd_port = pair.two.port; // past the relay, which would take everything
    const bool met = pair.meet();
    Accepted other;
    listen_as(*pair.b->network, "1/7", other);
    raft_uv_transport *own = pair.a->network->engine_transport();
    own->init(own, 1 + 256 * 3, "0/3");
    Caller caller(*pair.a->network);
    const bool not_at_once = caller.call("1/7") == 0 && caller.answers == 0;
    const bool called = pair.loop.until([&] { return caller.answers == 1 && other.stream != nullptr; });
    std::string all(12 << 20, '\0');
    for (size_t i = 0; i < all.size(); i++) {
        all[i] = static_cast<char>(i * 2654435761U >> 24);
    }
    const size_t before = mallinfo2().uordblks + mallinfo2().hblkhd;
    bool written = false;
    uv_write_t write{};
    write.data = &written;
    const uv_buf_t buffer = uv_buf_init(all.data(), static_cast<unsigned>(all.size()));
    uv_write(&write, caller.stream, &buffer, 1,
             [](uv_write_t *done, int status) { *static_cast<bool *>(done->data) = status == 0; });
    for (size_t left = 0; left != caller.stream->write_queue_size;) { // until nothing moves any more
        left = caller.stream->write_queue_size;
        pair.loop.run_for(std::chrono::milliseconds(50));
    }
    const size_t kept = mallinfo2().uordblks + mallinfo2().hblkhd - before;
    const bool held_up = !written && caller.stream->write_queue_size > all.size() / 4;
    read_all(other);
    const bool through = pair.loop.until([&] { return written && other.got.size() == all.size(); });
    const bool same = other.got == all;
    close_stream(caller.stream);
    const bool ended = pair.loop.until([&] { return other.ended; });
    close_stream(other.stream);
    close_transport(pair.loop, *pair.a->network);
    close_transport(pair.loop, *pair.b->network);
    assert_true(met && not_at_once && called && caller.status == 0);
    assert_int_equal(other.id, 1 + 256 * 3);
    assert_string_equal(other.address.c_str(), "0/3");
    assert_true(held_up);
    assert_in_range(kept, 0, 2 << 20);
    assert_true(through && same && ended);
}

TEST(an_engine_is_called_by_its_own_address) {
    Pair pair;
    const bool met = pair.meet();
    raft_uv_transport *own = pair.a->network->engine_transport();
    own->init(own, 1, "0/0");
    Caller early(*pair.a->network);
    Caller former(*pair.a->network);
    Caller stranger(*pair.a->network);
    Caller late(*pair.a->network);
    const bool asked = early.call("1/7") == 0 && pair.loop.until([&] { return early.answers == 1; });
    Accepted other;
    listen_as(*pair.b->network, "1/7", other);
    const bool asked_again = former.call("1/6") == 0 && pair.loop.until([&] { return former.answers == 1; });
    const int unknown = stranger.call("2/0");
    const bool under_way = late.call("1/7") == 0;
    close_transport(pair.loop, *pair.a->network);
    close_transport(pair.loop, *pair.b->network);
    const size_t not_running = pair.log.count("the called peer's consensus engine is not running");
    const size_t another = pair.log.count("the called peer's consensus engine is member 1/7, not 1/6");
    assert_true(met && asked && asked_again && under_way && other.stream == nullptr);
    assert_int_equal(early.status, RAFT_NOCONNECTION);
    assert_int_equal(former.status, RAFT_NOCONNECTION);
    assert_int_equal(unknown, RAFT_NOCONNECTION);
    assert_int_equal(late.answers, 1);
    assert_int_equal(late.status, RAFT_CANCELED);
    assert_int_equal(not_running, 1);
    assert_int_equal(another, 1);
}
