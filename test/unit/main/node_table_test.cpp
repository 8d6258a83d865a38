// How health checks, operators, operations, time and the other pgbalancers change the state of the nodes.
#include "failover/failover_policy.h"
#include "main/nodes/cluster_report.h"
#include "main/nodes/node_table.h"

#include <algorithm>
#include <cstring>

#include "failover/commit_holders.h"
#include "unit/test.h"

using namespace pgbalancer;
using namespace std::chrono_literals;

std::chrono::nanoseconds now;

Config two_nodes() {
    Config config;
    config.backends.resize(2);
    config.backends[0].id = NodeNumber{0};
    config.backends[0].hostname = "first";
    config.backends[1].id = NodeNumber{7};
    config.backends[1].hostname = "second";
    config.backends[1].weight = 3;
    return config;
}

struct Seen {
    CheckOutcome outcome = CheckOutcome::answered;
    bool in_recovery = false;
    uint32_t timeline = 1;
    uint64_t system_identifier = 5;
    bool receiving = false;
    const char *error = "";
    StandbyHistory history = {};
    uint64_t server = 0;
    const char *address = "";
    ReplicationMode replication = ReplicationMode::asynchronous;
    uint64_t lsn = 0;
    uint64_t promoted_lsn = 0;
    uint64_t next_xid = 0;
};
// A standby, compared with node 0 on timeline 2.
constexpr Seen judged(uint32_t timeline, HistoryVerdict verdict) {
    return {.in_recovery = true,
            .timeline = timeline,
            .receiving = true,
            .history = {.primary = 0, .timeline = 2, .verdict = verdict}};
}
constexpr Seen kPrimary{};
constexpr Seen kStandby{.in_recovery = true, .receiving = true};
constexpr Seen kGone{.outcome = CheckOutcome::failed, .error = "refused"};

// Returns a time after all earlier events, and before all later ones.
int64_t next_microsecond() {
    const int64_t next_us = monotonic_now_us() + 1;
    while (monotonic_now_us() <= next_us) {
    }
    return next_us;
}

struct Fixture {
    Config config;
    SharedState shared =
        std::move(*SharedState::create({.workers = 1,
                                        .max_pool = 1,
                                        .sessions_per_worker = 1,
                                        .nodes = std::max(2U, static_cast<uint32_t>(config.backends.size())),
                                        .spare_nodes = 1}));
    NodeTable table;

    explicit Fixture(const Config &with = two_nodes(), const SavedNodes &saved = {})
        : config(with), table((now = 1h, shared), config, saved, [] { return now; }) {}
    // A primary and its standby.
    Fixture &begin() {
        see(0, kPrimary);
        see(1, kStandby);
        return *this;
    }

    bool see(int node, const Seen &what) {
        NodeObservation seen;
        seen.outcome = what.outcome;
        seen.in_recovery = what.in_recovery;
        seen.timeline = what.timeline;
        seen.system_identifier = what.system_identifier;
        seen.receiving = what.receiving;
        seen.history = what.history;
        seen.server = what.server;
        seen.replication = what.replication;
        seen.lsn = what.lsn;
        seen.promoted_lsn = what.promoted_lsn;
        seen.next_xid = what.next_xid;
        seen.asked_monotonic_us = next_microsecond();
        seen.address.set(what.address);
        seen.last_check_us = wall_now_us() + 1000000; // later than whatever was promoted just now
        seen.last_error.set(what.error);
        shared.publish_observation(node, seen);
        return table.observe(node);
    }
    // Time passes, and what is due is done when it is due.
    void pass(std::chrono::nanoseconds time) {
        const auto end = now + time;
        for (auto next = table.next_check(); next && *next <= end; next = table.next_check()) {
            now = std::max(now, *next);
            table.check();
        }
        now = end;
    }
    NodeSnapshot snapshot(int node) {
        NodeSnapshot result;
        if (!shared.read_node(node, result)) {
            result.id = kNoNodeNumber;
        }
        return result;
    }
    NodeStatus status(int node) { return snapshot(node).status; }
    void lease(int node) {
        ConnectionInfo info;
        info.node = node;
        shared.new_connection(0, 0).publish(info);
        shared.connection(0, 0).publish(
            {.state = ConnectionState::active, .session = 0, .lease_time_us = 1, .uses = 1});
    }
};

TEST(nodes_are_published_at_once) {
    Fixture f;
    const NodeSnapshot second = f.snapshot(1);
    assert_int_equal(second.id, 7);
    assert_true(second.status == NodeStatus::connecting && second.role == NodeRole::unknown);
    assert_true(second.hostname.view() == "second");
    assert_true(second.weight == 3);
    assert_int_equal(f.shared.primary_node(), -1);
}

TEST(a_health_report_is_published) {
    Fixture f;
    f.see(0, kStandby);
    const uint64_t generation = f.shared.nodes_generation();
    const bool changed = f.see(1, kPrimary);
    const NodeSnapshot up = f.snapshot(1);
    const int primary = f.shared.primary_node();
    const uint64_t second_generation = f.shared.nodes_generation();
    const bool changed_again = f.see(1, kPrimary);
    const uint64_t third_generation = f.shared.nodes_generation();
    const bool lost = f.see(1, kGone);
    const NodeSnapshot down = f.snapshot(1);
    assert_true(changed);
    assert_true(up.status == NodeStatus::up && up.role == NodeRole::primary);
    assert_int_equal(primary, 1);
    assert_true(second_generation > generation);
    assert_false(changed_again);
    assert_int_equal(third_generation, second_generation);
    assert_true(lost);
    assert_true(down.status == NodeStatus::down && down.epoch > up.epoch);
    assert_true(down.last_error.view() == "refused");
    assert_int_equal(f.shared.primary_node(), -1);
}

TEST(no_primary_is_chosen_before_all_nodes_are_checked) {
    Fixture f;
    f.see(0, kPrimary);
    const int before = f.shared.primary_node();
    const NodeStatus status = f.status(0);
    f.see(1, {.timeline = 2});
    const int newer = f.shared.primary_node();
    assert_int_equal(before, -1);
    assert_true(status == NodeStatus::up);
    assert_int_equal(newer, 1);
    assert_true(f.status(0) == NodeStatus::quarantined);
}

