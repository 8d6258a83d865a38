// row_limits.h: a read with a row limit in a deferred transaction, as sent for pgjdbc's setFetchSize().
//
// The client may fetch further rows later, but a standby's portal ends with the read. So the rows are held back
// (ReadGuard), and the read is repeated on the primary if its result exceeds the limit.
//
// PostgreSQL suspends a portal that has returned as many rows as its limit, even if no row is left. That happens at
// each fetchrow() of asyncpg. So for the unnamed portal, the standby is also asked for the rest of the result. The
// session keeps a short rest, and answers a later Execute from it. This is not done for a named portal, which SQL can
// fetch from.
#pragma once

#include "child/server/read_guard.h"
#include "child/session/statement.h"

#include <cstdint>
#include <string_view>

namespace pgbalancer {

// Whether a row limit can suspend the statement's portal. The statement is one that a standby may run.
bool obeys_row_limit(const Classification &what);
// Whether this run with a row limit goes to the primary at once, because recent results have exceeded their limit.
bool skips_standby_for_limit(CachedStatement &statement);
void note_exceeded_limit(CachedStatement &statement);

// Call after a read's Execute with a row limit has been sent.
void guard_row_limit(Session &session, std::string_view portal);
// Call when that read has ended without a retry.
void end_limited_read(Session &session, ReadGuard &guard);
// Answers an Execute of the unnamed portal from DeferredTransaction::rest_of_result(). A `limit` below 1 means all
// rows.
Step continue_result(Session &session, int32_t limit);

} // namespace pgbalancer
