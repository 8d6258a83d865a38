// standby_survey.h: queries the standbys' current WAL positions during an operation, and chooses the successor.
#pragma once

#include "failover/succession_policy.h"
#include "failover/workbench.h"

namespace pgbalancer {

// Queries the standbys that may be promoted, and all synchronous standbys. Repeats until their positions stop changing,
// because WAL from a primary that has just died may still be in transit. A restarted standby gets 3 s to replay its
// WAL, since it cannot report the end position before that. Then chooses the standby to promote. `orderly` is true for
// a switchover.
Succession survey_standbys(Workbench &bench, bool orderly = false);

} // namespace pgbalancer
