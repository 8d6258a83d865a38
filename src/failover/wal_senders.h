// wal_senders.h: keeps the receivers of a primary's WAL from delaying its shutdown while clients wait.
//
// A primary's shutdown ends only when every receiver has confirmed all WAL. A logical consumer may confirm minutes
// later, and a hanging receiver never does. Ending the WAL senders beforehand does not help, because receivers
// reconnect at once. No statement can run during the shutdown. So a small shell process on the server ends the senders.
#pragma once

#include "failover/workbench.h"

namespace pgbalancer {

// Call this after a checkpoint, before clients are held. Waits a limited time for the receivers to catch up. If the
// server is then stopped while this operation is connected, its WAL senders are ended after one second. Senders are
// spared if their physical receiver has confirmed the checkpoint, as standbys do at once.
void limit_senders_at_shutdown(Workbench &bench, int primary);

} // namespace pgbalancer
