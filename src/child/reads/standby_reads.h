// standby_reads.h: running a read on a standby, and retrying it on the primary.
//
// A lease on a standby covers one Query, or one batch up to Sync, that only reads (NodeChoice::is_read()). The lease
// ends with ReadyForQuery, even if the client is in a transaction, and no later message is sent before that. If the
// standby cannot run the read, its messages return to the front of the input, and run on the primary (run_on_primary).
// The primary runs a read of a busy table in the same way, so that the transaction stays deferred.
#pragma once

#include "child/server/read_guard.h"

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

class ServerConnection;
class Session;

void keep_for_rerun(Session &session, std::string_view name);
bool end_read(Session &session);
void flush_read(Session &session);
void on_read_refused(Session &session);
void note_recovery_conflict(Session &session, const ReadGuard &guard);
void leave_blocked_standby(Session &session, int64_t now_ms);
bool read_can_go_elsewhere(const Session &session, ServerConnection &server);
void leave_standby(Session &session);
void run_on_primary(Session &session, ServerConnection &server);

} // namespace pgbalancer
