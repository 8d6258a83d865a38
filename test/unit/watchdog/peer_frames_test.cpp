// What peers say first, and what is made of it: frames in any pieces, hellos, keys, refusals.
#include "watchdog/peer_network.h"
#include "watchdog/peer_protocol.h"
#include "watchdog/peer_tls.h"

#include <cstring>
#include <vector>

#include "unit/test.h"

using namespace pgbalancer;

TEST(frames_come_in_any_pieces) {
    const std::vector<std::string> all{"", "a", std::string(300, 'b'), std::string("\0\0\0\1", 4)};
    std::string stream;
    for (const std::string &frame : all) {
        append_frame(stream, frame);
    }
    size_t wrong = 0;
    for (size_t piece = 1; piece <= stream.size(); piece++) {
        FrameReader reader;
        std::vector<std::string> got;
        std::string_view frame;
        for (size_t at = 0; at < stream.size(); at += piece) {
            reader.add(std::string_view(stream).substr(at, piece));
            while (reader.next(300, frame) == FrameReader::Found::frame) {
                got.emplace_back(frame);
            }
        }
        wrong += got == all && reader.take_rest().empty() ? 0 : 1;
    }
    assert_int_equal(wrong, 0);
}

TEST(a_length_is_believed_only_within_its_bound) {
    FrameReader reader;
    std::string_view frame;
    reader.add(std::string("\0\0\1\x2d", 4)); // 301
    assert_true(reader.next(300, frame) == FrameReader::Found::too_long);
    assert_true(reader.next(301, frame) == FrameReader::Found::nothing);
    FrameReader longest;
    longest.add("\xff\xff\xff\xff");
    assert_true(longest.next(4 << 20, frame) == FrameReader::Found::too_long);
}

Hello hello_from(int from, int to) {
    Hello hello;
    hello.from = from;
    hello.to = to;
    hello.process = UINT64_MAX;
    return hello;
}

TEST(what_is_unknown_is_passed_over) {
    Hello hello = hello_from(3, 1);
    hello.purpose = Hello::Purpose::engine;
    hello.from_address = "3/0/a b";
    const auto same = Hello::from_text("pgbalancer 1\nmood good\n" + hello.text().substr(13) + "more");
    const auto later = Hello::from_text("pgbalancer 2\n\xff");
    const auto welcome = Welcome::from_text("pgbalancer 1\n");
    const auto refusal = Welcome::from_text(Welcome{.refusal = "no"}.text());
    const bool read = same && same->text() == hello.text();
    const bool known = later && later->protocol == 2;
    assert_true(read);
    assert_true(known);
    assert_true(welcome && welcome->refusal.empty());
    assert_true(refusal && refusal->refusal == "no");
    for (const char *text :
         {"", "pgbalancer", "pgbalancer 1", "pgbalancer x\n", "pgbalancer 1\npurpose engine\nfrom 1\n",
          "pgbalancer 1\npurpose tea\nfrom 1\nto 2\n", "pgpool 1\npurpose engine\nfrom 1\nto 2\n",
          "pgbalancer 1\npurpose engine\nfrom -1\nto 2\n"}) {
        assert_false(Hello::from_text(text).has_value());
    }
}

TEST(identities_follow_from_addresses) {
    const struct {
        const char *text;
        uint64_t id; // 0: it is no address
    } cases[] = {
        {"0/0", 1}, {"2/1", 259}, {"254/0/shop", 255},           {"255/0", 0}, {"-1/0", 0}, {"1", 0}, {"", 0},
        {"1/x", 0}, {"1//", 0},   {"1/18446744073709551615", 0}, {"1/-1", 0},  {" 1/0", 0},
    };
    for (const auto &[text, id] : cases) {
        const auto address = MemberAddress::from_text(text);
        assert_int_equal(address ? address->id() : 0, id);
    }
}

TEST(hellos_are_judged) {
    std::vector<PeerConfig> peers(3);
    peers[1].id = 1;
    peers[2].id = 4;
    Hello old = hello_from(0, 1);
    old.protocol = 7;
    Hello engine = hello_from(0, 1);
    engine.purpose = Hello::Purpose::engine;
    Hello others_engine = engine;
    engine.from_address = "0/2";
    others_engine.from_address = "4/2";
    const struct {
        Hello hello;
        const char *refusal; // its beginning; empty: there is none
    } cases[] = {
        {hello_from(0, 1), ""},
        {engine, ""},
        {others_engine, "the caller's consensus engine does not belong to peer 0"},
        {old, "the caller uses version 7 of the watchdog protocol, but peer 1 uses version 1"},
        {hello_from(1, 1), "both sides claim to be peer 1"},
        {hello_from(0, 4), "the caller wants peer 4, but reached peer 1"},
        {hello_from(3, 1), "the caller claims to be peer 3, but the configuration of peer 1 has no hostname3"},
    };
    for (const auto &[hello, refusal] : cases) {
        const std::string got = judge_hello(hello, 1, peers);
        assert_string_equal(got.substr(0, strlen(refusal)).c_str(), refusal);
        assert_int_equal(got.empty(), strlen(refusal) == 0);
    }
}

TEST(each_pair_and_direction_has_a_key) {
    const PeerKeys keys{"a word, and another"};
    const PeerKeys both{"something else", "a word, and another"};
    const PeerKeys none{"", ""};
    const PeerKeyName name = keys.name(0, 0, 1);
    const auto secret = keys.secret(name);
    const auto again = both.secret(*PeerKeyName::from_text(name.text()));
    const auto back = keys.secret(keys.name(0, 1, 0));
    const auto unknown = keys.secret(both.name(0, 0, 1));
    assert_int_equal(both.count(), 2);
    assert_int_equal(none.count(), 0);
    assert_true(secret && again && same_bytes(*secret, *again));
    assert_false(same_bytes(*secret, *back));
    assert_false(unknown.has_value());
    for (const char *text : {"", "pgbalancer/1", "pgbalancer/1 12345678 1", "pgbalancer/1 1234567 1 2",
                             "pgbalancer/2 12345678 1 2", "pgbalancer/1 12345678 1 2 ", "pgbalancer/1 12345678 -1 2"}) {
        assert_false(PeerKeyName::from_text(text).has_value());
    }
}

TEST(refusals_are_told_once_and_counted) {
    RefusalLog log;
    const std::string first = log.note(1000, "refused 10.0.0.1", "no key");
    const std::string second = log.note(1001, "refused 10.0.0.1", "no key");
    const std::string other = log.note(1002, "refused 10.0.0.2", "no key");
    const std::string early = log.due(1000 + RefusalLog::kIntervalMs - 1);
    const std::string count = log.due(1000 + RefusalLog::kIntervalMs);
    log.note(1000 + RefusalLog::kIntervalMs, "refused 10.0.0.1", "no key");
    log.forget("refused 10.0.0.1");
    const std::string anew = log.note(1000 + RefusalLog::kIntervalMs, "refused 10.0.0.1", "no key");
    size_t said = 0;
    for (int i = 0; i < 10000; i++) {
        said += log.note(5000000, "refused " + std::to_string(i), "no key").empty() ? 0 : 1;
    }
    assert_string_equal(first.c_str(), "refused 10.0.0.1: no key");
    assert_string_equal(second.c_str(), "");
    assert_string_equal(other.c_str(), "refused 10.0.0.2: no key");
    assert_string_equal(early.c_str(), "");
    assert_string_equal(count.c_str(), "refused 10.0.0.1: no key (1 more times)");
    assert_string_equal(anew.c_str(), "refused 10.0.0.1: no key");
    assert_in_range(said, 1, RefusalLog::kMostKinds);
}
