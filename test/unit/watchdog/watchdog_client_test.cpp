// WatchdogClient with the real nodes, operations and requests. The tests play the watchdog process: the agreed state is
// applied, local changes are proposed, and the mandate says whether the instance may decide.
#include "main/requests/watchdog_client.h"

#include "common/clock.h"
#include "common/log.h"
#include "config/config_loader.h"
#include "main/operations/cluster_operations.h"
#include "main/process/daemon.h"
#include "watchdog/mandate/peer_heartbeat.h"
#include "watchdog/members/agreed_state.h"

#include <cstring>
#include <deque>
#include <limits>
#include <sys/wait.h>

#include "unit/test.h"

using namespace pgbalancer;
using namespace std::chrono_literals;

char program_name[] = "watchdog client test, with some room for the title of a process";
char *arguments[] = {program_name, nullptr};

Config config_of_peer(int number) {
    Config config;
    config.use_watchdog = true;
    config.pgbalancer_node_id = number;
    config.work_dir = "/nowhere";
    config.backends.resize(2);
    for (size_t i = 0; i < config.backends.size(); i++) {
        config.backends[i].id = NodeNumber{static_cast<int>(2 * i)}; // numbers are no places
        config.backends[i].hostname = "db" + std::to_string(i);
        config.backends[i].weight = 1;
    }
    return config;
}

struct Instance final : RequestHandler::Service, WatchdogClient::Host, Requester {
    Config config;
    SharedState shared =
        std::move(*SharedState::create({.workers = 1, .max_pool = 1, .sessions_per_worker = 1, .nodes = 2}));
    WatchdogShm &watchdog = shared.watchdog();
    NodeTable nodes{shared, config};
    EventLoop loop;
    BackgroundDisk disk{loop};
    StoredFiles files{disk, shared};
    ProcessTitle title{1, arguments};
    ClusterOperations operations{{.loop = loop, .shared = shared, .nodes = nodes, .title = title, .config = config}};
    Scheduler scheduler{shared, nodes, operations};
    RequestHandler requests{loop, shared, nodes, operations, scheduler, *this};
    std::vector<std::string> changes; // of parameters
    Status takes_changes = Ok{};
    bool reloading = false;
    std::deque<std::string> proposals;
    uint64_t last_tag = 0; // of the latest proposal
    AppliedRevisionBody in_force{};
    std::string answer; // to the latest request
    AgreedState own_state;
    AgreedState &agreed;
    WatchdogClient client{{.loop = loop,
                           .shared = shared,
                           .config = config,
                           .disk = disk,
                           .files = files,
                           .nodes = nodes,
                           .operation = operations.current(),
                           .scheduler = scheduler,
                           .requests = requests,
                           .host = *this}};

    // Instances of one cluster share the agreed state.
    explicit Instance(int number = 1, Instance *peer = nullptr)
        : config(config_of_peer(number)), agreed(peer != nullptr ? peer->agreed : own_state) {
        (void)log_configure({.destination = LogDestination::standard_error, .file = {}, .level = LogLevel::fatal});
    }

    void stop(ShutDownMode) override {}
    Status set(const std::string &) override { return Ok{}; }
    Status reopen_logs() override { return Ok{}; }
    bool stopping() const override { return false; }
    void on_nodes_changed() override {}
    bool send_to_watchdog(ControlType type, std::span<const std::byte> body, int text) override {
        if (type == ControlType::propose) {
            proposals.push_back(*read_sealed_text(UniqueFd(dup(text))));
            memcpy(&last_tag, body.data(), sizeof last_tag);
        } else if (type == ControlType::in_force) {
            memcpy(&in_force, body.data(), sizeof in_force);
        }
        return true;
    }
    Status reload(const std::string &lines) override {
        changes.push_back(lines);
        return takes_changes;
    }
    bool is_reloading() const override { return reloading; }
    std::string outdated() const override { return {}; }
    void check_nodes() override {}

