// The messages of peers_via_database: which of them an instance believes.
#include "health/peers/peer_exchange.h"

#include "unit/test.h"

using namespace pgbalancer;

using Keys = std::vector<std::string>;
using Ddl = std::map<std::string, bool>;

// Three instances with the server processes 1, 2 and 3. Only the first has read the list of peers.
struct Three {
    PeerExchange first{*PeerCipher::create()}, second{*PeerCipher::create()}, third{*PeerCipher::create()};
    Rows rows{{"1", first.application_name(), first.key_comment()},
              {"2", second.application_name(), second.key_comment()},
              {"3", third.application_name(), third.key_comment()}};

    Three() { read_list(first); }
    PeerNews read_list(PeerExchange &exchange) const {
        exchange.begin_peers_query();
        return exchange.take_peers(rows);
    }
    std::string for_second(const Keys &keys) { return first.encode({.cancel_keys = keys}).front().second; }
};

TEST(keys_of_any_length_arrive_once) {
    Three all;
    all.read_list(all.second);
    for (const Keys &keys : {Keys{"12345678", std::string(36, '\0')},
                             Keys(PeerNews::kMaxKeys, std::string(PeerNews::kMaxKeyBytes, '\xff'))}) {
        const std::string payload = all.for_second(keys);
        assert_true(payload.size() < 8000);
        assert_true(all.second.receive(1, payload).cancel_keys == keys);
        all.read_list(all.second);
        assert_true(all.second.receive(1, payload).cancel_keys.empty());
    }
}

// An earlier release sends no comment, and reads none.
TEST(peers_with_x25519_need_no_comment) {
    Three all;
    all.rows[0][2] = "SELECT pid";
    all.read_list(all.second);
    assert_true(all.second.receive(1, all.for_second({"12345678"})).cancel_keys == Keys{"12345678"});
}

TEST(a_changed_or_misdirected_message_is_ignored) {
    Three all;
    all.read_list(all.second);
    all.read_list(all.third);
    const std::string payload = all.for_second({"12345678"});
    for (size_t i = 0; i < payload.size(); i++) {
        std::string changed = payload;
        changed[i] = changed[i] == 'M' ? 'N' : 'M';
        assert_true(all.second.receive(1, changed).cancel_keys.empty());
        assert_true(all.second.receive(1, payload.substr(0, i)).cancel_keys.empty());
    }
    assert_true(all.third.receive(1, payload).cancel_keys.empty());
    assert_true(all.first.receive(2, payload).cancel_keys.empty());
    assert_true(all.second.receive(3, payload).cancel_keys.empty());
    assert_true(all.second.receive(99, payload).cancel_keys.empty());
    assert_true(all.read_list(all.second).cancel_keys.empty());
    assert_true(all.second.receive(1, payload).cancel_keys == Keys{"12345678"});
}

TEST(a_new_peer_is_heard_once_a_list_names_it) {
    Three all;
    const PeerNews sent{.cancel_keys = {"12345678"}, .ddl = {{"a \"b'", false}, {"c", true}}};
    all.second.begin_peers_query();
    for (const auto &[channel, payload] : all.first.encode(sent)) {
        assert_true(all.second.receive(1, payload).ddl.empty());
    }
    all.second.receive(99, "ddl ");
    assert_true(all.second.take_peers({}).ddl.empty());
    assert_true(all.second.wants_peers());
    const PeerNews heard = all.read_list(all.second);
    assert_true(heard.ddl == sent.ddl && heard.cancel_keys == sent.cancel_keys);
    assert_false(all.second.wants_peers());
}

TEST(dropped_messages_count_as_ddl_only_if_a_peer_is_new) {
    Three all;
    for (int i = 0; i < 1000; i++) {
        all.first.receive(99, "noise");
        all.second.receive(99, "noise");
    }
    assert_true(all.read_list(all.first).ddl.empty());
    assert_true(all.read_list(all.second).ddl == (Ddl{{"", true}}));
}

TEST(a_name_without_a_valid_key_is_no_peer) {
    Three all;
    all.rows = {{"4", "pgbalancer peer '\"", ""},
                {"5", "pgbalancer peer " + base64_encode(Key().view()), ""},
                {"6", "", ""},
                {}};
    all.read_list(all.first);
    assert_true(all.first.peer_count() == 0);
}
