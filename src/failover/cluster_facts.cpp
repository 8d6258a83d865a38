#include "failover/cluster_facts.h"

#include <thread>

namespace pgbalancer {

NodeFacts facts_of(const SharedState &shared, const Config &config, int node) {
    NodeSnapshot snapshot;
    while (!shared.read_node(node, snapshot)) {
        std::this_thread::yield(); // the supervisor is updating the node's entry
    }
    NodeFacts facts = node_facts(node, snapshot, config.backends[static_cast<size_t>(node)]);
    facts.synchronous = shared.is_synchronous(node);
    return facts;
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
