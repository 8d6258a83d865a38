// site_lag_limit.h: refusing statements in a standby cluster, because of standby_cluster_max_lag.
//
// Routing passes over the nodes that exceed the limit. A statement that no other node can run gets an error at once.
// Logins still work, and an open transaction runs to its end.
#pragma once

namespace pgbalancer {

class Session;

// Call this before a session begins new work. Returns true if the session now waits for fail_for_site_lag(), because
// its input cannot be dropped while it is being handled.
bool stops_for_site_lag(Session &session);
void fail_for_site_lag(Session &session);

} // namespace pgbalancer
