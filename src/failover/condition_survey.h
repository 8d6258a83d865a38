// condition_survey.h: checks the conditions (failover/conditions.h) on the servers before an operation acts.
#pragma once

#include "failover/conditions.h"
#include "failover/workbench.h"

#include <span>
#include <string>
#include <vector>

namespace pgbalancer {

// Returns the problems of all nodes. Queries `nodes` now, in parallel. For other nodes, and nodes that do not answer,
// it uses the health process's last answers. A failover skips the costly queries.
std::vector<Problem> survey_conditions(Workbench &bench, std::span<const int> nodes);

// Logs the node's problems that affect `hindrances`, for an operation that continues despite them. Returns their
// messages, each preceded by "; ", for the operation's outcome.
std::string warn_of(Workbench &bench, std::span<const Problem> problems, int node, unsigned hindrances);

} // namespace pgbalancer
