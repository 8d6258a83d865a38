// The answers to operators' requests, also when another request undoes them, and requests that are forwarded to the
// leader.
#include "common/clock.h"
#include "common/log.h"
#include "main/requests/request_handler.h"
#include "main/requests/watchdog_client.h"

#include <cstdlib>
#include <cstring>
#include <fstream>
#include <map>
#include <unistd.h>

#include "unit/test.h"

using namespace pgbalancer;
using namespace std::chrono_literals;

struct StubOperations final : Operations {
    bool moving = false;
    StartResult promote(int, Consent) override { return {}; }
    StartResult hand_over(int) override { return {}; }
    StartResult recover(int, Consent) override { return {}; }
    StartResult restart(const Restart &) override { return {}; }
    StartResult take_over_site(Consent) override { return {}; }
    StartResult follow_site(std::string_view, Consent) override { return {}; }
    StartResult cancel(uint64_t, bool) override { return {}; }
    StartResult cancel_outcome(uint64_t) const override { return {}; }
    bool runs_recovery() const override { return false; }
    bool moves_primary() const override { return moving; }
    bool running() const override { return moving; }
    std::string missing_settings(OperationKind, bool) const override { return {}; }
    std::string forecast() const override { return {}; }
};

struct StubService final : RequestHandler::Service {
    bool ends = false;
    void stop(ShutDownMode) override { ends = true; }
    Status reload(const std::string &) override { return Ok{}; }
    Status set(const std::string &) override { return Ok{}; }
    Status reopen_logs() override { return Ok{}; }
    bool stopping() const override { return ends; }
    void on_nodes_changed() override {}
};

// Agrees on every change at once.
struct StubGroup final : Agreement {
    void after_turn() override {}
    int self() const override { return -1; }
    bool leads() const override { return true; }
    uint64_t note_change() override { return 0; }
    ChangeStatus status_of(uint64_t) const override { return ChangeStatus::in_force; }
    void begin_hold() override {}
    int promised_node() const override { return -1; }
    bool majority_finds_lost(int) const override { return true; }
    bool majority_has_lost_primary() const override { return true; }
};

struct Told {
    AnswerCode code;
    std::string message;
};

struct Operator final : Requester {
    std::map<uint64_t, Told> told; // by tag
    bool take_answer(const AnswerBody &answer, int) override {
        told[answer.tag] = {.code = answer.code, .message = answer.message};
        return true;
    }
};

Config primary_and_standby(int primary_id, int standby_id) {
    Config config;
    config.backends.resize(2);
    config.backends[0].id = NodeNumber{primary_id};
    config.backends[1].id = NodeNumber{standby_id};
    return config;
}

// A primary and a standby, and a worker in which a transaction goes on at the standby.
struct Fixture {
    Config config;
    SharedState shared = std::move(
        *SharedState::create({.workers = 1, .max_pool = 1, .sessions_per_worker = 1, .nodes = 2, .spare_nodes = 1}));
    NodeTable nodes{shared, config};
    EventLoop loop;
    StubOperations operations;
    StubService service;
    StubGroup group;
    Scheduler scheduler{shared, nodes, operations};
    RequestHandler requests{loop, shared, nodes, operations, scheduler, service};
    Operator who;
    uint64_t last_tag = 0;

