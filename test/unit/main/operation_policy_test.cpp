// When an operation starts without a request or by a schedule, and what happens to it when the leader changes.
#include "main/operations/operation_policy.h"

#include <vector>

#include "unit/test.h"

using namespace pgbalancer;
using namespace std::chrono_literals;

constexpr RecoveryCandidate kOldPrimary{
    .status = NodeStatus::quarantined, .role = NodeRole::primary, .may_be_changed = true};

TEST(only_a_proven_case_is_recovered) {
    const struct {
        const char *what;
        void (*change)(RecoveryCandidate &);
        bool recovered;
    } cases[] = {
        {"an old primary", [](RecoveryCandidate &) {}, true},
        {"detached", [](RecoveryCandidate &n) { n.status = NodeStatus::detached; }, false},
        {"stopped", [](RecoveryCandidate &n) { n.status = NodeStatus::down; }, false},
        {"in use", [](RecoveryCandidate &n) { n.status = NodeStatus::up; }, false},
        {"silent", [](RecoveryCandidate &n) { n.role = NodeRole::unknown; }, false},
        {"DISALLOW_TO_FAILOVER", [](RecoveryCandidate &n) { n.may_be_changed = false; }, false},
        {"a standby that receives nothing", [](RecoveryCandidate &n) { n.role = NodeRole::standby; }, false},
        {"a diverged standby",
         [](RecoveryCandidate &n) {
             n.role = NodeRole::standby;
             n.has_diverged = true;
         },
         true},
    };
    for (const auto &c : cases) {
        RecoveryCandidate node = kOldPrimary;
        c.change(node);
        if (reason_to_recover(node).empty() == c.recovered) {
            fail_msg("%s", c.what);
        }
    }
}

// Seconds from `now` to the next attempt, which is made.
long next_attempt(AutoRecoveryWatch &watch, std::chrono::nanoseconds &now) {
    const auto began = now;
    now = watch.check({&kOldPrimary, 1}, now).check_at.value_or(now);
    const bool early = watch.check({&kOldPrimary, 1}, now - 1ms).node == 0;
    return !early && watch.check({&kOldPrimary, 1}, now).node == 0 ? (now - began) / 1s : -1;
}

TEST(pauses_grow_until_the_node_is_in_use) {
    AutoRecoveryWatch watch;
    std::chrono::nanoseconds now = 100s;
    for (const long pause : {2, 10, 20, 40, 80, 160, 320, 640, 1280, 2560, 3600, 3600, 3600}) {
        assert_int_equal(next_attempt(watch, now), pause);
        now += 1h; // the attempt itself
        const RecoveryCandidate stopped;
        assert_false(watch.check({&stopped, 1}, now).check_at.has_value());
    }
    const RecoveryCandidate used{.status = NodeStatus::up};
    (void)watch.check({&used, 1}, now);
    assert_int_equal(next_attempt(watch, now), 2);
}

TEST(an_obstacle_is_reported_once_and_prevents_the_recovery) {
    AutoRecoveryWatch watch;
    RecoveryCandidate node = kOldPrimary;
    node.obstacle = "the server has WAL of its own";
    const AutoRecoveryDecision early = watch.check({&node, 1}, 0s);
    const AutoRecoveryDecision due = watch.check({&node, 1}, 2s);
    const AutoRecoveryDecision later = watch.check({&node, 1}, 1h);
    assert_true(early.spared.empty() && due.spared == std::vector{0} && later.spared.empty());
    assert_true(early.node < 0 && due.node < 0 && later.node < 0);
    assert_int_equal(watch.check({&kOldPrimary, 1}, 1h).node, 0);
}

