// When the primary counts as lost for good.
#include "failover/failover_policy.h"

#include <string>
#include <vector>

#include "unit/test.h"

using namespace pgbalancer;
using namespace std::chrono_literals;

using enum NodeStatus;
using enum NodeRole;

struct Seen {
    NodeStatus status;
    NodeRole role;
    bool refuses_logins = false;
    NodeFault fault = NodeFault::none;
};

std::vector<NodeSnapshot> snapshots(const std::vector<Seen> &seen) {
    std::vector<NodeSnapshot> nodes;
    for (const Seen &s : seen) {
        NodeSnapshot &node = nodes.emplace_back();
        node.status = s.status;
        node.role = s.role;
        node.fault = s.fault;
        node.refuses_logins = s.refuses_logins;
    }
    return nodes;
}

enum Flag { kAllowed, kDisallowed, kNoFailover, kAlways };

std::vector<BackendConfig> backends(const std::vector<Flag> &flags) {
    std::vector<BackendConfig> all;
    for (const Flag flag : flags) {
        BackendConfig &backend = all.emplace_back();
        backend.allow_to_failover = flag != kDisallowed;
        backend.always_primary = flag == kAlways;
        backend.tags = *NodeTags::parse(flag == kNoFailover ? "nofailover" : "");
    }
    return all;
}

struct ViewCase {
    const char *what;
    std::vector<Seen> nodes;
    std::vector<Flag> flags;
    int primary;
    int former;
    PrimaryCondition condition;
    bool standby;
    bool switchover_interrupted = false;
};

TEST(the_primary_is_classified_by_status_and_flags) {
    using Is = PrimaryCondition;
    const std::vector<Flag> all{kAllowed, kAllowed};
    const ViewCase cases[] = {
        {"all is well", {{up, primary}, {up, standby}}, all, 0, 0, Is::present, true},
        {"it takes no new connections", {{up, primary, true}, {up, standby}}, all, 0, 0, Is::present, true},
        {"nor does the standby", {{down, primary}, {quarantined, standby, true}}, all, -1, 0, Is::down, false},
        {"a diverged standby counts",
         {{down, primary}, {quarantined, standby, false, NodeFault::diverged}},
         all,
         -1,
         0,
         Is::down,
         true},
        {"nobody answers there", {{down, primary}, {up, standby}}, all, -1, 0, Is::down, true},
        {"it starts up", {{starting, primary}, {up, standby}}, all, -1, 0, Is::not_ready, true},
        {"it is a standby now", {{up, standby}, {up, standby}}, all, -1, 0, Is::not_ready, true},
        {"we have made it one, and got no further", {{up, standby}, {up, standby}}, all, -1, 0, Is::down, true, true},
        {"it answers, but not what it is", {{up, unknown}, {up, standby}}, all, -1, 0, Is::no_failover, true},
        {"an operator has taken it out", {{detached, primary}, {up, standby}}, all, -1, 0, Is::no_failover, true},
        {"it is being taken out", {{draining, primary}, {up, standby}}, all, -1, 0, Is::no_failover, true},
        {"it is quarantined", {{quarantined, primary}, {up, standby}}, all, -1, 0, Is::down, true},
        {"no standby is left", {{down, primary}, {down, standby}}, all, -1, 0, Is::down, false},
        {"the standby is doubted", {{down, primary}, {quarantined, standby}}, all, -1, 0, Is::down, true},
        {"the standby is detached", {{down, primary}, {detached, standby}}, all, -1, 0, Is::down, false},
        {"the standby may not", {{down, primary}, {up, standby}}, {kAllowed, kDisallowed}, -1, 0, Is::down, false},
        {"the standby has the tag", {{down, primary}, {up, standby}}, {kAllowed, kNoFailover}, -1, 0, Is::down, false},
        {"the primary has it", {{down, primary}, {up, standby}}, {kNoFailover, kAllowed}, -1, 0, Is::down, true},
        {"the primary may not",
         {{down, primary}, {up, standby}},
         {kDisallowed, kAllowed},
         -1,
         0,
         Is::no_failover,
         true},
        {"ALWAYS_PRIMARY", {{down, primary}, {up, standby}}, {kAlways, kAllowed}, -1, 0, Is::no_failover, false},
        {"just started, one is down", {{down, unknown}, {up, standby}}, all, -1, -1, Is::down, true},
        {"just started, one is unchecked", {{connecting, unknown}, {up, standby}}, all, -1, -1, Is::not_ready, true},
        {"just started, one does not say what it is",
         {{up, unknown}, {up, standby}},
         all,
         -1,
         -1,
         Is::no_failover,
         true},
        {"just started, standbys only", {{up, standby}, {up, standby}}, all, -1, -1, Is::not_ready, true},
    };
    for (const ViewCase &c : cases) {
        const PrimaryView view = view_primary(
            snapshots(c.nodes), backends(c.flags),
            {.primary = c.primary, .former = c.former, .switchover_interrupted = c.switchover_interrupted});
        if (view.condition != c.condition || view.standby != c.standby || view.known != (c.former >= 0)) {
            fail_msg("%s: condition %d, standby %d", c.what, static_cast<int>(view.condition), view.standby);
        }
    }
}

