#include "failover/cluster_facts.h"

#include <thread>

namespace pgbalancer {

std::string name_for_people(const BackendConfig &backend) {
    return "node " + std::to_string(backend.id) + " (" + backend.hostname + ":" + std::to_string(backend.port) + ")";
}

NodeFacts facts_of(const SharedState &shared, const Config &config, int node) {
    const BackendConfig &backend = config.backends[static_cast<size_t>(node)];
    NodeSnapshot snapshot;
    while (!shared.read_node(node, snapshot)) {
        std::this_thread::yield(); // the supervisor is updating the node's entry
    }
    return {.node = node,
            .id = backend.id,
            .name = name_for_people(backend),
            .status = snapshot.status,
            .role = snapshot.role,
            .weight = snapshot.weight,
            .allowed = backend.allow_to_failover,
            .nofailover = backend.tags.nofailover(),
            .nosync = backend.tags.nosync(),
            .synchronous = shared.is_synchronous(node),
            .refuses_logins = snapshot.refuses_logins,
            .diverged = snapshot.fault == NodeFault::diverged || snapshot.fault == NodeFault::once_diverged,
            .unconfirmed = snapshot.unconfirmed};
}

void note_problems(NodeFacts &facts, std::span<const Problem> problems, bool orderly) {
    facts.obstacle = obstacle_of(problems, facts.node, orderly ? kHindersSwitchoverTo : kHindersFailoverTo);
    facts.no_writes = orderly ? std::string() : obstacle_of(problems, facts.node, kHindersWritesAfterFailover);
}

SuccessionRules rules_of(const SharedState &shared, const Config &config, int old_primary) {
    TimelineHistory history;
    const bool known = shared.read_timelines(history) && history.timeline == shared.timeline();
    const auto ends = std::span(history.ends).first(known ? history.count : 0);
    return {.old_primary = old_primary,
            .primary_lsn = shared.primary_lsn(),
            .num_sync = shared.num_sync(),
            .doubt = shared.synchronous_doubt(),
            .require_lag_below = config.failover_require_lag_below,
            .by_command = !config.failover_command.empty(),
            .timeline_ends = {ends.begin(), ends.end()}};
}

} // namespace pgbalancer
