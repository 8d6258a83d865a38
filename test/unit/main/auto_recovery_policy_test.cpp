// Which server is recovered without a request, and when.
#include "main/operation_policy.h"

#include <vector>

#include "unit/test.h"

using namespace pgbalancer;
using namespace std::chrono_literals;

constexpr ReturnedNode kOldPrimary{
    .status = NodeStatus::quarantined, .role = NodeRole::primary, .of_this_cluster = true, .may_be_changed = true};

TEST(only_a_proven_case_is_recovered) {
    const struct {
        const char *what;
        void (*change)(ReturnedNode &);
        bool recovered;
    } cases[] = {
        {"an old primary", [](ReturnedNode &) {}, true},
        {"detached", [](ReturnedNode &n) { n.status = NodeStatus::detached; }, false},
        {"stopped", [](ReturnedNode &n) { n.status = NodeStatus::down; }, false},
        {"in use", [](ReturnedNode &n) { n.status = NodeStatus::up; }, false},
        {"silent", [](ReturnedNode &n) { n.role = NodeRole::unknown; }, false},
        {"of another cluster", [](ReturnedNode &n) { n.of_this_cluster = false; }, false},
        {"DISALLOW_TO_FAILOVER", [](ReturnedNode &n) { n.may_be_changed = false; }, false},
        {"promoted by somebody", [](ReturnedNode &n) { n.newer_timeline = true; }, false},
        {"a standby that receives nothing", [](ReturnedNode &n) { n.role = NodeRole::standby; }, false},
        {"a diverged standby",
         [](ReturnedNode &n) {
             n.role = NodeRole::standby;
             n.has_diverged = true;
         },
         true},
    };
    for (const auto &c : cases) {
        ReturnedNode node = kOldPrimary;
        c.change(node);
        if (reason_to_recover(node).empty() == c.recovered) {
            fail_msg("%s", c.what);
        }
    }
}

// Seconds from `now` to the next attempt, which is made.
long next_attempt(AutoRecoveryWatch &watch, std::chrono::nanoseconds &now) {
    const auto began = now;
    now = watch.look({&kOldPrimary, 1}, now).look_at.value_or(now);
    const bool early = watch.look({&kOldPrimary, 1}, now - 1ms).node == 0;
    return !early && watch.look({&kOldPrimary, 1}, now).node == 0 ? (now - began) / 1s : -1;
}

TEST(pauses_grow_until_the_node_is_in_use) {
    AutoRecoveryWatch watch;
    std::chrono::nanoseconds now = 100s;
    for (const long pause : {2, 10, 20, 40, 80, 160, 320, 640, 1280, 2560, 3600, 3600, 3600}) {
        assert_int_equal(next_attempt(watch, now), pause);
        now += 1h; // the attempt itself
        const ReturnedNode stopped;
        assert_false(watch.look({&stopped, 1}, now).look_at.has_value());
    }
    const ReturnedNode used{.status = NodeStatus::up};
    (void)watch.look({&used, 1}, now);
    assert_int_equal(next_attempt(watch, now), 2);
}

TEST(a_failing_node_does_not_hold_up_another) {
    AutoRecoveryWatch watch;
    const std::vector<ReturnedNode> nodes{kOldPrimary, kOldPrimary};
    assert_int_equal(watch.look(nodes, 0s).node, -1);
    assert_int_equal(watch.look(nodes, 2s).node, 0);
    assert_int_equal(watch.look(nodes, 3s).node, 1);
}
