// replication_slots.h: the physical replication slots of standbys, which are on the server that they receive from and
// have to change with it.
//
// A standby that uses a slot keeps its name (primary_slot_name); one without stays without. For logical slots see
// failover_slots.h.
#pragma once

#include "cluster/workbench.h"

#include <string>

namespace pgbalancer {

// What a server's settings say: the slot it uses, or would as a standby.
Result<std::string> slot_name(Workbench &bench, int node);
// For a primary that is to become a standby of `successor`: its own name, unless one of its standbys has that; else the
// one that the successor does not need any more.
Result<std::string> slot_after_demotion(Workbench &bench, int primary, int successor);

enum class HoldWal : bool { when_used, now };

// Makes the slot on `source`, unless it is there. Returns the name that `node` is to use: another one where another
// standby uses this, none where there can be no slot, which the log says.
std::string provide_slot(Workbench &bench, int node, int source, const std::string &name, HoldWal hold);

// Sets what a server uses as soon as it reads its configuration again.
Status set_slot(Workbench &bench, int node, const std::string &name);

// One that was made for when it would be used, and was not.
void drop_unused_slot(Workbench &bench, int source, const std::string &name);

// Slots on standbys that only keep write-ahead log from being removed: those of servers that receive from the primary
// now are dropped, the log warns of others. A former primary's failover slots are dropped, too.
void tidy_slots(Workbench &bench, int primary);

} // namespace pgbalancer
