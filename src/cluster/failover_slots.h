// failover_slots.h: logical replication slots that standbys keep copies of (failover = true, from PostgreSQL 17 on).
// On older servers these functions find no slot.
#pragma once

#include "cluster/workbench.h"

namespace pgbalancer {

// Returns when the successor's copies are usable and have what the consumers have confirmed by now. A slot is ignored
// if the successor has no copy and makes none.
Status await_failover_slots(Workbench &bench, int primary, int successor, std::chrono::milliseconds timeout);

// A former primary keeps its original slots. It cannot copy the primary's slots of the same names until these are gone.
void drop_stale_failover_slots(Workbench &bench, int standby, int primary);

} // namespace pgbalancer
