// leader_change.cpp: a failover or switchover in a standby cluster, which gives the cluster a new standby leader.
//
// No server is promoted, stopped or fenced, because two nodes that stream from the other site do no harm. The
// operation does not need the other site, so it also works while the link is cut.
#include "failover/operations/site_steps.h"
#include "failover/operations/steps.h"

namespace pgbalancer {

namespace {

// The first leader is the node that the operator has pointed at the other site, if there is one.
int find_first_leader(RunningOperation &op, const Succession &succession) {
    for (const Assessment &seen : succession.nodes) {
        if (seen.answers_as_standby && op.snapshot(seen.node).status == NodeStatus::up &&
            points_at_other_site(op, seen.node)) {
            return seen.node;
        }
    }
    return succession.successor;
}

} // namespace

int run_leader_change(RunningOperation &op) {
    const bool is_switchover = op.operation.kind == OperationKind::switchover;
    const int former = op.operation.old_primary;
    op.reporter.progress(10, "asking the standbys for their WAL positions");
    const Succession succession = survey_standbys(op, is_switchover);
    const int leader = former < 0 && op.operation.node < 0 ? find_first_leader(op, succession) : succession.successor;
    if (leader < 0) {
        return op.reporter.fail(succession.obstacle);
    }
    if (!is_switchover && op.shared.primary_node() >= 0) {
        return op.reporter.fail("the standby leader is back");
    }
    // The mandate counts only when the other pgbalancers have applied the failover's hold.
    const auto may_go_on = [&op] { return op.leads() || op.reporter.must_stop(); };
    if (!op.await(may_go_on, kStatementTime, std::chrono::milliseconds(1)) || op.reporter.must_stop()) {
        return op.reporter.fail(kStoppedEarly);
    }
    op.reporter.progress(30, fmt::format("pointing {} to the other site", op.name(leader)));
    if (const Status pointed = point_at_other_site(op, leader); !pointed) {
        return op.reporter.fail(pointed.error().message);
    }
    std::vector<int> others = followers(op, leader);
    std::erase_if(others, [&](int node) { return receives_from(op, node, leader); });
    if (is_switchover) {
        others.push_back(former);
    }
    op.reporter.promoted(leader);
    op.reporter.progress(70, fmt::format("pointing the other standbys to {}", op.name(leader)));
    const std::string problems = follow(op, others, leader, Cascading::ended);
    return op.reporter.succeed(
        fmt::format("{} is the standby leader{}", op.name(leader), problems.empty() ? "" : "; " + problems));
}

} // namespace pgbalancer
