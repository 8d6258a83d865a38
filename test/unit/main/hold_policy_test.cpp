// Who owns the hold on writes, what ends it, and what a promise forbids.
#include "main/operations/hold_policy.h"

#include <vector>

#include "unit/test.h"

using namespace pgbalancer;

namespace {

Operation operation(uint64_t id, OperationKind kind, int node) {
    Operation made;
    made.id = id;
    made.kind = kind;
    made.node = node;
    made.old_primary = 0;
    return made;
}

// Operation 5 was to promote node 1, and has failed after the pgbalancers agreed on that.
constexpr Promotion kPromise{.stage = PromotionStage::promised, .node = NodeNumber{1}, .operation = 5};

} // namespace

TEST(an_operation_without_a_promise_ends_its_own_hold) {
    for (const OperationKind kind : {OperationKind::failover, OperationKind::switchover, OperationKind::restart}) {
        for (const OperationStep end : {OperationStep::promoted, OperationStep::release, OperationStep::failed}) {
            AgreedOperation record{.published = operation(1, kind, 0)};
            apply_step(record, OperationStep::hold);
            assert_true(session_holds(record) != 0);
            apply_step(record, end);
            assert_int_equal(session_holds(record), 0);
        }
    }
}

TEST(no_step_of_a_restart_ends_the_hold_of_a_promise) {
    for (const int node : {0, 2}) {
        AgreedOperation record{.published = operation(6, OperationKind::restart, node)};
        for (const OperationStep step : {OperationStep::progress, OperationStep::hold, OperationStep::promoted,
                                         OperationStep::release, OperationStep::succeeded}) {
            apply_step(record, step);
            assert_true((session_holds(with_promise(record, kPromise)) & kHoldFailover) != 0);
            assert_true(drains_standby(record) == (node == 2 && step == OperationStep::hold));
        }
    }
}

TEST(the_end_of_a_promise_leaves_the_hold_of_a_restart) {
    AgreedOperation record{.published = operation(6, OperationKind::restart, 0)};
    apply_step(record, OperationStep::hold);
    assert_int_equal(session_holds(without_promise(with_promise(record, kPromise), kPromise)), kHoldRestart);
}

TEST(only_the_promised_promotion_and_restarts_may_begin) {
    assert_true(why_promise_forbids(kPromise, OperationKind::failover, NodeNumber{1}).empty());
    assert_true(why_promise_forbids(kPromise, OperationKind::restart, NodeNumber{2}).empty());
    assert_false(why_promise_forbids(kPromise, OperationKind::failover, NodeNumber{2}).empty());
    assert_false(why_promise_forbids(kPromise, OperationKind::failover, kNoNodeNumber).empty());
    assert_false(why_promise_forbids(kPromise, OperationKind::switchover, NodeNumber{1}).empty());
    assert_false(why_promise_forbids(kPromise, OperationKind::recovery, NodeNumber{1}).empty());
}

TEST(any_attempt_stands_for_the_promise_in_a_cancel_request) {
    using enum CancelStep;
    const Operation retry = operation(7, OperationKind::failover, 1);
    const Operation restart = operation(7, OperationKind::restart, 2);
    const struct {
        Operation last;
        CancelSituation now;
        CancelStep step;
    } cases[] = {
        {retry, {.operation = 5, .is_running = true}, stop_operation},
        {retry, {.operation = 6, .is_standby = true}, end_promise},
        {retry, {.operation = 4, .is_running = true}, nothing},
        {retry, {.operation = 8, .is_running = true}, nothing},
        {retry, {}, needs_force},
        {retry, {.force = true}, end_promise},
        {restart, {.is_running = true, .is_standby = true}, stop_operation},
        {restart, {.operation = 5, .is_running = true, .is_standby = true}, end_promise},
    };
    for (const auto &one : cases) {
        assert_int_equal(decide_cancel(one.last, kPromise, one.now), one.step);
    }
    assert_int_equal(decide_cancel({}, {}, {}), nothing);
}

TEST(a_server_is_identified_by_its_address) {
    const std::vector<SavedNode> agreed = {{.id = NodeNumber{0}, .hostname = "a"},
                                           {.id = NodeNumber{1}, .hostname = "b"}};
    std::vector<SavedNode> own = {{.id = NodeNumber{1}, .hostname = "a"}};
    assert_int_equal(renumbered(NodeNumber{0}, agreed, own), 1);
    assert_int_equal(renumbered(NodeNumber{1}, agreed, own), -1);
    assert_int_equal(renumbered(NodeNumber{7}, agreed, own), -1);
    assert_int_equal(add_missing_node(own, agreed[1]), 2);
    assert_int_equal(add_missing_node(own, agreed[1]), 2);
    assert_int_equal(renumbered(NodeNumber{2}, own, agreed), 1);
}

// The earlier release has no `promised_by`, and may have dropped the hold for a restart.
TEST(the_promise_of_an_earlier_release_holds_writes) {
    const auto agreed =
        read_agreed(R"({"revision":5,"values":{"operation":{"revision":5,"value":{"asked":false,)"
                    R"("attempt":1,"ended_us":9,"hold":0,"hold_us":42000,"kind":3,"message":"","node":2,)"
                    R"("number":4,"old_primary":0,"peer":0,"percent":30,"phase":"","promised":1,)"
                    R"("promoted":false,"started_us":1,"state":2}}},"events":[]})");
    assert_true(bool(agreed));
    const Promotion &promotion = agreed->state.nodes.history.promotion;
    const AgreedOperation record = with_promise(convert_nodes(agreed->state.operation, to_integer), promotion);
    const HoldOwner owner = describe_hold(record, promotion, kNoNodeNumber);
    assert_int_equal(session_holds(record), kHoldFailover);
    assert_true(owner.is_stuck && owner.operation == 4);
    assert_int_equal(record.published.waited_us(), 42000);
}

TEST(the_time_held_is_read_from_old_and_new_state_files) {
    auto state = read_state(R"({"version":1,"operations":[{"number":3,"kind":0,"state":1,"hold_us":42000}]})");
    assert_true(state && state->operations.size() == 1 && state->operations[0].waited_us() == 42000);
    state->operations[0].outage_us = 2'000'000;
    const auto again = read_state(write_state(*state));
    assert_true(again && again->operations[0].waited_us() == 2'042'000);
}
