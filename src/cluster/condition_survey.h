// condition_survey.h: an operation asks the servers the question of the table of conditions before it acts.
#pragma once

#include "cluster/conditions.h"
#include "cluster/workbench.h"

#include <span>
#include <string>
#include <vector>

namespace pgbalancer {

// The problems of all nodes. `nodes` are asked now, all at once; for the others, and for those that do not answer, the
// health process's last answers count. A failover leaves out the costly questions.
std::vector<Problem> survey_conditions(Workbench &bench, std::span<const int> nodes);

// Logs the node's problems that bear on `hindrances`, for an operation that goes on in spite of them. Returns their
// messages, each after "; ", for the operation's outcome.
std::string warn_of(Workbench &bench, std::span<const Problem> problems, int node, unsigned hindrances);

} // namespace pgbalancer