TEST(a_primary_is_known_only_if_it_was_used_in_this_cluster) {
    const struct {
        const char *what;
        AcceptedHistory accepted;
        int last_primary;
        bool is_known;
    } cases[] = {
        {"the first start", {}, -1, false},
        {"a stored primary", {.system_identifier = 5, .writer = NodeNumber{0}}, 0, true},
        {"its node was removed since", {.system_identifier = 5, .writer = NodeNumber{0}}, -1, true},
        {"agreed on, but not checked yet", {}, 0, true},
        {"all servers are now standbys of another cluster", {.system_identifier = 6}, 0, false},
        {"a standby leader", {.system_identifier = 5, .writer = NodeNumber{0}, .is_standby_site = true}, 0, false},
    };
    const auto nodes = snapshots({{down, unknown}, {up, standby}});
    for (const auto &c : cases) {
        const bool is_known = has_known_primary(c.accepted, c.last_primary);
        const PrimaryView view = view_primary(nodes, backends({kAllowed, kAllowed}), {.was_ever_known = is_known});
        if (is_known != c.is_known || (view.condition == PrimaryCondition::no_failover) == c.is_known) {
            fail_msg("%s", c.what);
        }
    }
}

struct Moment {
    std::chrono::milliseconds at;
    PrimaryCondition condition;
    std::chrono::milliseconds due; // kNever: not as things are
};
constexpr auto kNever = -1ms;

struct WatchCase {
    const char *what;
    bool known;
    bool standby;
    std::vector<Moment> moments;
    std::chrono::milliseconds confirm_time = 3s;
};

TEST(a_failover_is_due_after_the_confirm_time) {
    using Is = PrimaryCondition;
    const WatchCase cases[] = {
        {"gone",
         true,
         true,
         {{10s, Is::present, kNever}, {11s, Is::down, 14s}, {13s, Is::down, 14s}, {14s, Is::down, 14s}}},
        {"gone, nothing to confirm", true, true, {{10s, Is::present, kNever}, {11s, Is::down, 11s}}, 0ms},
        {"a restart", true, true, {{11s, Is::down, 14s}, {12s, Is::not_ready, 71s}, {13s, Is::present, kNever}}},
        {"it was back for a moment",
         true,
         true,
         {{11s, Is::down, 14s}, {12s, Is::present, kNever}, {13s, Is::down, 16s}}},
        {"refused again while it starts",
         true,
         true,
         {{11s, Is::down, 14s}, {12s, Is::not_ready, 71s}, {20s, Is::down, 23s}}},
        {"it starts for too long", true, true, {{11s, Is::not_ready, 71s}, {71s, Is::not_ready, 71s}}},
        {"it comes and goes for too long",
         true,
         true,
         {{11s, Is::not_ready, 71s}, {70s, Is::down, 71s}, {71s, Is::not_ready, 71s}}},
        {"an operator's matter",
         true,
         true,
         {{11s, Is::down, 14s}, {13s, Is::no_failover, kNever}, {14s, Is::down, 17s}}},
        {"nobody to promote", true, false, {{11s, Is::down, kNever}, {60s, Is::down, kNever}}},
        {"not seen since the start: it may only be late",
         false,
         true,
         {{1s, Is::down, 61s}, {30s, Is::not_ready, 61s}, {61s, Is::down, 61s}}},
        {"confirmed more slowly than anything starts",
         true,
         true,
         {{10s, Is::down, 310s}, {200s, Is::down, 310s}},
         5min},
    };
    for (const WatchCase &c : cases) {
        PrimaryWatch watch;
        for (const Moment &m : c.moments) {
            const auto due = watch.check({.condition = m.condition, .known = c.known, .standby = c.standby}, m.at,
                                         {.confirm_time = c.confirm_time, .startup_grace = 60s});
            if (due != (m.due == kNever ? std::nullopt : std::optional<std::chrono::nanoseconds>(m.due))) {
                fail_msg("%s, at %lld ms: due at %lld ms", c.what, static_cast<long long>(m.at.count()),
                         due ? static_cast<long long>(*due / 1ms) : -1);
            }
        }
    }
}