    explicit Fixture(int primary_id = 0, int standby_id = 1) : config(primary_and_standby(primary_id, standby_id)) {
        (void)log_configure({.file = {}, .level = LogLevel::fatal});
        requests.join(group);
        scheduler.join(group);
        (void)shared.begin_worker(0);
        see(0, false);
        see(1, true);
        ConnectionInfo info;
        info.node = 1;
        shared.new_connection(0, 0).publish(info);
        shared.connection(0, 0).publish(
            {.state = ConnectionState::active, .session = 0, .lease_time_us = 1, .uses = 1});
    }
    void see(int node, bool in_recovery) {
        NodeObservation seen;
        seen.outcome = CheckOutcome::answered;
        seen.in_recovery = in_recovery;
        seen.receiving = in_recovery;
        seen.timeline = 1;
        seen.system_identifier = 5;
        seen.last_check_us = wall_now_us() + 1000000;
        shared.publish_observation(node, seen);
        nodes.observe(node);
    }
    uint64_t ask(RequestKind kind, int node = -1, uint32_t seconds = 0) {
        RequestBody request{};
        request.tag = ++last_tag;
        request.kind = kind;
        request.node = node;
        request.seconds = seconds;
        requests.handle(request, {}, who);
        return request.tag;
    }
    bool waits(uint64_t tag) const { return !who.told.contains(tag); }
    // The answer, however long it takes.
    Told answer(uint64_t tag) {
        while (waits(tag) && loop.turn()) {
            nodes.check();
        }
        return who.told.at(tag);
    }
    void comply() { shared.worker(0).held.store(shared.hold()); }
};

// What is logged while it exists.
struct LogLines {
    char path[32] = "/tmp/pgbalancer-log-XXXXXX";
    LogLines() {
        close(mkstemp(path));
        (void)log_configure({.destination = LogDestination::file, .file = path});
    }
    ~LogLines() {
        (void)log_configure({.file = {}, .level = LogLevel::fatal});
        unlink(path);
    }
    int count(const std::string &words) const {
        std::ifstream file(path);
        int lines = 0;
        for (std::string line; std::getline(file, line);) {
            lines += line.contains(words) ? 1 : 0;
        }
        return lines;
    }
};

TEST(a_pause_is_answered_when_the_workers_hold) {
    Fixture f;
    const uint64_t pause = f.ask(RequestKind::pause, -1, 3600);
    const bool waited = f.waits(pause);
    f.comply();
    const Told told = f.answer(pause);
    assert_true(waited);
    assert_true(told.code == AnswerCode::done);
    assert_string_equal(told.message.c_str(), "paused: no transaction is running");
}

TEST(a_pause_times_out_on_a_long_transaction) {
    Fixture f;
    const Told waited = f.answer(f.ask(RequestKind::pause, -1, 1));
    const Told at_once = f.answer(f.ask(RequestKind::pause));
    assert_true(waited.code == AnswerCode::incomplete);
    assert_true(at_once.code == AnswerCode::done);
    assert_non_null(strstr(waited.message.c_str(), "still running"));
}

// After the resume, the workers confirm that there is no hold. That must not count as a completed pause.
TEST(a_resume_ends_a_waiting_pause) {
    Fixture f;
    const uint64_t first = f.ask(RequestKind::pause, -1, 3600);
    const uint64_t second = f.ask(RequestKind::pause, -1, 3600);
    const Told resumed = f.answer(f.ask(RequestKind::resume));
    f.comply();
    const Told told[] = {f.answer(first), f.answer(second)};
    assert_true(resumed.code == AnswerCode::done);
    for (const Told &each : told) {
        assert_true(each.code == AnswerCode::conflict);
        assert_non_null(strstr(each.message.c_str(), "resumed"));
    }
}

TEST(a_shutdown_ends_a_waiting_pause) {
    Fixture f;
    const uint64_t pause = f.ask(RequestKind::pause, -1, 3600);
    f.ask(RequestKind::stop);
    f.comply();
    const Told told = f.answer(pause);
    const Told resumed = f.answer(f.ask(RequestKind::resume));
    const Told again = f.answer(f.ask(RequestKind::pause));
    assert_true(told.code == AnswerCode::unavailable);
    assert_true(resumed.code == AnswerCode::done); // who waits may go on
    assert_true(again.code == AnswerCode::unavailable);
}

