#include "child/reads/site_lag_limit.h"

#include "child/session/serving_worker.h"
#include "common/clock.h"
#include "shm/node_report.h"

#include <fmt/core.h>
#include <string>

namespace pgbalancer {

namespace {

bool needs_lagging_node(const Session &session) {
    const Topology &nodes = session.worker.topology();
    if (const ServerConnection *server = session.server()) {
        return session.pins() != kNotPinned && !server->busy() && !server->mid_reply() &&
               nodes[server->node()].exceeds_site_lag;
    }
    if (session.pool()->is_for_standbys() ? nodes.any_standby() : session.node_choice.is_chosen()) {
        return false;
    }
    // Without a standby leader, the session waits for the next one.
    return nodes.has_primary() && nodes[nodes.primary()].exceeds_site_lag;
}

std::string site_lag_detail(const SharedState &shared) {
    std::string detail;
    for (int index = 0; index < shared.node_count(); index++) {
        const NodeReport node = read_node_report(shared, index);
        const std::string remark = node.site_lag_remark();
        detail += remark.empty() ? "" : fmt::format("Node {} {}. ", node.snapshot.id, remark);
    }
    const std::string problem = site_link_problem(shared);
    return problem.empty() ? std::string(trimmed(detail)) : fmt::format("{}The cause: {}.", detail, problem);
}

} // namespace

bool stops_for_site_lag(Session &session) {
    if (session.phase() != Phase::ready || session.pool()->is_plain() || !needs_lagging_node(session)) {
        return false;
    }
    const int64_t now_us = monotonic_now_us();
    session.worker.replay_waits().add(
        session, {.deadline_us = now_us, .awaits = ReplayWaits::Read::Awaits::site_lag_error}, now_us);
    return true;
}

void fail_for_site_lag(Session &session) {
    if (session.end_wait(Wait::replay)) {
        session.give_up_waiting({"57P03", "this site lags behind the other site by more than standby_cluster_max_lag",
                                 site_lag_detail(session.worker.shared()),
                                 "Use the other site, or check this one with \"bctl site\"."});
        session.worker.pools().flush_output();
    }
}

} // namespace pgbalancer