TEST(the_wait_for_a_silent_or_starting_node_ends_after_health_check_timeout) {
    for (const CheckOutcome outcome : {CheckOutcome::none, CheckOutcome::starting}) {
        Fixture f;
        f.see(0, kPrimary);
        f.see(1, {.outcome = outcome});
        f.table.limit_first_check();
        f.pass(f.config.backends[1].health_check_timeout - 1ms);
        const int before = f.shared.primary_node();
        f.pass(1ms);
        assert_int_equal(before, -1);
        assert_int_equal(f.shared.primary_node(), 0);
    }
}

// Waits for the clock that checks go by, which counts microseconds.
void see_later(Fixture &f, int node, const Seen &what) {
    const int64_t before = wall_now_us();
    while (wall_now_us() == before) {
    }
    f.see(node, what);
}

TEST(a_second_primary_is_marked_as_diverged) {
    Fixture f;
    f.begin().see(1, {.timeline = 2});
    const bool in_doubt = f.table.has_second_primary();
    see_later(f, 0, kPrimary);
    const bool decided = !f.table.has_second_primary();
    f.see(0, kGone);
    const int without = f.shared.primary_node();
    Fixture restarted(two_nodes(), f.table.saved_nodes());
    restarted.see(1, {.timeline = 2});
    restarted.see(0, kPrimary);
    const int after_restart = restarted.shared.primary_node();
    restarted.see(0, kGone);
    const NodeAnswer forced = restarted.table.attach(1, true);
    assert_true(in_doubt && decided);
    assert_int_equal(without, -1);
    assert_int_equal(after_restart, 0);
    assert_true(forced.code == AnswerCode::done);
    assert_int_equal(restarted.shared.primary_node(), 1);
}

TEST(a_recovered_node_has_not_diverged) {
    Fixture f;
    f.begin().see(1, {.timeline = 2});
    see_later(f, 0, kPrimary);
    f.see(1, kStandby);
    f.see(0, kGone);
    f.see(1, {.timeline = 2});
    assert_int_equal(f.shared.primary_node(), 1);
}

TEST(a_second_primary_is_not_used) {
    Fixture f;
    f.begin().see(1, kPrimary);
    const int kept = f.shared.primary_node();
    const NodeSnapshot second = f.snapshot(1);
    f.see(0, kGone);
    const int without = f.shared.primary_node();
    f.see(1, {.timeline = 2});
    const int promoted = f.shared.primary_node();
    f.see(0, kPrimary);
    const NodeSnapshot returned = f.snapshot(0);
    assert_int_equal(kept, 0);
    assert_true(second.status == NodeStatus::quarantined);
    assert_non_null(strstr(second.last_error.bytes, "second primary"));
    assert_int_equal(without, -1);
    assert_int_equal(promoted, 1);
    assert_int_equal(f.shared.primary_node(), 1);
    assert_true(returned.status == NodeStatus::quarantined);
    assert_non_null(strstr(returned.last_error.bytes, "timeline 1"));
}

TEST(a_cluster_manager_may_name_the_primary) {
    Config config = two_nodes();
    config.backend_discovery = "patroni:http://db1";
    Fixture f(config);
    f.begin().table.follow(0);
    const int agreed = f.shared.primary_node();
    // Promoted while the former leader, cut off, takes itself for the primary.
    f.table.follow(1);
    const int meanwhile = f.shared.primary_node();
    const NodeSnapshot former = f.snapshot(0);
    f.see(1, {.timeline = 2});
    const int promoted = f.shared.primary_node();
    // Health is the first to know.
    f.see(0, {.in_recovery = true,
              .timeline = 2,
              .receiving = true,
              .history = {.primary = 1, .timeline = 2, .verdict = HistoryVerdict::follows}});
    f.see(1, kGone);
    f.see(0, {.timeline = 3});
    const NodeStatus early = f.status(0);
    const int unheard = f.shared.primary_node();
    f.table.follow(0);
    const int heard = f.shared.primary_node();
    // Nobody says anything for long.
    f.table.follow(-1);
    const int silent = f.shared.primary_node();
    assert_int_equal(agreed, 0);
    assert_int_equal(meanwhile, -1);
    assert_true(former.status == NodeStatus::quarantined);
    assert_non_null(strstr(former.last_error.bytes, "leader is node"));
    assert_int_equal(promoted, 1);
    assert_true(early == NodeStatus::up);
    assert_int_equal(unheard, -1);
    assert_int_equal(heard, 0);
    assert_int_equal(silent, 0);
}

// The last event about the primary.
Event primary_told(const SharedState &shared) {
    Event last;
    shared.for_each_event(
        [&last](const Event &event) { last = event.type == EventType::primary_changed ? event : last; });
    return last;
}

TEST(a_promotion_counts_before_health_has_seen_it) {
    Fixture f;
    f.begin().see(0, kGone);
    const Event told_before = primary_told(f.shared);
    f.table.promote(1, 0);
    const int promoted = f.shared.primary_node();
    const Event told = primary_told(f.shared);
    assert_true(told_before.type == EventType::primary_changed && told.type == EventType::primary_changed);
    assert_true(told_before.node == -1 && told_before.old_primary == 0 && !is_milestone(told_before));
    assert_true(told.node == 1 && told.old_primary == 0 && is_milestone(told));
    // A check that began before.
    NodeObservation old;
    old.outcome = CheckOutcome::answered;
    old.in_recovery = true;
    old.last_check_us = 1;
    f.shared.publish_observation(1, old);
    const bool changed = f.table.observe(1);
    assert_int_equal(promoted, 1);
    assert_false(changed);
    assert_int_equal(f.shared.primary_node(), 1);
    f.see(1, {.timeline = 2});
    f.see(0, kPrimary);
    assert_true(f.status(0) == NodeStatus::quarantined);
    assert_int_equal(f.shared.primary_node(), 1);
}

// The health process reported the standby while the node was not in use, and sends no new report.
TEST(a_former_primary_is_used_when_it_is_a_standby) {
    Fixture f;
    f.begin().table.promote(1, 0);
    const NodeStatus at_first = f.status(0);
    NodeObservation seen;
    seen.outcome = CheckOutcome::answered;
    seen.in_recovery = seen.receiving = true;
    seen.system_identifier = 5;
    seen.last_check_us = 1;
    f.shared.publish_observation(0, seen);
    f.pass(1s);
    const NodeStatus before = f.status(0);
    seen.last_check_us = wall_now_us() + 1000000;
    f.shared.publish_observation(0, seen);
    f.pass(1s);
    assert_true(at_first == NodeStatus::down && before == NodeStatus::down);
    assert_true(f.status(0) == NodeStatus::up);
}

