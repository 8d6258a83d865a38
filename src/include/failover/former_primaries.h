// former_primaries.h: makes a replaced primary that runs again read-only, for the clients that connect to it directly.
//
// The server is not stopped, because an operator may need its rows, and auto_recovery needs a server that answers. The
// setting is stored, so it also holds after a restart while pgbalancer is down. A recovery keeps that entry. So a round
// removes it from the standbys and from the primary, and so does a promotion.
#pragma once

#include "config/config.h"
#include "failover/operation.h"
#include "shm/shared_state.h"

namespace pgbalancer {

// Returns true if a round may have to make a server read-only, or to undo that.
bool has_former_primaries(const SharedState &shared);

// Runs one round, and blocks. `context.operation.node` is the primary. Returns false after an error, which is logged as
// a warning unless the previous round `has_failed` too.
bool run_former_primaries_round(OperationContext context, bool has_failed);

} // namespace pgbalancer
