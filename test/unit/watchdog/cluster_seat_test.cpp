// An instance among others, with everything that has a say in it but for the watchdog process, whose part the tests
// play: what is agreed comes into force here, what has changed here is proposed, and who decides is known by the lease.
#include "main/watchdog_client.h"

#include "common/clock.h"
#include "common/log.h"
#include "config/overrides.h"
#include "main/process/process_title.h"
#include "watchdog/agreed_state.h"

#include <cstring>
#include <limits>

#include "unit/test.h"

using namespace pgbalancer;
using namespace std::chrono_literals;

char program_name[] = "cluster seat test, with some room for the title of a process";
char *arguments[] = {program_name, nullptr};

Config second_of_three() {
    Config config;
    config.use_watchdog = true;
    config.pgbalancer_node_id = 1;
    config.work_dir = "/nowhere";
    config.backends.resize(2);
    for (size_t i = 0; i < config.backends.size(); i++) {
        config.backends[i].id = static_cast<int>(2 * i); // numbers are no places
        config.backends[i].hostname = "db" + std::to_string(i);
        config.backends[i].weight = 1;
    }
    return config;
}

struct Instance final : RequestHandler::Service, ClusterSeat::Host {
    Config config = second_of_three();
    SharedState shared =
        std::move(*SharedState::create({.workers = 1, .max_pool = 1, .sessions_per_worker = 1, .nodes = 2}));
    WatchdogShm &watchdog = shared.watchdog();
    NodeTable nodes{shared, config};
    EventLoop loop;
    ProcessTitle title{1, arguments};
    ClusterOperations operations{{.loop = loop, .shared = shared, .nodes = nodes, .title = title, .config = config}};
    Scheduler scheduler{shared, nodes, operations};
    RequestHandler requests{loop, shared, nodes, operations, scheduler, *this};
    std::vector<std::string> changes; // of parameters
    Status takes_changes = Ok{};
    std::vector<std::string> proposals;
    InForceBody in_force{};
    AgreedState agreed;
    uint64_t index = 0;
    ClusterSeat seat{{.loop = loop,
                      .shared = shared,
                      .config = config,
                      .nodes = nodes,
                      .operations = operations,
                      .scheduler = scheduler,
                      .requests = requests,
                      .host = *this}};

    Instance() {
        (void)log_configure({.destination = LogDestination::standard_error, .file = {}, .level = LogLevel::fatal});
    }

    void stop(ShutDownMode) override {}
    Status reload(const std::string &) override { return Ok{}; }
    Status reopen_logs() override { return Ok{}; }
    bool stopping() const override { return false; }
    void on_nodes_changed() override {}
    bool tell_watchdog(ControlType type, std::span<const std::byte> body, int text) override {
        if (type == ControlType::propose) {
            proposals.push_back(*read_sealed_text(UniqueFd(dup(text))));
        } else if (type == ControlType::in_force) {
            memcpy(&in_force, body.data(), sizeof in_force);
        }
        return true;
    }
    Status change_parameters(const std::string &lines) override {
        changes.push_back(lines);
        return takes_changes;
    }
    bool is_reloading() const override { return false; }
    std::string outdated() const override { return {}; }
    void look_at_nodes() override {}

    // From the watchdog process: others want it so.
    bool agree(const ClusterState &wanted, bool leads) {
        agreed.apply(++index, write_command(differences(wanted, {}), {}, {}, 0));
        return tell(leads);
    }
    // What was proposed here.
    void commit() {
        for (const std::string &command : std::exchange(proposals, {})) {
            agreed.apply(++index, command);
        }
        tell(true);
        seat.look();
    }
    bool tell(bool leads) {
        const AgreedBody body{.revision = agreed.revision(), .term = 1, .leads = leads};
        ControlMessage message{.type = ControlType::agreed, .body = {}, .fd = std::move(*seal_text(agreed.text()))};
        message.body.resize(sizeof body);
        memcpy(message.body.data(), &body, sizeof body);
        return seat.take(message);
    }
    NodeSnapshot node(int place) const {
        NodeSnapshot found;
        (void)shared.read_node(place, found);
        return found;
    }
};