TEST(a_standby_that_does_not_follow_is_not_used_for_long) {
    Fixture f;
    f.begin();
    f.see(0, {.timeline = 2});
    f.see(1, {.in_recovery = true, .timeline = 1});
    const NodeStatus at_first = f.status(1);
    f.pass(11s);
    const NodeStatus later = f.status(1);
    f.see(1, judged(1, HistoryVerdict::unknown));
    const NodeStatus receiving = f.status(1);
    f.see(1, judged(1, HistoryVerdict::follows));
    const NodeStatus following = f.status(1);
    assert_true(at_first == NodeStatus::up);
    assert_true(later == NodeStatus::quarantined && receiving == NodeStatus::quarantined);
    assert_true(following == NodeStatus::up);
    assert_false(f.table.next_check().has_value());
}

TEST(a_standby_gets_no_reads_until_it_is_seen_on_the_new_timeline) {
    Fixture f;
    const bool on_the_first = f.begin().snapshot(1).unconfirmed;
    f.see(0, {.timeline = 2});
    const NodeSnapshot at_first = f.snapshot(1);
    f.see(1, judged(2, HistoryVerdict::same_number));
    assert_false(on_the_first);
    assert_true(at_first.status == NodeStatus::up && at_first.unconfirmed);
    assert_false(f.snapshot(1).unconfirmed);
}

TEST(a_diverged_standby_is_remembered_until_it_follows) {
    Fixture f;
    f.begin().see(0, {.timeline = 2});
    f.see(1, judged(2, HistoryVerdict::diverged));
    const NodeSnapshot found = f.snapshot(1);
    Fixture restarted(two_nodes(), f.table.saved_nodes());
    restarted.see(0, {.timeline = 2});
    restarted.see(1, judged(2, HistoryVerdict::same_number));
    const NodeSnapshot saved = restarted.snapshot(1);
    restarted.see(1, judged(2, HistoryVerdict::follows));
    Fixture forced(two_nodes(), f.table.saved_nodes());
    forced.see(0, {.timeline = 2});
    forced.see(1, judged(2, HistoryVerdict::same_number));
    const NodeAnswer refused = forced.table.attach(1, false);
    const NodeAnswer attached = forced.table.attach(1, true);
    assert_true(found.status == NodeStatus::quarantined && found.fault == NodeFault::diverged);
    assert_true(saved.status == NodeStatus::quarantined && saved.fault == NodeFault::once_diverged);
    assert_true(restarted.status(1) == NodeStatus::up);
    assert_true(refused.code == AnswerCode::conflict && attached.code == AnswerCode::done);
    assert_true(f.table.attach(1, true).code == AnswerCode::conflict);
}

TEST(a_standby_that_receives_no_wal_is_quarantined) {
    constexpr Seen hungry{.in_recovery = true};
    Fixture f;
    f.see(0, kPrimary);
    f.see(1, hungry); // perhaps it lives on an archive
    f.pass(1min);
    const NodeStatus archive = f.status(1);
    f.see(1, kStandby);
    f.see(1, hungry);
    f.pass(9s);
    const NodeStatus soon = f.status(1);
    f.pass(1s);
    const NodeStatus later = f.status(1);
    f.see(1, kStandby);
    const NodeStatus again = f.status(1);
    assert_true(archive == NodeStatus::up && soon == NodeStatus::up);
    assert_true(later == NodeStatus::quarantined && again == NodeStatus::up);
}

// The control file speaks of the last restart point, which may lie before the last change of timelines.
TEST(no_standby_falls_behind_without_a_primary) {
    Fixture f;
    f.begin();
    f.see(0, {.timeline = 2});
    f.see(1, judged(1, HistoryVerdict::follows));
    f.see(0, kGone);
    f.see(1, {.in_recovery = true, .timeline = 1});
    f.pass(1min);
    const NodeStatus meanwhile = f.status(1);
    f.see(0, {.timeline = 2});
    f.pass(9s);
    const NodeStatus soon = f.status(1);
    f.pass(1s);
    assert_true(meanwhile == NodeStatus::up && soon == NodeStatus::up);
    assert_true(f.status(1) == NodeStatus::quarantined);
}

TEST(starting_up_has_a_limit) {
    Fixture f;
    f.begin().see(0, {.outcome = CheckOutcome::starting, .error = "the database system is starting up"});
    const NodeStatus at_first = f.status(0);
    f.pass(59s);
    const NodeStatus before = f.status(0);
    f.pass(1s);
    const NodeStatus after = f.status(0);
    assert_true(at_first == NodeStatus::starting && before == NodeStatus::starting);
    assert_true(after == NodeStatus::down);
    assert_false(f.table.next_check().has_value());
}

TEST(a_flapping_standby_gets_a_probation) {
    Fixture f;
    f.begin().see(1, kGone);
    f.see(1, kStandby);
    const NodeStatus first_return = f.status(1);
    f.see(1, kGone);
    f.see(1, kStandby);
    const NodeStatus second_return = f.status(1);
    f.pass(999ms);
    const NodeStatus not_yet = f.status(1);
    f.pass(1ms);
    const NodeStatus steady = f.status(1);
    f.pass(61s);
    f.see(1, kGone);
    f.see(1, kStandby);
    const NodeStatus long_after = f.status(1);
    assert_true(first_return == NodeStatus::up);
    assert_true(second_return == NodeStatus::quarantined && not_yet == NodeStatus::quarantined);
    assert_true(steady == NodeStatus::up && long_after == NodeStatus::up);
}

TEST(a_probation_ends_if_the_standby_is_needed) {
    Fixture f;
    f.begin();
    for (int i = 0; i < 5; i++) {
        f.see(1, kGone);
        f.see(1, kStandby);
    }
    const NodeStatus with_primary = f.status(1);
    f.see(0, kGone);
    assert_true(with_primary == NodeStatus::quarantined);
    assert_true(f.status(1) == NodeStatus::up);
}

