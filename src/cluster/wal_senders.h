// wal_senders.h: keeps the receivers of a primary's WAL from delaying its shutdown while clients wait.
//
// A primary that is stopped ends only when every receiver has confirmed all WAL. A logical consumer may confirm minutes
// later, and a receiver that hangs never does. To end their senders beforehand is of no use, because they connect again
// at once; and during the shutdown no statement can be run. So a small shell process on the server ends them.
#pragma once

#include "cluster/workbench.h"

namespace pgbalancer {

// To be called after a checkpoint, before clients are held. Lets the receivers catch up, for a limited time. If the
// server is stopped while this operation's connection to it is open, its senders get one second to end by themselves.
// Those of physical receivers that have confirmed the checkpoint, as standbys do at once, are never ended.
void limit_senders_at_shutdown(Workbench &bench, int primary);

} // namespace pgbalancer
