#include "child/reads/standby_reads.h"

#include "child/reads/row_limits.h"
#include "child/session/serving_worker.h"
#include "common/clock.h"
#include "sql/catalog_facts.h"

#include <chrono>
#include <utility>

namespace pgbalancer {

namespace {

// The effects of a read that leave no state on its server connection.
constexpr uint32_t kLeavesNoState = kNow | kNodeBound | kShowsSetting | kVolatile | kRunsCode | kLocks |
                                    kReadsSequenceState | kSignalsBackend | kSetsLocally | kTransactionControl;

// A read that has run for this long has probably caused a recovery conflict, or waits behind the standby's replay.
constexpr int64_t kLongReadMs = 1000;
// For how long a short statement avoids standbys after a recovery conflict. It may be the application's most frequent.
constexpr int64_t kShortConflictMs = 60'000;

// Records which standby the session read from, and when. The standby can only have shown data written before now.
void note_standby_read(Session &session, const ServerConnection &server) {
    session.transaction.note_answer_of(server.node());
    if (session.worker.pools().is_on_primary(server)) {
        return;
    }
    session.node_choice.memory().read_from = static_cast<int16_t>(server.node());
    session.node_choice.memory().read_server = static_cast<uint16_t>(server.reached_server());
    const Topology &nodes = session.worker.topology();
    if (nodes.size() > 2 || nodes.is_measured(nodes[server.node()])) { // otherwise there is no other standby to compare
        using std::chrono::microseconds;
        constexpr microseconds kLongestTick{10000};
        session.node_choice.memory().read_us =
            (std::chrono::duration_cast<microseconds>(coarse_monotonic_now()) + kLongestTick).count();
    }
}

// Returns the statement of a read that the standby has not completed, or null. A Query counts as one statement.
StatementRef unanswered_statement(Session &session, const ReadGuard &guard) {
    ParsedAhead parsed;
    BatchReader reader(std::string_view(guard.batch()).substr(guard.answered_bytes()));
    while (reader.next() == BatchReader::Step::message) {
        FieldReader fields(reader.body());
        if (reader.type() == 'Q') {
            return classify_for(session, fields.string());
        }
        if (reader.type() == 'P') {
            const std::string_view name = fields.string();
            const std::string_view text = fields.string();
            (void)parsed.define(name, intern_statement(session, text, fields.rest()));
        } else if (reader.type() == 'B') {
            (void)fields.string();
            const std::string_view name = fields.string();
            const PreparedStatementRef *statement = parsed.find(name);
            if (statement == nullptr) {
                const ClientStatement *named = session.statements.find(name);
                statement = named != nullptr ? &named->statement : nullptr;
            }
            return statement != nullptr && *statement ? (*statement)->statement() : StatementRef();
        }
    }
    return parsed.last() != nullptr ? (*parsed.last())->statement() : StatementRef();
}

} // namespace

// Saves the client's statement `name` before the current message defines, describes or closes it. A retry restores it.
void keep_for_rerun(Session &session, std::string_view name) {
    ReadGuard *guard = session.node_choice.is_read() ? session.server()->read_guard() : nullptr;
    if (guard == nullptr) {
        return;
    }
    guard->before().push_back(
        {.at = guard->batch().size() - session.node_choice.left(), .named = session.statements.copy(name)});
}

// Ends a read at the standby's ReadyForQuery. Returns whether that ReadyForQuery is passed on to the client.
bool end_read(Session &session) {
    Lease &lease = session.this_lease;
    session.node_choice.end();
    note_standby_read(session, *session.server());
    session.buffer.statement_ended(); // the next message is handled when the lease has ended
    if (lease.has_reported_change() && session.server()->transaction_status() == 'I') {
        settle_reported_changes(session, true);
    }
    const uint32_t rolled_back = lease.reads_in_block ? kSetsSetting : kNoEffect;
    const uint32_t effects = lease.traces.forget_effects() & ~rolled_back;
    if ((effects & ~kLeavesNoState) != 0 || ((effects & kRunsCode) != 0 && may_have_run_new_code(session))) {
        session.server()
            ->mark_stale(); // the read may have left state (a hint allows that), so do not reuse the connection
    }
    if (LocalSettings *local = session.transaction.local_settings()) {
        local->end_read(session, session.server()->read_guard()->completed());
    }
    if (lease.reads_in_block) {
        report_settings(session);
        session.transaction.drop_empty_settings();
    }
    if (ReadGuard &guard = *session.server()->read_guard(); guard.has_row_limit()) {
        end_limited_read(session, guard);
    }
    lease.ends = true;
    const bool failed = lease.traces.failed();
    if (lease.sync_is_ours) {
        session.errors.skip_to_sync(failed);
        if (failed) {
            session.transaction.note_failure();
        }
        return false;
    }
    if (session.transaction.none()) {
        bump(session.pool()->counters().transactions);
        end_transaction(session, !failed);
        return true;
    }
    if (failed) {
        session.transaction.note_failure();
    }
    send_answer(session, {}, session.transaction.status());
    return false;
}

// Handles Flush after Parse or Describe on a standby, by sending Sync instead. Nothing has run, so the client cannot
// notice that the batch ends here. The later Bind may then go to another node.
void flush_read(Session &session) {
    ServerConnection &server = *session.server();
    server.send_sync();
    server.stop_skipping();
    server.expect(Reply::sync);
    session.this_lease.sync_is_ours = true;
}

// Called when a standby has refused a read, and the client has received no part of the reply.
void on_read_refused(Session &session) {
    session.node_choice.refuse();
    session.this_lease.ends = true;
}

// Keeps the cancelled statement away from standbys without hot_standby_feedback, in all workers.
void note_recovery_conflict(Session &session, const ReadGuard &guard) {
    const int64_t now_ms = session.worker.turn_ms();
    const int64_t began_ms = session.server()->batch_began_ms();
    const bool is_short = guard.may_run_again() && (began_ms == 0 || now_ms - began_ms < kLongReadMs);
    if (const StatementRef statement = unanswered_statement(session, guard)) {
        raise_time(session.worker.shared().conflicts()[statement->shape()],
                   is_short ? now_ms + kShortConflictMs : INT64_MAX);
    }
}

// Moves a read away from a standby whose replay waits for a lock, because the read may be queued behind the replay.
// Also moves a read that only waits for the rows beyond its limit. Called at each tick.
void leave_blocked_standby(Session &session, int64_t now_ms) {
    const Topology &nodes = session.worker.topology();
    const NodeChoice &choice = session.node_choice;
    if (ReadGuard *guard = choice.is_read() ? session.server()->read_guard() : nullptr;
        guard != nullptr && guard->is_rest_overdue()) {
        guard->refuse(Refusal::row_limit);
        session.server()->close();
        return;
    }
    if ((!choice.is_read() && !choice.is_chosen()) || !nodes[choice.route().node].replay_is_blocked ||
        !nodes.has_primary()) {
        return;
    }
    if (session.waiting()) {
        session.stop_waiting();
        session.repeat_server_request(true);
    } else if (session.server() != nullptr && read_can_go_elsewhere(session, *session.server()) &&
               now_ms - session.waiting_since_ms() >= kLongReadMs) {
        session.server()->close(); // cancels the read, and runs it on the primary
    }
}

// Whether a lost standby's read can be retried: nothing was sent to the standby, or none of its answer was passed on.
bool read_can_go_elsewhere(const Session &session, ServerConnection &server) {
    const ReadGuard *guard = server.read_guard();
    return session.node_choice.is_read() ? guard != nullptr && guard->may_run_again() : session.node_choice.is_chosen();
}

// Moves the read to the primary, because the standby has refused the session's settings.
void leave_standby(Session &session) {
    ServerConnection &server = *session.server();
    server.mark_stale();
    session.end_lease(Session::LeaseEnd::abandoned);
    run_on_primary(session, server);
    session.handle_input();
}

void run_on_primary(Session &session, ServerConnection &server) {
    session.buffer.forget_server();
    session.buffer.forget_classified(); // the retried messages come before the Query that waited
    const bool was_sent = session.node_choice.is_read();
    const uint32_t left = session.node_choice.retry();
    session.this_lease = {};
    if (!was_sent) {
        return; // the read's messages are still in the input
    }
    ReadGuard &guard = *server.read_guard();
    const size_t answered = guard.answered_bytes();
    for (size_t i = guard.before().size(); i-- > 0 && guard.before()[i].at >= answered;) {
        session.statements.put_back(std::move(guard.before()[i].named));
    }
    if (guard.completed() > 0) {
        note_standby_read(session, server);
    }
    if (LocalSettings *local = session.transaction.local_settings()) {
        local->end_read(session, guard.completed());
    }
    if (const StatementRef refused =
            guard.why() == Refusal::permanent ? unanswered_statement(session, guard) : StatementRef()) {
        session.worker.routing().mark_primary_only(*refused, session.database().facts);
    }
    if (const StatementRef large =
            guard.why() == Refusal::row_limit ? unanswered_statement(session, guard) : StatementRef()) {
        note_exceeded_limit(*large);
    }
    session.buffer.put_back(guard.rest(session.settings.lex_rules(), session.settings.uses_utf8()), left);
}

} // namespace pgbalancer
