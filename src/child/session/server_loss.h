// server_loss.h: what the loss of a server connection means for the session that was using it.
//
// A lost server process takes its uncommitted work and all session state with it. A commit in progress may or may not
// have succeeded, so it is never retried. The exception is a process that has reported its own termination: it has not
// committed anything that it had not answered by then, unless it is a Citus coordinator.
//
// decide_loss() is pure. The client then gets every reply that it is owed, as PostgreSQL would send it: one error per
// batch or Query, and one ReadyForQuery per Query or Sync. A client that awaits no reply gets the error with its next
// statement (DeferredTransaction::State::lost). Messages that were not sent yet stay in the buffer and are handled
// normally.
//
// A transaction's first statement is *resent* if the client has received nothing of its answer, and it cannot have
// committed or acted outside the database. The transaction becomes deferred again, and waits for a server connection.
// The statement may have crashed the server, so it is resent only once, and only to another primary.
#pragma once

#include "child/server/borrower.h"
#include "sql/classification.h"

#include <cstdint>
#include <string>

namespace pgbalancer {

class Session;

// A bit mask of the kinds of statements that a session has sent. Queries that write nothing count as reads.
using SentKinds = uint64_t;
constexpr SentKinds sent_kind(StatementKind kind) { return SentKinds{1} << static_cast<unsigned>(kind); }
static_assert(static_cast<unsigned>(StatementKind::ddl) < 32);
// A statement that may leave session state, according to its text or the known catalog facts.
inline constexpr SentKinds kSentTraces = SentKinds{1} << 32;
// A text of several statements that may include the end of a transaction, or a statement that could not be classified.
inline constexpr SentKinds kSentHiddenEnd = SentKinds{1} << 33;
// More than one transaction is in progress, so an unanswered statement may belong to any of them.
inline constexpr SentKinds kSentSeveral = SentKinds{1} << 34;
// A statement may have committed work before its answer, or before Sync (Classification::commits_inside).
inline constexpr SentKinds kSentCommitsInside = SentKinds{1} << 35;
// A statement may write indirectly, as through a function, according to its text or the known catalog facts.
inline constexpr SentKinds kSentWrites = SentKinds{1} << 36;
inline constexpr SentKinds kSentPlainEnds = sent_kind(StatementKind::commit) | sent_kind(StatementKind::rollback) |
                                            sent_kind(StatementKind::prepare_transaction);
// The kinds that end a transaction. They are cleared when the server reports that another transaction is open.
inline constexpr SentKinds kSentEnds = kSentPlainEnds | sent_kind(StatementKind::commit_prepared) | kSentHiddenEnd;
SentKinds sent_kind(const Classification &what);

// Adds the `next` statement to `sent`, whose statements had `effects`. Sets kSentSeveral if `next` begins another
// transaction after one in `sent`.
SentKinds followed_by(SentKinds sent, uint32_t effects, SentKinds next);

// Whether the statements in `sent`, which had `effects`, may have changed something that other sessions see.
bool may_have_written(SentKinds sent, uint32_t effects);

// Whether a statement in `sent` may have committed a transaction.
bool may_commit(SentKinds sent);

// Whether the work in progress is committed even if the client leaves now. PostgreSQL finishes what it has received
// completely, and then rolls back an open transaction. `complete` means that the server waits for no more input.
[[nodiscard]] bool will_be_committed(SentKinds sent, bool in_block, bool complete);

struct LossView {
    bool pinned = false;  // the session is pinned by more than an open transaction
    bool probing = false; // the probe after an earlier transaction was running, or still to come
    bool in_block = false;
    bool failed = false;    // the transaction block has failed, and the client knows that
    bool owed = false;      // the client waits for an answer
    bool single = false;    // the client waits for the answer to one statement only
    bool copying = false;   // the client has not ended its COPY … FROM STDIN
    bool several = false;   // the client waits for more than one transaction
    bool completed = false; // a statement that commits on completion was answered, but ReadyForQuery is missing
    Termination termination = Termination::none;
    SentKinds sent = 0;   // the statements since the transaction began
    uint32_t effects = 0; // the effects of those statements
};

// append_loss() writes the error for the client: at once if the client waits for a reply, otherwise at its
// next statement, through DeferredTransaction::lose(). LISTEN and LOCK do not count as writes.
enum class Loss : uint8_t {
    unnoticed,   // the session continues on another connection
    finished,    // the statement's outcome is certain: ROLLBACK, or COMMIT where nothing was written
    rolled_back, // certainly rolled back: error 40001, as soon as the client waits for a reply
    terminated,  // rolled back because the process was terminated on purpose: the server's own error 57P01
    aborted,     // the transaction had already failed: the usual error 25P02
    unknown,     // the transaction may or may not have committed: error 08007
    session,     // the session ends with 57P01: its state cannot be restored, or the outcomes cannot be told apart
};

[[nodiscard]] Loss decide_loss(const LossView &view);
void append_loss(Session &session, std::string &out, Loss loss);
ClientError rollback_error(); // for Loss::rolled_back

// Called when a session with a statement to resend has a server connection. Returns true if the primary has changed.
// Otherwise the session waits: the statement fails if the server answers, and is handled again if not.
[[gnu::cold]] bool confirm_resend(Session &session);

} // namespace pgbalancer
