// failover_slots.h: logical replication slots that standbys keep copies of (failover = true, from PostgreSQL 17 on).
// On older servers these functions find no slot.
#pragma once

#include "failover/workbench.h"

namespace pgbalancer {

// Waits until the successor's copies of the slots are usable and include what the consumers have confirmed so far. A
// slot is ignored if the successor has no copy and sync_replication_slots is off there.
Status await_failover_slots(Workbench &bench, int primary, int successor, std::chrono::milliseconds timeout);

// Drops a former primary's own failover slots, because they keep it from copying the new primary's slots of that name.
void drop_stale_failover_slots(Workbench &bench, int standby, int primary);

} // namespace pgbalancer