TEST(a_recovery_is_no_loss) {
    Fixture f;
    f.begin().see(1, kGone);
    f.see(1, kStandby);
    f.see(1, kGone);
    f.see(1, kStandby);
    const NodeStatus before = f.status(1);
    f.table.recovered(1);
    const NodeStatus after = f.status(1);
    f.see(1, kGone);
    f.see(1, kStandby);
    assert_true(before == NodeStatus::quarantined && after == NodeStatus::up);
    assert_true(f.status(1) == NodeStatus::up);
}

// The old primary may answer as a standby even before its successor is promoted.
TEST(a_switchover_is_no_loss_of_the_old_primary) {
    for (const bool auto_failback : {true, false}) {
        Config config = two_nodes();
        config.auto_failback = auto_failback;
        Fixture f(config);
        f.begin();
        int in_service = 0;
        for (uint32_t timeline = 2; timeline <= 6; timeline++) {
            const int former = static_cast<int>(timeline % 2);
            Operation switchover;
            switchover.id = timeline - 1;
            switchover.kind = OperationKind::switchover;
            switchover.state = OperationState::running;
            switchover.old_primary = former;
            f.shared.publish_operation(switchover);
            f.see(former, kGone);
            f.see(former, {.in_recovery = true, .timeline = timeline - 1});
            f.table.promote(1 - former, former);
            f.see(1 - former, {.timeline = timeline});
            Seen follows{.in_recovery = true, .timeline = timeline, .receiving = true};
            follows.history = {.primary = 1 - former, .timeline = timeline, .verdict = HistoryVerdict::follows};
            f.see(former, follows);
            in_service += f.status(former) == NodeStatus::up ? 1 : 0;
        }
        assert_int_equal(in_service, 5);
    }
}

TEST(without_failback_a_lost_standby_stays_detached) {
    Config config = two_nodes();
    config.auto_failback = false;
    Fixture f(config);
    f.begin().see(1, kGone);
    f.see(1, kStandby);
    const NodeStatus returned = f.status(1);
    const NodeAnswer answer = f.table.attach(1, false);
    f.see(0, kGone);
    f.see(0, kPrimary);
    assert_true(returned == NodeStatus::detached);
    assert_true(answer.code == AnswerCode::done && f.status(1) == NodeStatus::up);
    assert_int_equal(f.shared.primary_node(), 0);
}

TEST(a_node_drains_before_it_is_detached) {
    Fixture f;
    f.begin().lease(1);
    const NodeAnswer answer = f.table.detach(1, 0s, false);
    const NodeStatus at_first = f.status(1);
    f.pass(10min);
    const NodeStatus leased = f.status(1);
    f.shared.connection(0, 0).clear();
    f.pass(1s);
    const NodeStatus free = f.status(1);
    f.see(1, kGone);
    f.see(1, kStandby);
    const NodeStatus still = f.status(1);
    assert_true(answer.code == AnswerCode::done);
    assert_true(at_first == NodeStatus::draining && leased == NodeStatus::draining);
    assert_true(free == NodeStatus::detached && still == NodeStatus::detached);
}

TEST(draining_may_have_a_limit) {
    Fixture f;
    f.begin().lease(1);
    (void)f.table.detach(1, 5s, false);
    f.pass(4s);
    const NodeStatus before = f.status(1);
    f.pass(1s);
    const NodeStatus after = f.status(1);
    (void)f.table.attach(1, false);
    (void)f.table.detach(1, 0s, true);
    assert_true(before == NodeStatus::draining && after == NodeStatus::detached);
    assert_true(f.status(1) == NodeStatus::detached);
}

TEST(an_old_error_is_no_reason_for_a_detachment) {
    Fixture f;
    f.begin();
    f.see(1, {.outcome = CheckOutcome::failed, .error = "Connection refused"});
    Seen well = kStandby;
    well.error = "Connection refused"; // which health remembers
    f.see(1, well);
    f.pass(1min);
    const bool up = f.status(1) == NodeStatus::up;
    (void)f.table.detach(1, 5s, false);
    const NodeSnapshot draining = f.snapshot(1);
    Event event;
    const bool told = f.shared.read_event(f.shared.last_event(), event);
    assert_true(up && told && draining.status == NodeStatus::draining);
    assert_string_equal(draining.last_error.bytes, "detached by request");
    assert_string_equal(event.text.bytes, "up -> draining: detached by request");
}

TEST(the_primary_is_detached_by_force_only) {
    Fixture f;
    f.begin();
    const NodeAnswer refused = f.table.detach(0, 0s, false);
    const int kept = f.shared.primary_node();
    const NodeAnswer forced = f.table.detach(0, 0s, true);
    const int without = f.shared.primary_node();
    const NodeAnswer back = f.table.attach(0, false);
    assert_true(refused.code == AnswerCode::conflict);
    assert_int_equal(kept, 0);
    assert_true(forced.code == AnswerCode::done && back.code == AnswerCode::done);
    assert_int_equal(without, -1);
    assert_int_equal(f.shared.primary_node(), 0);
}

TEST(only_a_node_of_this_cluster_is_attached) {
    Fixture f;
    f.begin();
    (void)f.table.detach(1, 0s, true);
    f.see(1, kGone);
    const NodeAnswer gone = f.table.attach(1, false);
    f.see(1, kPrimary);
    const NodeAnswer second = f.table.attach(1, false);
    const NodeAnswer by_force = f.table.attach(1, true);
    f.see(1, {.in_recovery = true, .system_identifier = 6});
    const NodeAnswer foreign = f.table.attach(1, false);
    const NodeStatus status = f.status(1);
    f.see(1, kGone);
    const NodeAnswer later = f.table.attach(1, true);
    f.see(1, kStandby);
    assert_true(gone.code == AnswerCode::conflict && strstr(gone.message.c_str(), "refused") != nullptr);
    assert_true(second.code == AnswerCode::conflict && by_force.code == AnswerCode::conflict);
    assert_true(foreign.code == AnswerCode::conflict && strstr(foreign.message.c_str(), "another cluster") != nullptr);
    assert_true(status == NodeStatus::detached);
    assert_true(later.code == AnswerCode::done && f.status(1) == NodeStatus::up);
}

// The primary's disk is lost for good, and a copy on an equal timeline is all there is.
TEST(a_forced_attach_chooses_the_primary) {
    Fixture f;
    f.begin().see(0, kGone);
    f.see(1, kPrimary);
    const int nobody = f.shared.primary_node();
    const NodeAnswer refused = f.table.attach(1, false);
    const NodeAnswer forced = f.table.attach(1, true);
    assert_int_equal(nobody, -1);
    assert_true(refused.code == AnswerCode::conflict && forced.code == AnswerCode::done);
    assert_int_equal(f.shared.primary_node(), 1);
}