TEST(a_late_standby_does_not_restart_the_timer) {
    PrimaryWatch watch;
    const FailoverSettings settings;
    const PrimaryView alone{.condition = PrimaryCondition::down, .known = true, .standby = false};
    const PrimaryView joined{.condition = PrimaryCondition::down, .known = true, .standby = true};
    const auto first = watch.check(alone, 10s, settings);
    const auto second = watch.check(joined, 30s, settings);
    assert_true(!first && second == 13s);
}

TEST(retries_become_rare) {
    PrimaryWatch watch;
    const PrimaryView lost{.condition = PrimaryCondition::down, .known = true, .standby = true, .answering = 1};
    std::chrono::nanoseconds now = 10s;
    std::vector<std::chrono::nanoseconds> delays;
    for (int i = 0; i < 8; i++) {
        (void)watch.check(lost, now, {.confirm_time = 0ms});
        watch.failed(now);
        const auto due = watch.check(lost, now, {.confirm_time = 0ms});
        delays.push_back(due.value_or(0ns) - now);
        now = due.value_or(now);
    }
    assert_true((delays == std::vector<std::chrono::nanoseconds>{1s, 2s, 4s, 8s, 16s, 32s, 60s, 60s}));
}

TEST(a_node_that_comes_back_is_asked_at_once) {
    PrimaryWatch watch;
    const auto look = [&](int answering, std::chrono::nanoseconds now) {
        return watch.check(
            {.condition = PrimaryCondition::down, .known = true, .standby = true, .answering = answering}, now,
            {.confirm_time = 0ms});
    };
    (void)look(2, 10s);
    watch.failed(10s);
    watch.failed(11s);
    const auto as_before = look(2, 12s);
    const auto one_less = look(1, 12s);
    const auto back = look(2, 12s);
    watch.failed(12s);
    const auto missing_still = look(2, 12s);
    assert_true(as_before == 13s);
    assert_true(one_less == 13s);
    assert_true(back <= 12s);
    assert_true(missing_still == 13s);
}

// ---- How many pgbalancers must find a server lost ----

constexpr PeerVote kLost{.voted = true, .lost = true};
constexpr PeerVote kThere{.voted = true, .lost = false};
constexpr PeerVote kSilent{};

TEST(a_majority_must_find_the_server_lost) {
    const struct {
        const char *what;
        std::vector<PeerVote> others;
        bool consensus;
        bool lost;
    } all[] = {
        {"nobody else is asked", {}, true, true},
        {"one of two has not agreed", {kThere}, true, false},
        {"both", {kLost}, true, true},
        {"two of three, and the third still reaches it", {kLost, kThere}, true, true},
        {"only this one", {kThere, kThere}, true, false},
        {"the third was lost with the server", {kLost, kSilent}, true, true},
        {"nobody else speaks", {kSilent, kSilent}, true, false},
        {"half of four is no majority", {kLost, kThere, kThere}, true, false},
        {"three of five", {kLost, kLost, kThere, kSilent}, true, true},
        {"the leader's own view is enough", {kThere, kThere}, false, true},
    };
    for (const auto &c : all) {
        if (is_lost_by_majority(c.others, c.consensus) != c.lost) {
            fail_msg("%s", c.what);
        }
    }
}
