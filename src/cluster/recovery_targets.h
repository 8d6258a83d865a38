// recovery_targets.h: settings that a restore has left on a primary. A primary ignores them. As a standby it would
// promote itself, pause, shut down, or stay on its old timeline.
#pragma once

#include "cluster/workbench.h"

namespace pgbalancer {

// Overrides them with ALTER SYSTEM, for the server's next start, and logs each one. An error if that is not possible.
Status clear_recovery_targets(Workbench &bench, int node);

} // namespace pgbalancer