TEST(a_weight_lasts_until_the_configured_weight_changes) {
    Fixture f;
    f.begin();
    const uint64_t epoch = f.snapshot(0).epoch;
    double former = 0;
    const NodeAnswer set = f.table.set_weight(0, 9, former);
    const NodeAnswer refused = f.table.set_weight(0, -1, former);
    const double in_force = f.snapshot(0).weight;
    const uint64_t same_epoch = f.snapshot(0).epoch; // positions are compared with it
    f.table.configure(f.config);
    const double reloaded = f.snapshot(0).weight;
    f.config.backends[0].weight = 2;
    f.table.configure(f.config);
    const double configured = f.snapshot(0).weight;
    assert_true(set.code == AnswerCode::done && refused.code == AnswerCode::invalid);
    assert_true(in_force == 9 && reloaded == 9 && configured == 2);
    assert_int_equal(epoch, same_epoch);
}

TEST(changes_are_added_to_the_history) {
    Fixture f;
    f.see(0, kStandby);
    Event status;
    Event role;
    const bool read = f.shared.read_event(1, status) && f.shared.read_event(2, role);
    assert_true(read);
    assert_int_equal(f.shared.last_event(), 2);
    assert_true(status.type == EventType::node_status && status.node == 0 && status.epoch == 1);
    assert_true(role.type == EventType::node_role && role.text.view() == "unknown -> standby");
}

TEST(a_reload_counts_at_once) {
    Fixture f;
    f.begin();
    Config next = f.config;
    next.backends[0].weight = 9;
    next.backends[1].always_primary = true;
    f.table.configure(next);
    const double weight = f.snapshot(0).weight;
    assert_true(weight == 9);
    assert_int_equal(f.shared.primary_node(), 1);
}

// As in config_after_reload(), no node changes its slot.
TEST(nodes_come_and_go) {
    Fixture f;
    f.begin();
    Config next = f.config;
    next.backends[1].removed = true;
    next.backends.push_back(next.backends[0]);
    next.backends[2].id = NodeNumber{9};
    f.table.configure(next);
    const NodeStatus removed = f.status(1);
    const NodeStatus added = f.status(2);
    const int count = f.shared.node_count();
    const int found = f.table.find_id(NodeNumber{9});
    const int lost = f.table.find_id(NodeNumber{7});
    const bool heard = f.see(1, kPrimary);
    f.see(2, kStandby);
    next.backends[1].removed = false;
    f.table.configure(next);
    const NodeStatus back = f.status(1);
    f.see(1, kStandby);
    assert_true(removed == NodeStatus::removed && added == NodeStatus::connecting && back == NodeStatus::connecting);
    assert_int_equal(count, 3);
    assert_int_equal(found, 2);
    assert_int_equal(lost, -1);
    assert_false(heard);
    assert_true(f.status(1) == NodeStatus::up && f.status(2) == NodeStatus::up);
    assert_int_equal(f.shared.primary_node(), 0);
}

TEST(a_slot_may_be_reused_by_another_node) {
    Fixture f;
    f.begin();
    bump(f.shared.node_counters(0, 1).selects, 5);
    Config next = f.config;
    next.backends[1].removed = true;
    f.table.configure(next);
    next.backends[1].removed = false;
    next.backends[1].id = NodeNumber{9};
    next.backends[1].hostname = "192.0.2.9";
    f.table.configure(next);
    const NodeStatus given = f.status(1);
    const NodeSnapshot published = f.snapshot(1);
    NodeObservation seen;
    const bool known = f.shared.read_observation(1, seen) && seen.outcome != CheckOutcome::none;
    int of_former = 0;
    f.shared.for_each_event(
        [&](const Event &event) { of_former += event.node == 1 && event.text.view().ends_with("-> removed") ? 1 : 0; });
    assert_true(given == NodeStatus::connecting && published.id == NodeNumber{9} &&
                published.hostname.view() == "192.0.2.9");
    assert_int_equal(f.shared.node_counters(0, 1).selects.load(), 0);
    assert_int_equal(of_former, 0);
    assert_false(known);
    f.see(1, kStandby);
    assert_true(f.status(1) == NodeStatus::up);
}

TEST(the_primary_may_get_another_address) {
    Fixture f;
    f.begin();
    Config next = f.config;
    next.backends[0].removed = true;
    next.backends.push_back(f.config.backends[0]);
    next.backends[2].hostname = "192.0.2.1";
    f.table.configure(next);
    const int meanwhile = f.shared.primary_node();
    f.see(2, kPrimary);
    assert_int_equal(meanwhile, -1);
    assert_int_equal(f.shared.primary_node(), 2);
    assert_true(f.status(2) == NodeStatus::up);
}

constexpr Seen kSynchronousPrimary{.replication = ReplicationMode::synchronous};
constexpr Seen kSynchronousStandby{.in_recovery = true, .replication = ReplicationMode::synchronous};

TEST(the_synchronous_standbys_are_unknown_at_the_start_unless_replication_is_asynchronous) {
    const struct {
        const char *what;
        Seen first;
        Seen second;
        bool unknown;
    } cases[] = {
        {"an asynchronous primary", kPrimary, kSynchronousStandby, false},
        {"a synchronous primary", kSynchronousPrimary, kStandby, true},
        {"a primary that does not tell", {.replication = ReplicationMode::unknown}, kStandby, true},
        {"no primary, and an asynchronous standby", kGone, kStandby, false},
        {"no primary, and a synchronous standby", kGone, kSynchronousStandby, true},
    };
    for (const auto &c : cases) {
        Fixture f;
        f.see(1, c.second);
        f.see(0, c.first);
        if (commit_holders(f.shared).is_unknown != c.unknown) {
            fail_msg("%s", c.what);
        }
    }
}