// Repeating a request is no error and causes no event.
TEST(maintenance_is_turned_on_and_off) {
    Fixture f;
    const auto events = [&f](EventType type) {
        int count = 0;
        f.shared.for_each_event([&](const Event &event) { count += event.type == type ? 1 : 0; });
        return count;
    };
    const Told on = f.answer(f.ask(RequestKind::begin_maintenance));
    const int64_t since = f.shared.maintenance_since_us();
    const Told again = f.answer(f.ask(RequestKind::begin_maintenance));
    const Told published = f.answer(f.ask(RequestKind::show_maintenance));
    const bool kept = since != 0 && f.shared.maintenance_since_us() == since;
    f.operations.moving = true;
    const Told late = f.answer(f.ask(RequestKind::begin_maintenance));
    const Told off = f.answer(f.ask(RequestKind::end_maintenance));
    f.ask(RequestKind::end_maintenance);
    assert_true(kept && !f.shared.in_maintenance());
    assert_non_null(strstr(on.message.c_str(), "maintenance: on since 20"));
    assert_string_equal(again.message.c_str(), on.message.c_str());
    assert_string_equal(published.message.c_str(), on.message.c_str());
    assert_non_null(strstr(late.message.c_str(), "in progress will still finish"));
    assert_string_equal(off.message.c_str(), "maintenance: off");
    assert_int_equal(events(EventType::maintenance_began), 1);
    assert_int_equal(events(EventType::maintenance_ended), 1);
}

// Also if maintenance mode was turned on before a restart.
TEST(maintenance_logs_reminders) {
    Fixture f;
    const LogLines log;
    f.shared.note_maintenance(wall_now_us());
    Maintenance maintenance(f.loop, f.shared, 1ms);
    const int at_start = log.count("maintenance: on since");
    while (log.count("maintenance: on since") < 3 && f.loop.turn()) {
    }
    maintenance.set(false);
    assert_int_equal(at_start, 1);
    assert_int_equal(log.count("maintenance: off"), 1);
}

TEST(an_attach_interrupts_a_detach) {
    Fixture f;
    const uint64_t detach = f.ask(RequestKind::detach, 1, 60);
    const bool waited = f.waits(detach);
    const Told attached = f.answer(f.ask(RequestKind::attach, 1));
    const Told told = f.answer(detach);
    assert_true(waited);
    assert_true(attached.code == AnswerCode::done);
    assert_true(told.code == AnswerCode::conflict);
    assert_non_null(strstr(told.message.c_str(), "up"));
}

TEST(a_slow_detach_is_answered_as_draining) {
    Fixture f;
    const Told told = f.answer(f.ask(RequestKind::detach, 1, 60));
    f.shared.connection(0, 0).clear();
    const Told again = f.answer(f.ask(RequestKind::detach, 1, 60));
    assert_true(told.code == AnswerCode::done);
    assert_string_equal(told.message.c_str(), "node 1 is draining");
    assert_true(again.code == AnswerCode::done);
    assert_string_equal(again.message.c_str(), "node 1 is detached");
}

TEST(a_patient_detach_waits_for_the_drain) {
    Fixture f;
    RequestBody request{};
    request.tag = 77;
    request.kind = RequestKind::detach;
    request.node = 1;
    request.seconds = 60;
    request.wait_until_detached = true;
    f.requests.handle(request, {}, f.who);
    const Told other = f.answer(f.ask(RequestKind::detach, 1, 60)); // after half a second
    const bool waited = f.waits(77);
    f.shared.connection(0, 0).clear();
    const Told told = f.answer(77);
    assert_string_equal(other.message.c_str(), "node 1 is draining");
    assert_true(waited);
    assert_string_equal(told.message.c_str(), "node 1 is detached");
}

// The running failover has not seen that the old primary is back.
TEST(a_primary_does_not_come_back_amid_a_failover) {
    Fixture f;
    f.nodes.detach(0, 0s, true);
    f.operations.moving = true;
    const Told refused = f.answer(f.ask(RequestKind::attach, 0));
    const int primary = f.nodes.primary();
    f.nodes.detach(1, 0s, true);
    const Told standby = f.answer(f.ask(RequestKind::attach, 1));
    f.operations.moving = false;
    const Told attached = f.answer(f.ask(RequestKind::attach, 0));
    assert_true(refused.code == AnswerCode::conflict);
    assert_int_equal(primary, -1);
    assert_true(standby.code == AnswerCode::done);
    assert_true(attached.code == AnswerCode::done);
}

