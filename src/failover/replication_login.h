// replication_login.h: the login with which a server receives WAL.
#pragma once

#include "failover/workbench.h"

#include <string>

namespace pgbalancer {

// Returns the connection string for `node` as a standby of `source`; the caller sets the address. It is the first of:
//   - the node's own primary_conninfo,
//   - the source's, with replication_user and replication_password,
//   - the source's as it is, with a warning if it holds the password of cluster_admin_user.
Result<std::string> replication_login(Workbench &bench, int node, int source);

} // namespace pgbalancer