TEST(unknown_synchronous_standbys_are_saved_and_agreed_until_the_primary_is_sampled) {
    Fixture f;
    f.begin().see(0, kSynchronousPrimary);
    const SavedNodes unsampled = f.table.saved_nodes();
    f.shared.synchronous().sampled.write({.sampled = f.shared.synchronous().stamp()}); // as the health process does
    f.see(0, kGone);
    f.see(0, kSynchronousPrimary);
    const SavedNodes sampled = f.table.saved_nodes();

    Fixture restarted(two_nodes(), unsampled);
    restarted.see(0, kGone);
    restarted.see(1, kStandby);
    Fixture peer;
    (void)peer.table.adopt(unsampled);
    assert_true(unsampled.synchronous_unknown && !sampled.synchronous_unknown);
    assert_true(commit_holders(restarted.shared).is_unknown && commit_holders(peer.shared).is_unknown);
}

TEST(the_saved_state_applies_after_a_restart) {
    Fixture before;
    before.begin();
    double former = 0;
    (void)before.table.detach(1, 0s, true);
    (void)before.table.set_weight(0, 4, former);
    before.see(0, {.timeline = 3});
    before.shared.synchronous().sampled.write(
        {.nodes = 0b10, .num_sync = 2, .sampled = before.shared.synchronous().stamp()});
    const SavedNodes saved = before.table.saved_nodes();

    Fixture after(two_nodes(), saved);
    const bool waited_for = commit_holders(after.shared).nodes[1] && !commit_holders(after.shared).nodes[0];
    const uint32_t num_sync = commit_holders(after.shared).num_sync;
    const NodeStatus at_once = after.status(1);
    const double weight = after.snapshot(0).weight;
    after.see(0, {.timeline = 2});
    after.see(1, kStandby);
    const int older = after.shared.primary_node();
    after.see(0, {.timeline = 3});
    const int same = after.shared.primary_node();
    const uint64_t epoch = after.table.cluster().epoch;

    Config moved = two_nodes();
    moved.backends[1].port++;
    Fixture elsewhere(moved, saved);
    const bool another_waited_for = commit_holders(elsewhere.shared).nodes[1];
    assert_true(at_once == NodeStatus::detached && weight == 4);
    assert_true(waited_for && num_sync == 2 && !another_waited_for);
    assert_int_equal(older, -1);
    assert_int_equal(same, 0);
    assert_true(epoch > saved.epoch);
    assert_true(elsewhere.status(1) == NodeStatus::connecting);
}

TEST(a_node_of_unknown_role_says_why) {
    Fixture f;
    constexpr Seen kRefused{.outcome = CheckOutcome::alive, .error = "password authentication failed"};
    f.see(0, kRefused);
    f.see(1, kRefused);
    const std::string nodes = report_nodes(f.shared);
    const std::string description = f.table.description();
    f.see(0, kPrimary);
    f.see(1, kStandby);
    const std::string used = report_nodes(f.shared) + f.table.description();
    assert_non_null(strstr(nodes.c_str(), "Z  password authentication failed\n7 "));
    assert_non_null(strstr(description.c_str(), "up, role unknown: password authentication failed\n"));
    assert_null(strstr(used.c_str(), "failed"));
}

TEST(a_lag_behind_an_earlier_primary_is_not_reported) {
    Fixture f;
    f.see(0, kPrimary);
    f.see(1, kStandby);
    NodeSnapshot primary;
    const bool known = f.shared.read_node(0, primary);
    f.shared.publish_position(0, {.epoch = primary.epoch, .lsn = 9000});
    f.shared.publish_position(1, {.epoch = primary.epoch - 1, .lsn = 5, .lag_bytes = 471100});
    const std::string earlier = report_nodes(f.shared);
    f.shared.publish_position(1, {.epoch = primary.epoch, .lsn = 5, .lag_bytes = 471100});
    const std::string current = report_nodes(f.shared);
    assert_true(known);
    assert_null(strstr(earlier.c_str(), " 471100 "));
    assert_non_null(strstr(current.c_str(), " 471100 "));
}

Config three_nodes() {
    Config config;
    config.backends.resize(3);
    for (int i = 0; i < 3; i++) {
        BackendConfig &backend = config.backends[static_cast<size_t>(i)];
        backend.id = NodeNumber{i};
        backend.hostname = "db" + std::to_string(i);
        backend.weight = 1;
    }
    return config;
}

// Three nodes of a pgbalancer that has peers. The first node runs as the primary.
struct PeerFixture : Fixture {
    explicit PeerFixture(PeerRole say, const SavedNodes &saved = {}) : Fixture(three_nodes(), saved) {
        table.set_peer_role(say);
        begin();
        see(2, kStandby);
    }
};

// What a leader that sees the first as the primary has to say.
SavedNodes leaders_view() {
    PeerFixture leader(PeerRole::leads);
    leader.table.agree(leader.table.cluster().nominee());
    return leader.table.saved_nodes();
}

TEST(a_leader_waits_until_its_choice_is_agreed) {
    PeerFixture f(PeerRole::leads);
    const int before = f.table.primary();
    const int nominee = f.table.cluster().nominee();
    f.table.agree(nominee);
    assert_int_equal(before, -1);
    assert_int_equal(nominee, 0);
    assert_int_equal(f.table.primary(), 0);
}

TEST(a_follower_chooses_no_primary) {
    PeerFixture f(PeerRole::follows);
    const int before = f.table.primary();
    f.table.adopt(leaders_view());
    const int agreed = f.table.primary();
    f.see(0, kGone);
    f.see(1, {.timeline = 2}); // somebody has promoted it: the leader will say whether it counts
    const int lost = f.table.primary();
    assert_int_equal(before, -1);
    assert_int_equal(agreed, 0);
    assert_int_equal(lost, -1);
    assert_int_equal(f.table.agreed_primary(), 0);
}

TEST(another_primary_takes_writes_at_once) {
    PeerFixture f(PeerRole::follows);
    SavedNodes agreed = leaders_view();
    f.table.adopt(agreed);
    agreed.primary = NodeNumber{2};
    agreed.epoch = 1000;
    f.table.adopt(agreed);
    const NodeSnapshot successor = f.snapshot(2);
    const NodeSnapshot former = f.snapshot(0);
    assert_int_equal(f.shared.primary_node(), 2);
    assert_true(successor.status == NodeStatus::up && successor.role == NodeRole::primary);
    assert_true(successor.epoch > 1000);
    assert_true(former.status == NodeStatus::down);
}

