// switchover.h: promotes a standby in place of a healthy primary, which then becomes a standby.
//
// After any failure before the promotion, the old primary is put back into use, unless another pgbalancer has become
// the leader.
#pragma once

#include "failover/workbench.h"

namespace pgbalancer {

// Returns the process's exit code.
int run_switchover(Workbench &bench);

} // namespace pgbalancer
