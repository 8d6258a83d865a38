// What the watchdog processes send to each other and write to their disks, and how they read it.
#include "main/nodes/stored_state.h"
#include "watchdog/mandate/peer_heartbeat.h"
#include "watchdog/members/agreed_state.h"
#include "watchdog/members/membership.h"
#include "watchdog/members/peer_network.h"
#include "watchdog/members/peer_requests.h"
#include "watchdog/transport/peer_protocol.h"
#include "watchdog/transport/peer_tls.h"

#include <cstring>
#include <string>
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

TEST(unknown_fields_are_skipped) {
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

TEST(hellos_are_checked) {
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
        const std::string got = check_hello(hello, 1, peers);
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
    assert_true(secret && again && constant_time_equal(*secret, *again));
    assert_false(constant_time_equal(*secret, *back));
    assert_false(unknown.has_value());
    for (const char *text : {"", "pgbalancer/1", "pgbalancer/1 12345678 1", "pgbalancer/1 1234567 1 2",
                             "pgbalancer/2 12345678 1 2", "pgbalancer/1 12345678 1 2 ", "pgbalancer/1 12345678 -1 2"}) {
        assert_false(PeerKeyName::from_text(text).has_value());
    }
}

TEST(refusals_are_logged_once_and_counted) {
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
    assert_in_range(said, 1, RefusalLog::kMaxKinds);
}

PeerHeartbeat full_heartbeat() {
    return {.version = "5.0.0",
            .cluster = "0123456789abcdef",
            .member = (uint64_t{1} << 47) + 3,
            .process = ~uint64_t{0},
            .sent_us = 123'456'789'012,
            .wall_us = 1'700'000'000'000'000,
            .to_process = 17,
            .echo_us = 5,
            .leads = true,
            .term = 9,
            .leader = 3,
            .promise_us = 480'000,
            .released_us = -7,
            .free_us = 11,
            .voters = 0b101,
            .planned = 0b111,
            .granted_us = 13,
            .founded = true,
            .revision = 21,
            .in_force = 20,
            .complied = 19,
            .gap = "ssl_cert: no such file",
            .progress = {.member = 258, .revision = 18},
            .witness = true,
            .address = true,
            .unfit = true,
            .no_disk = true,
            .knows_synchronous_mode = true,
            .leaving = true,
            .founder = 2,
            .lost = {1, uint64_t{1} << 63},
            .known = {3, 4},
            .sees_primary = 1,
            .primary_seen_by = 0b110,
            .history = {.system_identifier = ~uint64_t{0},
                        .timeline = 2,
                        .lsn = 30,
                        .record_lsn = 20,
                        .next_xid = 700,
                        .writer = NodeNumber{1},
                        .generation = 5},
            .former_lsns = "20 db1:5432\n30 /run/my sockets:5433\n"};
}

TEST(a_heartbeat_is_read_back) {
    const PeerHeartbeat heartbeat = full_heartbeat();
    const std::optional<PeerHeartbeat> read = PeerHeartbeat::from_text(heartbeat.text());
    const std::optional<PeerHeartbeat> plain = PeerHeartbeat::from_text(PeerHeartbeat().text());
    assert_true(read == heartbeat);
    assert_true(plain == PeerHeartbeat());
}

TEST(other_releases_are_understood) {
    const std::optional<PeerHeartbeat> later =
        PeerHeartbeat::from_text("pulse\nterm 4\nmood good\nterm_of_office 5\n\nterm 6\nand something behind it");
    const std::optional<PeerHeartbeat> odd =
        PeerHeartbeat::from_text("pulse\nterm -4\nvoters 99999999999\nfree\nfounder x\nleads yes");
    assert_true(later && later->term == 4);
    assert_true(odd == PeerHeartbeat());
    for (const char *text : {"", "\n", "pulses\nterm 4", "puls"}) {
        assert_false(PeerHeartbeat::from_text(text).has_value());
    }
    // Cut anywhere, it is a heartbeat that says less, or none.
    const std::string text = full_heartbeat().text();
    for (size_t size = 0; size < text.size(); size++) {
        (void)PeerHeartbeat::from_text(text.substr(0, size));
    }
}

TEST(requests_and_answers_arrive_as_they_were) {
    for (int kind = 0; kind <= static_cast<int>(RequestKind::remove_peer); kind++) {
        RequestBody request{};
        request.kind = static_cast<RequestKind>(kind);
        request.force = true;
        request.mode = ShutDownMode::fast;
        request.node = 5;
        request.seconds = 60;
        request.weight = 0.1234567890123;
        request.at_us = 1'700'000'000'000'000;
        request.leader = 2;
        request.conditions = {.pending = 1, .role = NodeRole::standby, .older_than = 160002};
        request.schedule = 77;
        request.wait_until_detached = true;
        PeerMessageWriter writer("ask");
        put_request(writer, request);
        const std::string text = writer.take_with("work_mem = '4MB'\n\n");
        const PeerMessageReader reader(text);
        const std::optional<RequestBody> read = request_of(reader);
        if (!read || read->kind != request.kind || read->force != request.force || read->mode != request.mode ||
            read->node != request.node || read->seconds != request.seconds || read->weight != request.weight ||
            read->at_us != request.at_us || read->leader != request.leader ||
            !(read->conditions == request.conditions) || read->schedule != request.schedule ||
            read->wait_until_detached != request.wait_until_detached || reader.enclosed() != "work_mem = '4MB'\n\n") {
            fail_msg("request %d", kind);
        }
    }
    const std::string unknown = "ask\nrequest dance\nnode 4\n";
    const bool understood = request_of(PeerMessageReader(unknown)).has_value();

    AnswerBody answer{};
    answer.code = AnswerCode::conflict;
    answer.operation = 12;
    set_message(answer, "two\nlines, and C:\\new " + std::string(600, 'x'));
    PeerMessageWriter writer("answer");
    put_answer(writer, answer);
    const std::string text = writer.take();
    const AnswerBody read = answer_of(PeerMessageReader(text));
    const AnswerBody strange = answer_of(PeerMessageReader("answer\ncode maybe\n"));
    assert_false(understood);
    assert_true(read.code == answer.code && read.operation == 12);
    assert_string_equal(read.message, answer.message);
    assert_int_equal(strange.code, AnswerCode::unavailable);
}

TEST(saved_records_are_read_back) {
    const MemberRecord record{
        .cluster = "abc", .member = 259, .left = true, .continues_alone = true, .promise_us = 480'000};
    const SavedAgreedState memory{
        .revision = 7, .command = 9, .founded = true, .planned = 0b11, .state = "{\"revision\":7}\n"};
    const bool whole = MemberRecord::from_text(record.text()) == record;
    const SavedAgreedState read = SavedAgreedState::from_text(memory.text());
    assert_true(whole);
    for (size_t kept = 0; kept < memory.text().size() - 1; kept++) {
        assert_int_equal(SavedAgreedState::from_text(memory.text().substr(0, kept)).revision, 0);
    }
    assert_true(read.revision == 7 && read.command == 9 && read.founded && read.planned == 0b11 &&
                read.state == memory.state);
    for (const char *text : {"", "pgbalancer member 1\n", "pgbalancer member 1\ncluster a\n",
                             "pgbalancer member 2\ncluster a\nmember 3\n", "something else"}) {
        assert_false(MemberRecord::from_text(text).has_value());
        assert_int_equal(SavedAgreedState::from_text(text).revision, 0);
    }
}

// By the first version that had several pgbalancers: work_dir/watchdog/member and agreed.
constexpr const char *kFirstMember = R"(pgbalancer member 1
cluster 81402d935f1ad13a
member 264581196452353
left 0
outlives 0
promise_us 480000
)";
constexpr const char *kFirstAgreed =
    R"(pgbalancer agreed 1
revision 8
founded 1
voters 1

)"
    R"({"revision":8,"values":{"cluster":{"revision":5,"value":{"epoch":2,"num_sync":0,"primary":-1)"
    R"(,"system_identifier":"0","timeline":0}},"founded":{"revision":3,"value":1})"
    R"(,"maintenance":{"revision":5,"value":{"since_us":0}},"nodes":{"revision":8)"
    R"(,"value":[{"at_once":false,"configured_weight":1.0,"detached":false,"diverged":false)"
    R"(,"hostname":"127.0.0.1","node":0,"patience":0,"port":18998,"synchronous":false)"
    R"(,"weight":null},{"at_once":true,"configured_weight":1.0,"detached":true,"diverged":false)"
    R"(,"hostname":"db1.example.com","node":1,"patience":0,"port":5433,"synchronous":false)"
    R"(,"weight":0.25}]},"operation":{"revision":5,"value":{"ended_us":0,"hold":0,"hold_us":0,"kind":0)"
    R"(,"message":"","node":-1,"number":0,"old_primary":-1,"peer":-1,"percent":0,"phase":"")"
    R"(,"promised":-1,"promoted":false,"started_us":0,"state":0}},"parameters":{"revision":5)"
    R"(,"value":{"lines":"# Written by pgbalancer: parameters changed by request. Do not edit while it runs.\n"}})"
    R"(,"paused":{"revision":5,"value":{"since_us":0}},"schedules":{"revision":5,"value":{"last":0)"
    R"(,"list":[]}},"voters":{"revision":4,"value":1}},"events":[{"revision":8)"
    R"(,"value":{"duration_us":0,"epoch":4,"node":1,"number":6,"old_primary":-1,"peer":0)"
    R"(,"text":"1 -> 0.25","time_us":1797911548912062,"type":6}}]})";

TEST(files_of_the_first_version_are_read) {
    const auto record = MemberRecord::from_text(kFirstMember);
    const SavedAgreedState memory = SavedAgreedState::from_text(kFirstAgreed);
    const auto agreed = read_agreed(memory.state);
    assert_true(record && record->cluster == "81402d935f1ad13a" && record->member == 264581196452353);
    assert_true(!record->left && !record->continues_alone && record->promise_us == 480'000);
    assert_true(memory.revision == 8 && memory.founded && memory.planned == 1);
    assert_true(agreed && agreed->revision == 8 && agreed->state.nodes.nodes.size() == 2);
    assert_true(agreed->state.nodes.nodes[1].detached && agreed->state.nodes.nodes[1].weight == 0.25);
    assert_true(agreed->events.size() == 1 && agreed->events[0].event.type == EventType::node_weight);
}
