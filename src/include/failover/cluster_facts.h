// cluster_facts.h: collects the input of succession_policy.h from shared memory and the configuration. The caller adds
// the servers' own answers.
#pragma once

#include "config/config.h"
#include "failover/conditions.h"
#include "failover/succession_policy.h"
#include "shm/shared_state.h"

namespace pgbalancer {

// Returns the node's state and configuration. The fields for the server's own answer stay unset.
NodeFacts facts_of(const SharedState &shared, const Config &config, int node);

// Copies into `facts` the node's problems that hinder its promotion. `orderly` is true for a switchover.
void note_problems(NodeFacts &facts, std::span<const Problem> problems, bool orderly);

// Returns the rules for choosing a new primary. The caller adds system_identifier, timeline and the operator's options.
SuccessionRules rules_of(const SharedState &shared, const Config &config, int old_primary);

} // namespace pgbalancer