ClusterState opinion_of_others() {
    ClusterState state;
    state.nodes = {.epoch = 9, .system_identifier = 5, .timeline = 1, .primary = 0, .nodes = {}};
    state.nodes.nodes = {{.id = 0, .hostname = "db0", .port = 5432},
                         {.id = 2, .hostname = "db1", .port = 5432, .detached = true, .at_once = true, .weight = 0.25}};
    state.maintenance_since_us = 77;
    Schedule schedule;
    schedule.id = 4;
    schedule.kind = OperationKind::restart;
    schedule.node = 2;
    schedule.candidate = -1;
    schedule.at_us = std::numeric_limits<int64_t>::max() / 2;
    state.schedules = {schedule};
    state.parameters = merge_overrides({}, "client_idle_limit = 60\n"); // as it is written
    return state;
}

TEST(who_follows_takes_over_everything) {
    Instance here;
    const bool taken = here.agree(opinion_of_others(), false);
    here.seat.look();
    const NodeSnapshot node = here.node(1);
    const std::vector<Schedule> schedules = here.shared.schedules();
    assert_true(taken);
    assert_true(node.status == NodeStatus::detached && node.weight == 0.25);
    assert_int_equal(here.nodes.agreed_primary(), 0);
    assert_int_equal(here.shared.maintenance_since_us(), 77);
    assert_true(schedules.size() == 1 && schedules[0].id == 4 && schedules[0].node == 1); // its place here
    assert_true(here.changes == std::vector<std::string>{"client_idle_limit = 60\n"});
    assert_int_equal(here.in_force.revision, 1);
    assert_true(here.proposals.empty());
}

// Leading later, it must not make the others forget them.
TEST(parameters_that_are_impossible_here_stay_agreed) {
    Instance here;
    here.takes_changes = Error{"no such thing here"};
    here.agree(opinion_of_others(), false);
    here.agree(opinion_of_others(), false);
    here.agree(opinion_of_others(), true);
    here.seat.look();
    std::string proposed;
    for (const std::string &proposal : here.proposals) {
        proposed += proposal;
    }
    assert_int_equal(here.changes.size(), 1); // not tried again and again
    assert_true(proposed.find("\"parameters\"") == std::string::npos);
}

TEST(who_leads_proposes_what_is_new) {
    Instance here;
    here.agree(opinion_of_others(), true);
    while (!here.proposals.empty()) { // what it has to say first
        here.commit();
    }
    double former = 0;
    here.nodes.set_weight(1, 0.75, former);
    here.seat.look();
    const std::string proposal = here.proposals.empty() ? "nothing" : here.proposals.back();
    assert_true(former == 0.25);
    assert_non_null(strstr(proposal.c_str(), R"("expect":{"nodes":)"));
    assert_non_null(strstr(proposal.c_str(), R"("weight":0.75)"));
    assert_null(strstr(proposal.c_str(), R"("maintenance")"));
}

TEST(who_leads_decides_for_as_long_as_the_lease) {
    Instance here;
    const int64_t soon = monotonic_now_us() + 3'600'000'000;
    here.watchdog.leads_until_us = soon;
    here.agree(opinion_of_others(), false);
    const bool as_follower = here.seat.leads();
    here.agree(opinion_of_others(), true);
    const bool as_leader = here.seat.leads();
    here.watchdog.leads_until_us = monotonic_now_us() - 1;
    const bool too_late = here.seat.leads();
    here.watchdog.leads_until_us = soon;
    here.seat.on_watchdog_gone();
    const bool without = here.seat.leads();
    assert_false(as_follower);
    assert_true(as_leader);
    assert_false(too_late);
    assert_false(without);
}

// Nobody can comply with what is not agreed yet. An operator wants to know when nothing is under way any more.
TEST(a_hold_counts_from_when_it_is_agreed) {
    Instance here;
    here.watchdog.leads_until_us = monotonic_now_us() + 3'600'000'000;
    here.agree(opinion_of_others(), true);
    while (!here.proposals.empty()) {
        here.commit();
    }
    struct Operator final : Requester {
        bool take_answer(const AnswerBody &, int) override { return true; }
    } who;
    RequestBody pause{};
    pause.kind = RequestKind::pause;
    pause.node = -1;
    pause.seconds = 60;
    here.requests.handle(pause, {}, who);
    const uint64_t begun = here.watchdog.hold_revision;
    here.seat.look();
    here.commit();
    const uint64_t agreed = here.watchdog.hold_revision;
    here.tell(false);
    const uint64_t as_follower = here.watchdog.hold_revision;
    assert_true(begun == std::numeric_limits<uint64_t>::max());
    assert_int_equal(agreed, here.agreed.revision());
    assert_int_equal(as_follower, 0);
}

