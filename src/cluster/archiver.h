// archiver.h: keeps a primary's WAL archiver from delaying its shutdown while clients wait.
//
// A primary that is stopped ends only when its archiver has tried every finished segment, the last one included. These
// functions are called before clients are held. A running archive_command is never killed: it could leave half a file
// in the archive. Where cluster_admin_user may not see the archiver's work, they do nothing.
#pragma once

#include "cluster/workbench.h"

namespace pgbalancer {

// For a switchover: returns when the segments written so far are archived. An error if the archiver fails, or finishes
// no segment within failover_command_timeout. The archive would keep a gap then, because a standby does not archive.
Status await_archiver(Workbench &bench, int primary);

// For a restart: an archiver that is slow or fails does nothing more until the server is restarted or reloaded. An
// error if its present command does not end within failover_command_timeout.
Status pause_slow_archiver(Workbench &bench, int primary);

} // namespace pgbalancer
