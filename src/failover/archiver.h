// archiver.h: keeps a primary's WAL archiver from delaying its shutdown while clients wait.
//
// A primary's shutdown ends only when its archiver has tried every finished segment, the last one included. These
// functions are called before clients are held. A running archive_command is never killed: it could leave half a file
// in the archive. The functions do nothing if cluster_admin_user may not see the archiver's state.
#pragma once

#include "failover/workbench.h"

namespace pgbalancer {

// For a switchover: waits until the segments written so far are archived. Fails if the archiver fails, or finishes no
// segment within failover_command_timeout. The archive would then keep a gap, because a standby does not archive. With
// archive_mode = always it does, so the function does not wait.
Status await_archiver(Workbench &bench, int primary);

// For a restart: disables a slow or failing archive_command until the server is restarted or reloaded. Returns an error
// if the command that is already running does not end within failover_command_timeout.
Status pause_slow_archiver(Workbench &bench, int primary);

} // namespace pgbalancer
