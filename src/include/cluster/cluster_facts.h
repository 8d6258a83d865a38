// cluster_facts.h: what shared memory and the configuration say of the nodes, for who decides about a succession. What
// the servers say themselves comes from elsewhere.
#pragma once

#include "cluster/conditions.h"
#include "cluster/succession_policy.h"
#include "config/config.h"
#include "shm/shared_state.h"

namespace pgbalancer {

// "node 1 (db1.example.com:5432)"
std::string name_for_people(const BackendConfig &backend);

// Nobody has answered yet.
NodeFacts facts_of(const SharedState &shared, const Config &config, int node);

// Notes the node's problems in `facts`. `orderly`: for a switchover.
void note_problems(NodeFacts &facts, std::span<const Problem> problems, bool orderly);

// But for the cluster's history and what an operator wants.
SuccessionRules rules_of(const SharedState &shared, const Config &config, int old_primary);

} // namespace pgbalancer
