// standby_sessions.h: sessions that run whole transactions on a standby (database_targetN, user_targetN).
//
// A *standby session* takes ordinary leases, so cursors, pins and probes work as on the primary. Only the start of a
// transaction differs: the session chooses its node, and waits (Wait::replay) until that node has all earlier commits.
//
// Such sessions have pools of their own (Pool::is_for_standbys()). Those connections are read-only from their login.
// A session keeps the target with which it has logged in.
#pragma once

#include "child/routing/router.h"

#include <cstdint>
#include <string_view>

namespace pgbalancer {

class Session;

// Notes whether the request at the start of `data` needs the earlier commits. Call it before each message is handled.
void note_standby_request(Session &session, std::string_view data);
// Sets the route of the next transaction, or of the login. Returns false if the session waits.
bool place_standby_session(Session &session);
// For a session that has a server connection: whether its next message may be sent. If not, it waits or has ended.
bool may_continue_standby_session(Session &session);
// Continues, prolongs or fails the wait. `poll_us` is when the session was to look again at the latest.
void resume_standby_session(Session &session, int64_t poll_us);
// Returns when the session began to wait for a standby (monotonic), or 0 if it does not wait for one.
int64_t standby_wait_began_ms(const Session &session);
// For EXPLAIN ROUTE. The node is -1 if the session has none to wait for.
Route expected_standby_route(Session &session);
// Whether this is a standby session, and its present connection leads to a standby.
bool runs_on_standby(const Session &session);

// A snapshot can be imported only at its own server. If the statement exports one, new sessions of the same client
// address and pool follow to that server, in all workers. A parallel pg_dump needs this.
void note_exported_snapshot(Session &session, const Classification &what);
void forget_exported_snapshot(Session &session);

} // namespace pgbalancer