TEST(a_hold_does_not_take_the_revision_of_an_earlier_proposal) {
    Instance here;
    here.agree(opinion_of_others(), true);
    while (!here.proposals.empty()) {
        here.commit();
    }
    double former = 0;
    here.nodes.set_weight(1, 0.75, former);
    here.seat.look();
    here.shared.watchdog().leads_until_us = monotonic_now_us() + 3'600'000'000;
    struct Operator final : Requester {
        bool take_answer(const AnswerBody &, int) override { return true; }
    } who;
    RequestBody pause{};
    pause.kind = RequestKind::pause;
    pause.seconds = 60;
    here.requests.handle(pause, {}, who);
    here.commit();
    const uint64_t after_weight = here.watchdog.hold_revision;
    here.commit();
    assert_true(after_weight == std::numeric_limits<uint64_t>::max());
    assert_int_equal(here.watchdog.hold_revision, here.agreed.revision());
}

// Otherwise the server would be restarted like a standby, without a hold.
TEST(a_restart_counts_the_proposed_primary_as_the_primary) {
    Instance here;
    here.config.restart_command = "true";
    here.tell(true);
    NodeObservation seen;
    seen.outcome = ProbeOutcome::answered;
    seen.last_check_us = wall_now_us();
    here.shared.publish_observation(0, seen);
    here.nodes.observe(0);
    here.nodes.end_first_look();
    const auto begun = here.operations.restart({.node = 0, .force = false, .conditions = {}, .patience = 1s});
    assert_true(begun.code == AnswerCode::begun);
    assert_int_equal(here.nodes.primary(), -1);
    assert_int_equal(here.operations.record().shown.old_primary, 0);
}

TEST(others_are_asked_who_finds_a_server_lost) {
    Instance here;
    WatchdogView view;
    view.self = 1;
    for (const size_t peer : {0, 1, 2}) {
        view.peers[peer].voter = true;
    }
    here.watchdog.view.write(view);
    const auto say = [&](size_t peer, bool lost) {
        here.watchdog.votes[peer].heard_us = 1;
        here.watchdog.votes[peer].known[0] = 0b101;
        here.watchdog.votes[peer].lost[0] = lost ? 0b100 : 0; // number 2, at place 1
    };
    const bool silent = here.seat.finds_lost(1);
    say(0, false);
    say(2, false);
    const bool alone = here.seat.finds_lost(1);
    say(2, true);
    const bool most = here.seat.finds_lost(1);
    const bool other = here.seat.finds_lost(0);
    assert_false(silent);
    assert_false(alone);
    assert_true(most);
    assert_false(other);
}

// Files that differ must not make a request for one server change another.
TEST(other_numbers_for_the_same_servers) {
    Instance here;
    struct Operator final : Requester {
        std::string heard;
        bool take_answer(const AnswerBody &answer, int) override {
            heard = answer.message;
            return true;
        }
    } who;
    RequestBody detach{};
    detach.kind = RequestKind::detach;
    detach.node = 1;
    detach.leader = -1;
    const auto gap = [&here] {
        FixedText<200> text;
        (void)here.watchdog.gap.read(text);
        return std::string(text.view());
    };
    ClusterState swapped = opinion_of_others();
    std::swap(swapped.nodes.nodes[0].id, swapped.nodes.nodes[1].id);
    here.agree(swapped, false);
    const std::string told = gap();
    here.seat.ask_leader(detach, {}, who);
    const std::string refused = std::exchange(who.heard, {});
    here.agree(opinion_of_others(), false);
    here.seat.ask_leader(detach, {}, who);
    assert_string_equal(told.c_str(),
                        "db0:5432 is node 0 in this configuration, but node 2 in the leader's configuration");
    assert_string_equal(refused.c_str(), ("the node number is ambiguous: " + told).c_str());
    assert_string_equal(gap().c_str(), "");
    assert_string_equal(who.heard.c_str(), ""); // it is on its way
}

TEST(what_makes_no_sense_is_refused) {
    Instance here;
    ControlMessage stranger{.type = ControlType::ready, .body = {}, .fd = {}};
    ControlMessage short_one{.type = ControlType::proposed, .body = {}, .fd = {}};
    ControlMessage without_text{
        .type = ControlType::agreed, .body = std::vector<std::byte>(sizeof(AgreedBody)), .fd = {}};
    assert_false(here.seat.take(stranger));
    assert_false(here.seat.take(short_one));
    assert_false(here.seat.take(without_text));
}