TEST(a_refusal_holds_until_other_commits_may_be_overwritten) {
    AutoRecoveryWatch watch;
    RecoveryCandidate node = kOldPrimary;
    node.given_up_us = 1;
    (void)watch.check({&node, 1}, 0s);
    assert_int_equal(watch.check({&node, 1}, 2s).node, 0);
    watch.refuse(0, 1);
    assert_false(watch.check({&node, 1}, 3s).check_at.has_value());
    assert_int_equal(watch.check({&node, 1}, 2h).node, -1);
    node.given_up_us = 7;
    (void)watch.check({&node, 1}, 3h);
    assert_int_equal(watch.check({&node, 1}, 4h).node, 0);
}

TEST(a_failing_node_does_not_hold_up_another) {
    AutoRecoveryWatch watch;
    const std::vector<RecoveryCandidate> nodes{kOldPrimary, kOldPrimary};
    assert_int_equal(watch.check(nodes, 0s).node, -1);
    assert_int_equal(watch.check(nodes, 2s).node, 0);
    assert_int_equal(watch.check(nodes, 3s).node, 1);
}

constexpr StandbyView kReceives{.standby = true, .receiving = true};
constexpr StandbyView kIdle{.standby = true};
constexpr StandbyView kDisconnected{.standby = true, .is_disconnected = true};
constexpr StandbyView kLeftBehind{.standby = true, .receiving = true, .timeline = 2, .is_left_behind = true};
constexpr StandbyView kNone{}; // down, or a primary

struct Moment {
    std::chrono::seconds at;
    std::vector<StandbyView> nodes;
    uint32_t primary; // the number of promotions so far
    int told;
    std::chrono::seconds check_at; // 0 = not needed
};

struct Case {
    const char *what;
    std::vector<Moment> moments;
};

TEST(an_idle_standby_is_repointed) {
    const Case cases[] = {
        {"all is well", {{1s, {kNone, kReceives}, 1, -1, 0s}, {100s, {kNone, kReceives}, 1, -1, 0s}}},
        {"it finds its way by itself", {{1s, {kNone, kIdle}, 1, -1, 8s}, {5s, {kNone, kReceives}, 1, -1, 0s}}},
        {"it does not, and is told, and again after a while",
         {{1s, {kNone, kIdle}, 1, -1, 8s},
          {8s, {kNone, kIdle}, 1, 1, 0s},
          {99s, {kNone, kIdle}, 1, -1, 308s},
          {308s, {kNone, kIdle}, 1, 1, 0s},
          {309s, {kNone, kIdle}, 1, -1, 608s}}},
        {"and again when the primary has changed",
         {{1s, {kNone, kIdle}, 1, -1, 8s}, {8s, {kNone, kIdle}, 1, 1, 0s}, {99s, {kNone, kIdle}, 2, 1, 0s}}},
        {"when it was left behind, although it receives",
         {{1s, {kLeftBehind}, 1, -1, 8s}, {8s, {kLeftBehind}, 1, 0, 0s}, {9s, {kLeftBehind}, 1, -1, 308s}}},
        {"not without a promotion", {{1s, {kIdle}, 0, -1, 0s}, {99s, {kIdle}, 0, -1, 0s}}},
        {"unless a failover has disconnected it",
         {{1s, {kReceives}, 0, -1, 0s}, {2s, {kDisconnected}, 0, -1, 9s}, {9s, {kDisconnected}, 0, 0, 0s}}},
        {"not when it receives again",
         {{1s, {{.standby = true, .receiving = true, .is_disconnected = true}}, 0, -1, 0s}}},
        {"not when it is first seen on the primary's timeline", {{1s, {{.standby = true, .timeline = 2}}, 1, -1, 0s}}},
        {"but when it has the new timeline only from an archive",
         {{1s, {kReceives}, 0, -1, 0s}, {2s, {{.standby = true, .timeline = 2}}, 1, -1, 9s}}},
        {"when it had received and lost it, only after another promotion",
         {{1s, {kIdle}, 1, -1, 8s},
          {8s, {kIdle}, 1, 0, 0s},
          {9s, {kReceives}, 1, -1, 0s},
          {10s, {kIdle}, 1, -1, 0s},
          {20s, {kIdle}, 2, -1, 27s},
          {27s, {kIdle}, 2, 0, 0s}}},
        {"not when it was only away",
         {{1s, {kIdle}, 1, -1, 8s}, {8s, {kIdle}, 1, 0, 0s}, {9s, {kNone}, 1, -1, 0s}, {20s, {kIdle}, 1, -1, 308s}}},
        {"one after the other",
         {{1s, {kIdle, kIdle}, 1, -1, 8s}, {9s, {kIdle, kIdle}, 1, 0, 0s}, {10s, {kIdle, kIdle}, 1, 1, 309s}}},
        {"its time counts anew after it was away",
         {{1s, {kIdle}, 1, -1, 8s}, {7s, {kNone}, 1, -1, 0s}, {8s, {kIdle}, 1, -1, 15s}}},
    };
    for (const Case &c : cases) {
        RejoinWatch watch;
        for (const Moment &m : c.moments) {
            const RejoinDecision decision = watch.check(m.nodes, m.primary, m.primary + 1, m.at);
            const auto check_at = decision.check_at.value_or(0s);
            if (decision.node != m.told || check_at != m.check_at) {
                fail_msg("%s, at %lld s: node %d, look again at %lld s", c.what, static_cast<long long>(m.at.count()),
                         decision.node, static_cast<long long>(check_at / 1s));
            }
        }
    }
}

