// fencing.h: a primary that pgbalancer cannot reach, but that still feeds a standby, is stopped before it is replaced.
#pragma once

#include "cluster/succession_policy.h"
#include "cluster/workbench.h"

namespace pgbalancer {

// A standby that has received something from the lost primary since the primary fell silent; -1 = none. Asks only the
// standbys that have just answered the survey, so a dead primary costs no waiting.
int find_fed_standby(Workbench &bench, const Succession &succession);

// Stops the lost primary by demote_command. `fed` is the result of find_fed_standby(). True: the command has run, so
// the standbys may have received more. An error: the primary must not be replaced (failover_require_stop).
Result<bool> stop_living_primary(Workbench &bench, int fed, int successor);

// Starts that primary again, if no standby can take its place after all.
void resume_living_primary(Workbench &bench, int successor);

} // namespace pgbalancer
