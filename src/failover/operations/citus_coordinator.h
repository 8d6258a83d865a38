// citus_coordinator.h: the step of a failover or switchover that tells Citus its new coordinator (failover/citus.h).
#pragma once

#include "failover/operations/running_operation.h"

#include <string>

namespace pgbalancer {

// Call this after the promotion, before the clients are released. It takes at most 3 s, and leaves the rest to a round.
// Returns a remark for the operation's outcome that begins with "; ", or an empty text if nothing is left.
std::string update_citus_coordinator(RunningOperation &op, int primary);

} // namespace pgbalancer