constexpr int64_t kSecond = 1000000;
constexpr int64_t kAt = 1000 * kSecond;

TEST(schedules_wait_start_or_are_dropped) {
    using enum ScheduleStep;
    using enum OperationKind;
    struct {
        const char *what;
        OperationKind kind;
        ScheduleSituation now;
        ScheduleStep step;
    } const cases[] = {
        {"not yet", switchover, {.now_us = kAt - 1, .primary = 1}, wait},
        {"not yet, nor is another the primary for good", switchover, {.now_us = kAt - 1, .primary = 2}, wait},
        {"in time", switchover, {.now_us = kAt, .primary = 1}, begin},
        {"another is the primary", switchover, {.now_us = kAt, .primary = 2}, drop},
        {"there is no primary", switchover, {.now_us = kAt, .primary = -1}, drop},
        {"who is the primary is not known yet", switchover, {.now_us = kAt, .settled = false}, wait},
        {"another operation, perhaps one that moves the primary", switchover, {.now_us = kAt, .busy = true}, wait},
        {"that one has ended", switchover, {.now_us = kAt + 60 * kSecond, .primary = 1}, begin},
        {"that one has not", switchover, {.now_us = kAt + 301 * kSecond, .busy = true, .primary = 1}, drop},
        {"the machine has slept", switchover, {.now_us = kAt + 3600 * kSecond, .primary = 1}, drop},
        {"the clock was set back", switchover, {.now_us = kAt - 3600 * kSecond, .primary = 1}, wait},
        {"a node was removed", restart, {.now_us = 0, .nodes_exist = false}, drop},
        {"a restart, of whatever the node is", restart, {.now_us = kAt, .primary = 2}, begin},
        {"a restart without a primary", restart, {.now_us = kAt, .primary = -1}, begin},
        {"a restart after another", restart, {.now_us = kAt + kSecond, .busy = true}, wait},
    };
    for (const auto &[what, kind, now, step] : cases) {
        Schedule schedule;
        schedule.kind = kind;
        schedule.node = 1;
        schedule.at_us = kAt;
        const ScheduleDecision decision = decide_schedule(schedule, now);
        if (decision.step != step || decision.why.empty() != (step != drop)) {
            fail_msg("%s", what);
        }
    }
}

TEST(a_schedule_is_missed_while_pgbalancer_is_down) {
    Schedule schedule;
    schedule.at_us = kAt;
    const bool missed[] = {was_missed(schedule, kAt - 1), was_missed(schedule, kAt), was_missed(schedule, kAt + 1)};
    assert_true(!missed[0] && missed[1] && missed[2]);
}