// Unlike attach it does not ask whether the node answers now.
TEST(a_node_is_enabled_whatever_it_answers) {
    Fixture f;
    f.nodes.detach(1, 0s, true);
    NodeObservation lost;
    lost.outcome = CheckOutcome::failed;
    lost.last_check_us = wall_now_us() + 2000000;
    f.shared.publish_observation(1, lost);
    f.nodes.observe(1);
    const Told attached = f.answer(f.ask(RequestKind::attach, 1));
    const Told enabled = f.answer(f.ask(RequestKind::enable, 1));
    assert_true(attached.code == AnswerCode::conflict);
    assert_true(enabled.code == AnswerCode::done);
    assert_string_equal(enabled.message.c_str(), "node 1 is down");
}

// What is asked for a certain time. `node` and `leader` are as in RequestBody.
TEST(operations_are_scheduled_or_refused) {
    Fixture f;
    const int64_t later = wall_now_us() + 3600000000;
    const auto ask = [&](RequestKind kind, int node, int64_t at_us, int leader = -1) {
        RequestBody request{};
        request.tag = ++f.last_tag;
        request.kind = kind;
        request.node = node;
        request.at_us = at_us;
        request.leader = leader;
        f.requests.handle(request, {}, f.who);
        return f.who.told.at(request.tag).code;
    };
    using enum RequestKind;
    struct {
        const char *what;
        AnswerCode expected, told;
    } const cases[] = {
        {"a switchover to any standby", AnswerCode::done, ask(promote, -1, later)},
        {"another takes its place", AnswerCode::done, ask(promote, 1, later + 1, 0)},
        {"from a node that is not the primary", AnswerCode::conflict, ask(promote, 1, later, 1)},
        {"the same at once", AnswerCode::conflict, ask(promote, 1, 0, 1)},
        {"from a node that is none", AnswerCode::conflict, ask(promote, 1, later, 7)},
        {"to the primary", AnswerCode::conflict, ask(promote, 0, later)},
        {"in the past", AnswerCode::invalid, ask(promote, 1, 1)},
        {"a restart", AnswerCode::done, ask(restart, 1, later + 2)},
        {"a second one of that node", AnswerCode::conflict, ask(restart, 1, later)},
        {"one of another node", AnswerCode::done, ask(restart, 0, later)},
        {"one of no node", AnswerCode::invalid, ask(restart, 7, later)},
    };
    const std::vector<Schedule> kept = f.shared.schedules();
    for (const auto &[what, expected, told] : cases) {
        if (told != expected) {
            fail_msg("%s: %d", what, static_cast<int>(told));
        }
    }
    assert_int_equal(kept.size(), 3); // the next first
    assert_true(kept[0].kind == OperationKind::restart && kept[0].node == 0);
    assert_true(kept[1].kind == OperationKind::switchover && kept[1].node == 0 && kept[1].candidate == 1);
    assert_true(kept[2].kind == OperationKind::restart && kept[2].node == 1);
}

struct Asker final : Requester {
    std::vector<AnswerBody> answers;
    bool take_answer(const AnswerBody &answer, int) override {
        answers.push_back(answer);
        return true;
    }
};

// Forwards requests to a watchdog process that is only the other end of a channel.
struct PeerFixture : Fixture {
    ControlChannel::Pair ends = std::move(*ControlChannel::make_pair());
    ControlChannel supervisor{std::move(ends.supervisor_end)};
    ControlChannel watchdog{std::move(ends.child_end)};
    bool leads = false;
    LeaderRequests between{loop, nodes, requests, [this] { return leads; },
                           [this](ControlType type, std::span<const std::byte> body, int text) {
                               return supervisor.send(type, body, text);
                           }};
    Asker asker;

