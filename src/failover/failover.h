// failover.h: replaces a lost primary: promotes a standby, and makes the other standbys follow it.
#pragma once

#include "failover/workbench.h"

namespace pgbalancer {

// Returns the process's exit code.
int run_failover(Workbench &bench);

} // namespace pgbalancer