AgreedOperation operation(OperationKind kind, bool asked, int attempt = 1) {
    AgreedOperation left;
    left.peer = 1;
    left.asked = asked;
    left.attempt = attempt;
    left.published.id = 7;
    left.published.kind = kind;
    left.published.node = 2;
    left.published.old_primary = 0;
    return left;
}

AgreedOperation over() {
    AgreedOperation left = operation(OperationKind::recovery, true);
    left.published.state = OperationState::succeeded;
    return left;
}

TEST(a_new_leader_fails_or_restarts_the_operation) {
    const AgreedOperation recovery = operation(OperationKind::recovery, true);
    const TakeoverSituation leads{.leads = true, .self = 0, .primary = 0};
    const TakeoverSituation was_lost{.leads = true, .self = 1, .primary = 0};
    struct Case {
        const char *what;
        AgreedOperation left;
        TakeoverSituation now;
        TakeoverStep step;
        const char *why;
    };
    const Case cases[] = {
        {"nothing has ever been", {}, leads, TakeoverStep::none, ""},
        {"it is over", over(), leads, TakeoverStep::none, ""},
        {"it is another one's to say", recovery, {.self = 0, .primary = 0}, TakeoverStep::none, ""},
        {"a recovery", recovery, leads, TakeoverStep::start_again,
         "pgbalancer 1, which ran the operation, is no longer the leader: starting the recovery again"},
        {"its process goes on, and nobody leads yet",
         recovery,
         {.self = 1, .primary = 0, .has_process = true},
         TakeoverStep::keep,
         ""},
        {"its process goes on, and this one leads again",
         recovery,
         {.leads = true, .self = 1, .primary = 0, .has_process = true},
         TakeoverStep::keep,
         ""},
        {"its process has gone", recovery, was_lost, TakeoverStep::start_again,
         "this pgbalancer briefly lost the leadership: starting the recovery again"},
        {"another one has taken it on, and this one's process goes on",
         recovery,
         {.self = 2, .primary = 0, .has_process = true},
         TakeoverStep::none,
         ""},
        {"the primary is lost, too",
         recovery,
         {.leads = true, .self = 0},
         TakeoverStep::fail,
         "pgbalancer 1, which ran the operation, is no longer the leader, and there is no primary to recover from"},
        {"the server was promoted meanwhile",
         recovery,
         {.leads = true, .self = 0, .primary = 2},
         TakeoverStep::fail,
         "pgbalancer 1, which ran the operation, is no longer the leader, and there is no primary to recover from"},
        {"a promotion comes first",
         recovery,
         {.leads = true, .self = 0, .primary = 0, .has_promise = true},
         TakeoverStep::fail,
         "pgbalancer 1, which ran the operation, is no longer the leader, and there is no primary to recover from"},
        {"it costs everybody the lead", operation(OperationKind::recovery, true, 5), leads, TakeoverStep::fail,
         "pgbalancer 1, which ran the operation, is no longer the leader, and the recovery was already started 5 "
         "times; pgbalancer gives up, so request the recovery again"},
        {"nobody has asked for it", operation(OperationKind::recovery, false), leads, TakeoverStep::fail,
         "pgbalancer 1, which ran the operation, is no longer the leader"},
        {"a switchover", operation(OperationKind::switchover, true), leads, TakeoverStep::fail,
         "pgbalancer 1, which ran the operation, is no longer the leader"},
        {"a restart", operation(OperationKind::restart, true), leads, TakeoverStep::fail,
         "pgbalancer 1, which ran the operation, is no longer the leader"},
    };
    for (const Case &c : cases) {
        const OperationTakeover decision = decide_operation_takeover(c.left, c.now);
        if (decision.step != c.step || decision.why != c.why) {
            fail_msg("%s: step %d, \"%s\"", c.what, static_cast<int>(decision.step), decision.why.c_str());
        }
    }
}
