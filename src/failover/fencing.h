// fencing.h: before a failover, stops a primary that pgbalancer cannot reach but that still sends WAL to a standby.
#pragma once

#include "failover/succession_policy.h"
#include "failover/workbench.h"

namespace pgbalancer {

// Returns a standby that has received a message from the lost primary since that stopped answering, or -1 if none has.
// Queries only the standbys that have just answered the survey, so a dead primary causes no delay.
int find_fed_standby(Workbench &bench, const Succession &succession);

// Stops the lost primary with demote_command. `fed` is the result of find_fed_standby(). Returns true if the command
// ran, so the standbys may have more WAL now. An error means the primary must not be replaced (failover_require_stop).
Result<bool> stop_living_primary(Workbench &bench, int fed, int successor);

// Starts the stopped primary again. Used when no standby can be promoted after all.
void resume_living_primary(Workbench &bench, int successor);

} // namespace pgbalancer