TEST(an_operations_choice_stands_until_it_is_agreed) {
    PeerFixture f(PeerRole::leads);
    f.table.agree(0);
    f.table.note_promotion({PromotionEvent::promoted, {.node = NodeNumber{1}}});
    f.see(2, kStandby);
    const int nominee = f.table.cluster().nominee();
    const int still = f.table.primary();
    f.table.agree(1);
    assert_int_equal(nominee, 1);
    assert_int_equal(still, 0);
    assert_int_equal(f.table.primary(), 1);
    assert_int_equal(f.table.cluster().nominee(), 1);
}

TEST(a_follower_adopts_detaches_and_weights) {
    PeerFixture leader(PeerRole::leads);
    leader.table.agree(0);
    double former = 0;
    leader.table.detach(1, 30s, false);
    leader.table.set_weight(2, 0.5, former);
    PeerFixture f(PeerRole::follows);
    const size_t changes = f.table.adopt(leader.table.saved_nodes()).changes.size();
    const size_t again = f.table.adopt(leader.table.saved_nodes()).changes.size();
    const bool draining = f.snapshot(1).status == NodeStatus::draining;
    const double weight = f.snapshot(2).weight;
    leader.table.attach(1, false);
    f.table.adopt(leader.table.saved_nodes());
    assert_int_equal(changes, 2);
    assert_int_equal(again, 0);
    assert_true(draining);
    assert_true(weight == 0.5);
    assert_true(f.snapshot(1).status == NodeStatus::up);
}

// Workers end the transactions on the primary when `moves` grows.
TEST(only_another_server_counts_as_a_move) {
    const struct {
        const char *what;
        Seen then;
        uint32_t moves;
    } cases[] = {
        {"a restart", {.server = 2, .address = "a"}, 0},
        {"the same server at another address", {.server = 1, .address = "b"}, 0},
        {"another address, and no id", {.address = "b"}, 0},
        {"another server at another address", {.server = 2, .address = "b"}, 1},
        {"a promoted server behind a proxy", {.timeline = 2, .server = 2, .address = "a"}, 1},
        {"another cluster behind a proxy", {.system_identifier = 6, .server = 2, .address = "a"}, 1},
    };
    for (const auto &c : cases) {
        Fixture f;
        f.see(0, {.server = 1, .address = "a"});
        f.see(1, kStandby);
        f.see(0, c.then);
        if (f.snapshot(0).moves != c.moves || f.table.primary() != (c.then.system_identifier == 6 ? -1 : 0)) {
            fail_msg("%s", c.what);
        }
    }
}

TEST(divergence_survives_a_restart_but_not_a_move) {
    Fixture f;
    f.see(0, {.server = 1, .address = "a"});
    f.see(1, {.timeline = 1, .server = 2, .address = "b"});
    f.see(0, {.server = 1, .address = "a"});
    f.see(1, {.in_recovery = true, .receiving = true, .server = 3, .address = "c"}); // a pod gets a new address
    const NodeFault restarted = f.snapshot(1).fault;
    f.see(1, {.in_recovery = true, .timeline = 0, .receiving = true, .server = 4, .address = "d"});
    assert_true(restarted == NodeFault::once_diverged);
    assert_true(f.status(1) == NodeStatus::up);
}

TEST(a_failover_on_shared_storage_is_accepted_only_from_another_manager) {
    for (const bool is_managed : {false, true}) {
        Config config = two_nodes();
        config.backends[0].allow_to_failover = config.backends[1].allow_to_failover = !is_managed;
        Fixture f(config);
        f.begin().see(0, kStandby);
        f.see(1, kPrimary);
        assert_int_equal(f.table.primary(), is_managed ? 1 : -1);
    }
}

// The leader's name for node 0 leads to the new primary. This machine's still leads to the former one.
TEST(an_agreed_primary_that_is_the_former_primary_here_is_not_used) {
    PeerFixture f(PeerRole::follows, leaders_view());
    f.see(1, {.timeline = 2, .server = 2, .address = "b"});
    f.table.agree(1);
    f.see(1, {.timeline = 2, .server = 2, .address = "b"});
    f.see(0, {.timeline = 1, .server = 1, .address = "a"});
    const int before = f.table.primary();
    f.table.agree(0);
    const int at_once = f.table.primary();
    f.see(1, {.timeline = 2, .server = 2, .address = "b"});
    f.see(0, {.timeline = 1, .server = 1, .address = "a"});
    const int after_checks = f.table.primary();
    f.see(0, {.timeline = 2, .server = 2, .address = "b"});
    assert_int_equal(before, 1);
    assert_int_equal(at_once, -1);
    assert_int_equal(after_checks, -1);
    assert_int_equal(f.table.primary(), 0);
}

TEST(unknown_agreed_nodes_are_ignored) {
    SavedNodes agreed = leaders_view();
    agreed.nodes[0].id = NodeNumber{9}; // numbers of discovered nodes may differ
    agreed.nodes[1].port = 1;
    agreed.primary = NodeNumber{9};
    PeerFixture f(PeerRole::follows);
    const NodeTable::Adoption adoption = f.table.adopt(agreed);
    assert_int_equal(adoption.unknown_nodes.size(), 1);
    assert_int_equal(f.table.primary(), 0);
    assert_true(f.snapshot(1).status == NodeStatus::up);
}

TEST(the_agreed_primary_survives_a_restart) {
    PeerFixture f(PeerRole::follows, leaders_view());
    assert_int_equal(f.table.primary(), 0);
}

// ---- The accepted history ----

constexpr Seen primary_at(uint64_t lsn) { return {.lsn = lsn}; }
constexpr Seen standby_at(uint64_t lsn) { return {.in_recovery = true, .receiving = true, .lsn = lsn}; }

// Three nodes at position 100.
struct WritingFixture : Fixture {
    explicit WritingFixture(const SavedNodes &saved = {}) : Fixture(three_nodes(), saved) {
        see(0, primary_at(100));
        see(1, standby_at(100));
        see(2, standby_at(100));
    }
    void sample(uint64_t lsn) {
        shared.note_primary_position(
            {.node = 0, .timeline = 1, .lsn = lsn, .answered_monotonic_us = monotonic_now_us() + 1});
    }
};

TEST(a_position_is_saved_every_few_seconds_and_when_the_primary_is_lost) {
    WritingFixture f;
    f.sample(200);
    f.pass(2s);
    const int primary = f.table.primary(); // its last check is older than the sample
    const uint64_t early = f.table.saved_nodes().history.lsn;
    f.pass(4s);
    const uint64_t later = f.table.saved_nodes().history.lsn;
    f.sample(300);
    f.see(0, kGone);
    assert_int_equal(primary, 0);
    assert_true(early == 100 && later == 200);
    assert_int_equal(f.table.saved_nodes().history.lsn, 300);
}