    PeerFixture() : Fixture(5, 7) {}

    // What the watchdog process is told next.
    template <class Body> Body heard() {
        const auto message = watchdog.receive();
        const auto body = message && *message ? (*message)->body_as<Body>() : std::nullopt;
        return body.value_or(Body{});
    }
    ControlMessage said() { return std::move(**supervisor.receive()); }
};

RequestBody weight_of(int node) {
    RequestBody request{};
    request.tag = 77;
    request.kind = RequestKind::set_weight;
    request.node = node;
    request.weight = 0.5;
    return request;
}

TEST(a_forwarded_request_uses_node_numbers_and_gets_its_answer) {
    PeerFixture f;
    f.between.ask(weight_of(1), UniqueFd(), f.asker);
    const auto question = f.heard<PeerRequestBody>();
    PeerAnswerBody answer{.ticket = question.ticket, .peer = -1, .answer = {}};
    answer.answer.former_weight = 3;
    const bool sent = f.watchdog.send_body(ControlType::leader_answer, answer);
    const bool taken = f.between.take_answer(f.said());
    const bool late = f.watchdog.send_body(ControlType::leader_answer, answer) && f.between.take_answer(f.said());
    assert_true(sent && taken && late);
    assert_int_equal(question.request.node, 7);
    assert_int_equal(f.asker.answers.size(), 1);
    assert_true(f.asker.answers[0].tag == 77 && f.asker.answers[0].former_weight == 3);
}

TEST(an_invalid_request_is_not_forwarded) {
    PeerFixture f;
    f.between.ask(weight_of(2), UniqueFd(), f.asker);
    assert_int_equal(f.asker.answers.size(), 1);
    assert_true(f.asker.answers[0].code == AnswerCode::invalid);
}

TEST(forwarded_requests_fail_when_the_watchdog_exits) {
    PeerFixture f;
    Asker gone;
    f.between.ask(weight_of(0), UniqueFd(), f.asker);
    f.between.ask(weight_of(0), UniqueFd(), gone);
    f.between.forget(gone);
    f.between.on_watchdog_gone();
    assert_int_equal(f.asker.answers.size(), 1);
    assert_true(f.asker.answers[0].code == AnswerCode::unavailable && f.asker.answers[0].tag == 77);
    assert_true(gone.answers.empty());
}

TEST(a_new_leader_may_be_asked_before_it_knows) {
    PeerFixture f;
    const PeerRequestBody question{.ticket = 9, .peer = 2, .request = weight_of(7)};
    const bool sent = f.watchdog.send_body(ControlType::leader_request, question);
    const bool taken = f.between.take_request(f.said());
    NodeSnapshot before;
    const bool read = f.shared.read_node(1, before);
    f.leads = true;
    const bool turned = f.loop.turn();
    const auto answer = f.heard<PeerAnswerBody>();
    NodeSnapshot after;
    assert_true(sent && taken && read && turned && f.shared.read_node(1, after));
    assert_true(before.weight != 0.5 && after.weight == 0.5);
    assert_true(answer.ticket == 9 && answer.peer == 2 && answer.answer.code == AnswerCode::done);
}

TEST(a_malformed_forwarded_request_is_refused) {
    PeerFixture f;
    PeerRequestBody question{.ticket = 9, .peer = 2, .request = weight_of(7)};
    std::array<std::byte, sizeof question> bytes{};
    memcpy(bytes.data(), &question, sizeof question);
    bytes[offsetof(PeerRequestBody, request) + offsetof(RequestBody, force)] = std::byte{5};
    const bool sent = f.watchdog.send(ControlType::leader_request, bytes);
    const bool no_bool = f.between.take_request(f.said());
    const bool short_one = f.watchdog.send(ControlType::leader_request) && f.between.take_request(f.said());
    assert_true(sent);
    assert_false(no_bool || short_one);
}