    // ---- What the watchdog process does ----
    template <class Body> bool send(ControlType type, const Body &body) {
        const auto bytes = std::as_bytes(std::span(&body, 1));
        ControlMessage message{
            .type = type, .body = {bytes.begin(), bytes.end()}, .fd = std::move(*seal_text(agreed.text()))};
        return client.handle(message);
    }
    bool notify(bool leads, uint64_t term = 1) {
        return send(ControlType::agreed, AgreedBody{.revision = agreed.revision(), .term = term, .leads = leads});
    }
    void conclude(ProposalOutcome outcome) {
        send(ControlType::proposed, ProposedBody{.tag = last_tag, .outcome = outcome, .revision = agreed.revision()});
    }
    // Agrees on a state that another pgbalancer has proposed.
    bool agree(const ClusterState &wanted, bool leads) {
        agreed.apply(agreed.revision() + 1, write_command(differences(wanted, {}), {}, {}, 0));
        return notify(leads);
    }
    // Commits this leader's next proposal. Returns false if the proposal was based on an older state.
    bool commit(uint64_t term = 1) {
        const bool applied = agreed.apply(agreed.revision() + 1, proposals.front());
        proposals.pop_front();
        notify(true, term);
        return applied;
    }
    // Becomes the leader of an existing cluster, and commits its own first proposals.
    void lead(const ClusterState &state) {
        watchdog.leads_until_us = monotonic_now_us() + 3'600'000'000;
        agree(state, true);
        while (!proposals.empty()) {
            commit();
        }
    }

    // Commits the operation that was just begun, and reaps its process, which fails because no server exists.
    bool run_operation() {
        client.after_turn();
        while (!proposals.empty()) {
            commit();
        }
        watchdog.complied_revision = agreed.revision(); // a failover waits for the peers
        int status = 0;
        const pid_t pid = wait(&status);
        return operations.current().reap(pid, status);
    }

    void pause(int64_t since_us) { requests.adopt(since_us, shared.maintenance_since_us()); }
    void request(RequestKind kind, int node) {
        RequestBody body{};
        body.kind = kind;
        body.node = node;
        body.leader = -1;
        body.seconds = 60;
        requests.handle(body, {}, *this);
    }
    bool take_answer(const AnswerBody &body, int) override {
        answer = body.message;
        return true;
    }
    NodeSnapshot node(int place) const {
        NodeSnapshot found;
        (void)shared.read_node(place, found);
        return found;
    }
};

ClusterState state_of_the_peers() {
    ClusterState state;
    state.nodes = {
        .epoch = 9, .history = {.system_identifier = 5, .timeline = 1}, .primary = NodeNumber{0}, .nodes = {}};
    state.nodes.nodes = {
        {.id = NodeNumber{0}, .hostname = "db0", .port = 5432},
        {.id = NodeNumber{2}, .hostname = "db1", .port = 5432, .detached = true, .at_once = true, .weight = 0.25}};
    state.maintenance_since_us = 77;
    SavedSchedule schedule;
    schedule.id = 4;
    schedule.kind = OperationKind::restart;
    schedule.node = NodeNumber{2};
    schedule.candidate = kNoNodeNumber;
    schedule.at_us = std::numeric_limits<int64_t>::max() / 2;
    state.schedules = {schedule};
    state.parameters = merge_overrides({}, "client_idle_limit = 60\n"); // as it is written
    return state;
}

