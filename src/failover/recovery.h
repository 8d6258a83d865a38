// recovery.h: makes a server a standby of the current primary again, with recovery_command if necessary.
#pragma once

#include "failover/workbench.h"

namespace pgbalancer {

// Returns the process's exit code.
int run_recovery(Workbench &bench);

} // namespace pgbalancer
