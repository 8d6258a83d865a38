// recovery_targets.h: clears the recovery target settings that a restore has left on a primary. A primary ignores them,
// but as a standby the server would promote itself, pause, shut down, or stay on its old timeline.
#pragma once

#include "failover/workbench.h"

namespace pgbalancer {

// Overrides the targets with ALTER SYSTEM for the server's next start, and logs each one. Fails if that is impossible.
Status clear_recovery_targets(Workbench &bench, int node);

} // namespace pgbalancer
