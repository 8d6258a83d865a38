// replication_slots.h: manages the standbys' physical replication slots. A slot is on the server that the standby
// receives from, so it must move when that server changes.
//
// A standby that uses a slot keeps the slot's name (primary_slot_name). A standby without a slot gets none. For logical
// slots see failover_slots.h.
#pragma once

#include "failover/workbench.h"

#include <string>

namespace pgbalancer {

// Returns the server's primary_slot_name: the slot that it uses, or would use as a standby.
Result<std::string> slot_name(Workbench &bench, int node);
// Returns the slot name for a primary that becomes a standby of `successor`. This is its own primary_slot_name, if that
// is set and the primary has no slot of that name. Otherwise it is the successor's primary_slot_name, which the
// successor no longer needs.
Result<std::string> slot_after_demotion(Workbench &bench, int primary, int successor);

enum class HoldWal : bool { when_used, now };

// Creates the slot on `source` unless it exists, and returns the name that `node` must use. The name differs from
// `name` if another standby uses that slot. It is empty, with a logged warning, if the slot cannot be created.
std::string provide_slot(Workbench &bench, int node, int source, const std::string &name, HoldWal hold);

// Sets primary_slot_name with ALTER SYSTEM. The value takes effect at the server's next reload.
Status set_slot(Workbench &bench, int node, const std::string &name);

// Drops a slot that was created with HoldWal::when_used, if no standby has ever used it.
void drop_unused_slot(Workbench &bench, int source, const std::string &name);

// Cleans up inactive slots on standbys, which only retain WAL. Drops the slots of servers that now receive from the
// primary, and logs a warning about the others. Also drops a former primary's failover slots.
void tidy_slots(Workbench &bench, int primary);

} // namespace pgbalancer