TEST(a_follower_adopts_the_whole_state) {
    Instance here;
    const bool taken = here.agree(state_of_the_peers(), false);
    here.client.after_turn();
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

// If this instance leads later, it must not remove them from the agreed state.
TEST(parameters_that_are_impossible_here_stay_agreed) {
    Instance here;
    here.takes_changes = Error{"no such thing here"};
    here.agree(state_of_the_peers(), false);
    here.agree(state_of_the_peers(), false);
    here.agree(state_of_the_peers(), true);
    here.client.after_turn();
    std::string proposed;
    for (const std::string &proposal : here.proposals) {
        proposed += proposal;
    }
    assert_int_equal(here.changes.size(), 1); // not tried again and again
    assert_true(!proposed.contains("\"parameters\""));
}

TEST(the_leader_proposes_its_changes) {
    Instance here;
    here.lead(state_of_the_peers());
    double former = 0;
    here.nodes.set_weight(1, 0.75, former);
    here.client.after_turn();
    const std::string proposal = here.proposals.empty() ? "nothing" : here.proposals.back();
    assert_true(former == 0.25);
    assert_non_null(strstr(proposal.c_str(), R"("expect":{"nodes":)"));
    assert_non_null(strstr(proposal.c_str(), R"("weight":0.75)"));
    assert_null(strstr(proposal.c_str(), R"("maintenance")"));
}

TEST(the_leader_decides_only_during_its_mandate) {
    Instance here;
    const int64_t soon = monotonic_now_us() + 3'600'000'000;
    here.watchdog.leads_until_us = soon;
    here.agree(state_of_the_peers(), false);
    const bool as_follower = here.client.leads();
    here.agree(state_of_the_peers(), true);
    const bool as_leader = here.client.leads();
    here.watchdog.leads_until_us = monotonic_now_us() - 1;
    const bool too_late = here.client.leads();
    here.watchdog.leads_until_us = soon;
    here.client.on_watchdog_gone();
    const bool without = here.client.leads();
    assert_false(as_follower);
    assert_true(as_leader);
    assert_false(too_late);
    assert_false(without);
}

// Peers can obey only a hold that is agreed. The operator's answer must wait until no work is running.
TEST(a_hold_counts_from_when_it_is_agreed) {
    Instance here;
    here.lead(state_of_the_peers());
    here.request(RequestKind::pause, -1);
    const uint64_t begun = here.watchdog.hold_revision;
    here.client.after_turn();
    here.commit();
    const uint64_t agreed = here.watchdog.hold_revision;
    here.notify(false);
    const uint64_t as_follower = here.watchdog.hold_revision;
    assert_true(begun == std::numeric_limits<uint64_t>::max());
    assert_int_equal(agreed, here.agreed.revision());
    assert_int_equal(as_follower, 0);
}

TEST(a_hold_does_not_take_the_revision_of_an_earlier_proposal) {
    Instance here;
    here.lead(state_of_the_peers());
    double former = 0;
    here.nodes.set_weight(1, 0.75, former);
    here.client.after_turn();
    here.request(RequestKind::pause, -1);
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
    here.notify(true);
    NodeObservation seen;
    seen.outcome = CheckOutcome::answered;
    seen.last_check_us = wall_now_us();
    here.shared.publish_observation(0, seen);
    here.nodes.observe(0);
    seen.outcome = CheckOutcome::failed;
    for (int node = 1; node < here.nodes.size(); node++) {
        here.shared.publish_observation(node, seen);
        here.nodes.observe(node);
    }
    const auto begun = here.operations.restart({.node = 0, .force = false, .conditions = {}, .timeout = 1s});
    assert_true(begun.code == AnswerCode::begun);
    assert_int_equal(here.nodes.primary(), -1);
    assert_int_equal(here.operations.current().record().published.old_primary, 0);
}

// Returns a state in which pgbalancer 0 runs an operation on the node with this number.
ClusterState state_with_operation(OperationKind kind, int node) {
    ClusterState state = state_of_the_peers();
    state.operation.peer = 0;
    state.operation.published.id = 1;
    state.operation.published.kind = kind;
    state.operation.published.node = NodeNumber{node};
    state.operation.published.old_primary = NodeNumber{0};
    state.operation.hold = kind == OperationKind::restart ? uint64_t{kHoldRestart} : 0;
    return state;
}

TEST(an_operation_on_a_node_that_is_missing_here_changes_no_node) {
    const int missing = 7;
    for (const OperationKind kind : {OperationKind::restart, OperationKind::recovery}) {
        for (const int primary : {0, missing}) {
            for (const bool takes_over : {false, true}) {
                Instance here;
                ClusterState state = state_with_operation(kind, missing);
                state.operation.published.old_primary = NodeNumber{primary};
                here.agree(state, false);
                const std::string before = here.nodes.description();
                if (!takes_over) {
                    state.operation.promoted = kind == OperationKind::restart && primary == missing;
                    state.operation.hold = 0;
                    state.operation.published.state = OperationState::succeeded;
                }
                here.agree(state, takes_over);
                assert_true(here.nodes.description() == before);
                assert_true(here.operations.current().record().published.state != OperationState::running);
            }
        }
    }
}

// A worker may still start a read on the standby in the current turn of its loop.
TEST(a_follower_does_not_confirm_the_restart_of_a_standby_at_once) {
    Instance here;
    const auto began = monotonic_now();
    here.agree(state_with_operation(OperationKind::restart, 2), false);
    while (here.in_force.complied == 0 && monotonic_now() - began < 10s) {
        (void)here.loop.turn();
    }
    assert_true(monotonic_now() - began >= 25ms);
    assert_int_equal(here.in_force.complied, here.agreed.revision());
}

TEST(an_operation_that_ends_before_its_release_is_agreed_reports_its_hold) {
    Instance here;
    here.lead(state_of_the_peers());
    (void)here.operations.promote(-1, {.force = true});
    assert_true(here.run_operation());
    assert_true((here.shared.hold() & kNodeHolds) == kHoldFailover);
    assert_true(here.operations.current().record().published.hold_us > 0);
}

TEST(an_earlier_hold_does_not_keep_a_failover_from_holding) {
    Instance here;
    here.config.restart_command = "true";
    here.lead(state_of_the_peers());
    (void)here.operations.promote(-1, {.force = true});
    assert_true(here.run_operation());
    // The restart of a standby begins before the release of the failover's hold is agreed.
    (void)here.operations.restart({.node = 1, .force = false, .conditions = {}, .timeout = 1s});
    assert_true(here.run_operation());
    assert_int_equal(here.shared.hold() & kNodeHolds, 0);
    (void)here.operations.promote(-1, {.force = true});
    assert_int_equal(here.shared.hold() & kNodeHolds, kHoldFailover);
}

TEST(a_majority_must_find_a_node_lost) {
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
    const bool silent = here.client.majority_finds_lost(1);
    say(0, false);
    say(2, false);
    const bool alone = here.client.majority_finds_lost(1);
    say(2, true);
    const bool most = here.client.majority_finds_lost(1);
    const bool other = here.client.majority_finds_lost(0);
    here.watchdog.votes[2].known[0] = 0b001;
    const bool unlisted_and_reached = here.client.majority_finds_lost(1);
    here.watchdog.votes[0].heard_us = 0;
    const bool unlisted = here.client.majority_finds_lost(1);
    assert_false(unlisted_and_reached);
    assert_true(unlisted);
    assert_false(silent);
    assert_false(alone);
    assert_true(most);
    assert_false(other);
}

TEST(a_server_that_keeps_crashing_during_its_start_is_voted_lost_after_startup_grace) {
    Instance here;
    NodeVotes votes(here.shared);
    votes.configure(10s);
    const auto is_lost = [&](std::chrono::microseconds now, CheckOutcome outcome) {
        NodeObservation seen;
        seen.outcome = outcome;
        here.shared.publish_observation(0, seen);
        return contains(votes.update(now.count()).lost, NodeNumber{0});
    };
    assert_false(is_lost(1s, CheckOutcome::starting));
    assert_true(is_lost(5s, CheckOutcome::failed));
    assert_false(is_lost(10s, CheckOutcome::starting));
    assert_true(is_lost(11s, CheckOutcome::starting));
    assert_false(is_lost(12s, CheckOutcome::answered));
    assert_false(is_lost(13s, CheckOutcome::starting));
}

// Files that differ must not make a request for one server change another.
TEST(differing_node_numbers_block_forwarded_requests) {
    Instance here;
    const auto gap = [&here] {
        FixedText<200> text;
        (void)here.watchdog.gap.read(text);
        return std::string(text.view());
    };
    ClusterState swapped = state_of_the_peers();
    std::swap(swapped.nodes.nodes[0].id, swapped.nodes.nodes[1].id);
    here.agree(swapped, false);
    const std::string told = gap();
    here.request(RequestKind::detach, 1);
    const std::string refused = std::exchange(here.answer, {});
    here.agree(state_of_the_peers(), false);
    here.request(RequestKind::detach, 1);
    assert_string_equal(told.c_str(),
                        "db0:5432 is node 0 in this configuration, but node 2 in the leader's configuration");
    assert_string_equal(refused.c_str(), ("the node number is ambiguous: " + told).c_str());
    assert_string_equal(gap().c_str(), "");
    assert_string_equal(here.answer.c_str(), ""); // it is on its way
}

TEST(invalid_messages_are_refused) {
    Instance here;
    ControlMessage stranger{.type = ControlType::ready, .body = {}, .fd = {}};
    ControlMessage short_one{.type = ControlType::proposed, .body = {}, .fd = {}};
    ControlMessage without_text{
        .type = ControlType::agreed, .body = std::vector<std::byte>(sizeof(AgreedBody)), .fd = {}};
    assert_false(here.client.handle(stranger));
    assert_false(here.client.handle(short_one));
    assert_false(here.client.handle(without_text));
}

using ChangeStatus = WatchdogClient::ChangeStatus;

TEST(a_follower_adopts_the_founders_state) {
    Instance founder;
    Instance other(2, &founder);
    founder.pause(5);
    other.pause(9);
    founder.notify(true);
    const bool committed = founder.commit();
    other.notify(false);
    assert_true(committed && other.proposals.empty());
    assert_true(founder.requests.paused_since_us() == 5 && other.requests.paused_since_us() == 5);
}

TEST(a_change_is_done_when_it_is_in_force_everywhere) {
    Instance leader;
    WatchdogClient &client = leader.client;
    leader.notify(true);
    leader.commit();
    leader.conclude(ProposalOutcome::in_force);
    leader.pause(5);
    const uint64_t change = client.note_change();
    client.after_turn();
    client.after_turn();
    const size_t proposed = leader.proposals.size();
    leader.commit();
    const ChangeStatus committed = client.status_of(change);
    const uint64_t same = client.note_change(); // a request that changes nothing waits for the same proposal
    client.after_turn();
    const ChangeStatus same_before = client.status_of(same);
    leader.conclude(ProposalOutcome::in_force);
    const uint64_t nothing = client.note_change();
    client.after_turn();
    assert_int_equal(proposed, 1);
    assert_true(committed == ChangeStatus::pending && same_before == ChangeStatus::pending);
    for (const uint64_t each : {change, same, nothing}) {
        assert_true(client.status_of(each) == ChangeStatus::in_force);
    }
    assert_true(leader.proposals.empty());
}

TEST(a_change_during_a_proposal_is_proposed_next) {
    Instance leader;
    leader.notify(true);
    leader.pause(5);
    leader.client.after_turn();
    const size_t under_way = leader.proposals.size();
    leader.commit();
    const bool second = leader.commit();
    assert_int_equal(under_way, 1);
    assert_true(second && leader.agreed.text().contains("\"since_us\":5"));
}

TEST(a_new_leader_first_adopts_the_agreed_state) {
    Instance first;
    Instance second(2, &first);
    first.pause(5);
    first.notify(true);
    first.commit();
    second.pause(9);
    second.notify(true, 2);
    const size_t proposed = second.proposals.size();
    // The first instance leads again, and has not heard that another one led in between.
    first.pause(0);
    second.pause(7);
    second.client.after_turn();
    second.commit(2);
    first.notify(true, 3);
    assert_int_equal(proposed, 0);
    assert_int_equal(first.requests.paused_since_us(), 7);
}

TEST(a_pending_change_is_lost_with_the_leadership) {
    Instance leader;
    WatchdogClient &client = leader.client;
    leader.notify(true);
    leader.commit();
    leader.pause(5);
    const uint64_t change = client.note_change();
    client.after_turn();
    leader.conclude(ProposalOutcome::unknown);
    const ChangeStatus before = client.status_of(change);
    leader.notify(false, 2);
    const ChangeStatus after = client.status_of(change);
    const int64_t undone = leader.requests.paused_since_us();
    leader.notify(true, 3);
    const uint64_t next = client.note_change(); // is not mixed up with the lost change
    client.after_turn();
    assert_true(before == ChangeStatus::pending && after == ChangeStatus::lost && undone == 0);
    assert_true(client.status_of(next) == ChangeStatus::in_force && client.status_of(change) != ChangeStatus::pending);
}

TEST(nothing_is_proposed_without_a_watchdog_process) {
    Instance leader;
    leader.lead(state_of_the_peers());
    leader.client.on_watchdog_gone();
    leader.pause(5);
    leader.client.after_turn();
    assert_true(!leader.client.leads() && leader.proposals.empty());
}

TEST(a_follower_reports_a_revision_once_it_is_in_force) {
    Instance leader;
    Instance other(2, &leader);
    leader.pause(5);
    leader.notify(true);
    leader.commit();
    (void)other.shared.begin_worker(0);
    other.reloading = true;
    other.notify(false);
    const uint64_t before = other.in_force.revision;
    other.reloading = false;
    other.client.after_turn();
    const AppliedRevisionBody then = other.in_force;
    other.shared.worker(0).held = other.shared.hold();
    bool turned = true;
    for (const auto began = monotonic_now(); other.in_force.complied == 0 && monotonic_now() - began < 10s;) {
        turned = other.loop.turn() && turned; // the client polls by itself, but another timer may fire first
    }
    assert_true(turned && before == 0);
    assert_true(then.revision == leader.agreed.revision() && then.complied == 0);
    assert_int_equal(other.in_force.complied, leader.agreed.revision());
}

TEST(each_event_is_proposed_once) {
    Instance leader;
    leader.shared.append_event(new_event(EventType::paused)); // before it led, so the event is not shared
    leader.notify(true);
    leader.shared.append_event(new_event(EventType::paused));
    leader.commit();
    leader.commit();
    leader.client.after_turn();
    const auto agreed = read_agreed(leader.agreed.text());
    assert_true(leader.proposals.empty() && agreed && agreed->events.size() == 1);
    assert_true(agreed->events[0].event.number == 2 && agreed->events[0].event.peer == 1);
}