TEST(a_primary_that_was_set_back_stays_unused_when_it_passes_the_position) {
    WritingFixture f;
    f.see(0, primary_at(90));
    const NodeStatus at_once = f.status(0);
    f.see(0, primary_at(110));
    const int later = f.table.primary();
    const AnswerCode forced = f.table.attach(0, true).code;
    assert_true(at_once == NodeStatus::quarantined && later == -1);
    assert_true(forced == AnswerCode::done && f.table.primary() == 0);
}

TEST(a_promotion_by_hand_need_not_have_a_partly_flushed_record) {
    const struct {
        uint64_t flushed, fork;
        int primary;
    } cases[] = {{8192, 100, 1}, {8192, 92, -1}, {8200, 100, -1}, {4 << 20, 100, -1}};
    for (const auto &c : cases) {
        WritingFixture f;
        f.sample(c.flushed);
        f.see(0, kGone);
        f.see(1, {.timeline = 2, .lsn = c.fork + 50, .promoted_lsn = c.fork});
        f.see(2, standby_at(100));
        assert_int_equal(f.table.primary(), c.primary);
    }
}

TEST(a_promotion_by_hand_waits_for_a_new_check_of_the_other_standby) {
    for (const uint64_t replayed : {100, 120}) {
        WritingFixture f;
        f.see(0, kGone);
        f.see(1, {.timeline = 2, .lsn = 150, .promoted_lsn = 100});
        const bool waits = f.table.primary() < 0 && f.table.cluster().needs_check(2);
        f.see(2, standby_at(replayed));
        assert_true(waits);
        assert_int_equal(f.table.primary(), replayed == 100 ? 1 : -1);
    }
}

TEST(no_failover_starts_beside_a_newly_promoted_server_that_lacks_wal) {
    for (const bool was_second_primary : {false, true}) {
        WritingFixture f;
        const Seen promoted{.timeline = 2, .lsn = 95, .promoted_lsn = 90};
        const auto fails_over = [&] {
            const std::vector nodes{f.snapshot(0), f.snapshot(1), f.snapshot(2)};
            return view_primary(nodes, f.config.backends, {.former = 0}).condition == PrimaryCondition::down;
        };
        if (was_second_primary) {
            f.see(1, promoted);
            f.see(0, primary_at(100));
        }
        f.see(0, kGone);
        f.see(1, promoted);
        const bool at_once = fails_over();
        f.pass(2s);
        assert_true(at_once == was_second_primary && fails_over() == was_second_primary);
        assert_true(f.status(1) == NodeStatus::quarantined);
    }
}

TEST(a_primary_must_return_with_the_transactions_that_a_standby_has_shown) {
    for (const uint64_t next_xid : {49, 50}) {
        WritingFixture f;
        f.see(0, {.lsn = 200, .next_xid = 60}); // a crash may lose the last ten
        f.see(1, {.in_recovery = true, .receiving = true, .lsn = 200, .next_xid = 50});
        f.see(0, kGone);
        Fixture restarted(three_nodes(), f.table.saved_nodes());
        restarted.see(1, kGone);
        restarted.see(2, kGone);
        restarted.see(0, {.lsn = 900, .next_xid = next_xid});
        assert_int_equal(restarted.table.primary(), next_xid == 50 ? 0 : -1);
    }
}

TEST(a_standby_that_was_checked_after_the_primary_causes_only_another_check) {
    Fixture f(three_nodes());
    f.see(0, primary_at(100));
    f.see(1, standby_at(120));
    f.see(2, standby_at(100));
    const bool waits = f.table.primary() < 0 && f.table.cluster().needs_check(0) && f.status(0) == NodeStatus::up;
    f.see(0, primary_at(130));
    assert_true(waits);
    assert_int_equal(f.table.primary(), 0);
}

TEST(a_standby_that_is_promoted_by_hand_beside_the_successor_is_not_used) {
    WritingFixture f;
    f.see(0, primary_at(105));
    f.shared.set_hold(kHoldFailover, true);
    f.see(0, kGone);
    f.table.choose_successor(1);
    f.see(2, {.timeline = 2, .lsn = 500, .promoted_lsn = 105});
    f.pass(1s);
    assert_int_equal(f.table.primary(), -1);
}

TEST(an_expected_promotion_ends_when_another_node_takes_writes) {
    WritingFixture f;
    f.see(0, primary_at(105));
    f.see(0, kGone);
    f.table.choose_successor(1);
    Fixture restarted(three_nodes(), f.table.saved_nodes());
    restarted.see(0, kGone);
    restarted.see(2, kGone);
    restarted.see(1, {.timeline = 2, .lsn = 95, .promoted_lsn = 90}); // set back meanwhile
    const int lacking = restarted.table.primary();
    restarted.see(1, {.timeline = 2, .lsn = 102, .promoted_lsn = 100});
    (void)f.table.take_urgency();
    f.see(0, primary_at(110));
    const bool is_held = f.table.promotion().is_promised() && (f.shared.hold() & kHoldFailover) != 0;
    f.table.note_promotion({PromotionEvent::given_up}); // an operation has found no request on the standby
    f.shared.set_hold(kHoldFailover, false);
    const Urgency urgency = f.table.take_urgency();
    f.see(0, kGone);
    f.see(1, {.timeline = 2, .lsn = 500, .promoted_lsn = 100});
    f.pass(1s);
    assert_int_equal(lacking, -1);
    assert_int_equal(restarted.table.primary(), 1);
    assert_true(is_held && urgency == Urgency::now);
    assert_true(f.table.primary() < 0 && f.status(1) == NodeStatus::quarantined);
}

TEST(a_standby_has_missed_wal_until_it_has_caught_up) {
    WritingFixture f;
    f.see(1, kGone);
    f.see(0, primary_at(200));
    f.pass(1s);
    f.see(1, standby_at(150));
    const bool behind = f.snapshot(1).missed_wal && f.table.saved_nodes().nodes[1].missed_wal;
    f.see(0, primary_at(300));
    f.see(1, standby_at(200));
    assert_true(behind);
    assert_false(f.snapshot(1).missed_wal || f.snapshot(2).missed_wal);
}
