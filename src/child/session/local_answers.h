// local_answers.h: what pgbalancer answers without a server: BEGIN, COMMIT or ROLLBACK of a deferred transaction
// (deferred_transaction.h), DEALLOCATE, SHOW POOL_…, statements about other clients, and its own errors.
#pragma once

#include "child/protocol/pipeline.h"
#include "child/protocol/wire.h"
#include "child/session/statement.h"
#include "common/event_loop.h"
#include "common/result.h"

#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>

namespace pgbalancer {

// Ends an answer from pgbalancer itself: appends the reports that the client wants, then ReadyForQuery.
void end_answer(Session &session, std::string &out, char status);
void send_answer(Session &session, std::string &&out, char status);
void end_query_by_sync(Session &session);
bool may_answer_here(const Session &session);
bool awaits_answers(Session &session);
bool server_must_answer(const Session &session);
bool answer_console_command(Session &session, std::string_view text);
[[gnu::cold]] bool answer_dump_on_standby(Session &session, std::string_view text);
bool answer_deallocate(Session &session, const StatementRef &statement);
bool may_be_command_batch(const Session &session, std::string_view parse);
std::optional<size_t> on_command_batch(Session &session, std::string_view data);

// Errors that pgbalancer reports itself. After one, the rest of the batch is skipped, as a server would skip it.
class LocalErrors {
  public:
    // Whether the next message follows such an error, and so must pass on_message() first.
    bool any() const { return discarding_ || refused_; }
    bool skips_to_sync() const { return discarding_; }
    bool can_move() const { return !discarding_; }
    void skip_to_sync(bool skip) { discarding_ = skip; }

    void fail_message(Session &session, std::string_view sqlstate, std::string_view message);
    void fail_waiting(Session &session, const ClientError &cause);
    std::optional<size_t> on_message(Session &session, MessageHeader header, std::string_view data);

  private:
    bool scan_refused(Session &session, MessageHeader header, std::string_view data);
    std::optional<size_t> refuse_in_failed_transaction(Session &session, MessageHeader header, std::string_view data);

    std::unique_ptr<RefusedBatch> refused_; // tracks a batch that is discarded because its wait failed
    bool discarding_ = false;               // messages are skipped up to the next Sync
};

// -- Statements about other clients (interception.cpp).
inline constexpr uint32_t kAboutClients = kSignalsBackend | kNeedsIdleDatabase;
[[gnu::cold]] Step intercept_query(Session &session, std::string_view text);
[[gnu::cold]] Step intercept_batch(Session &session, const PreparedStatementRef &statement, std::string_view data,
                                   size_t &taken);

// The state of a statement about other clients, which pgbalancer may have to answer itself.
//
// Such a statement (pg_cancel_backend(), DROP DATABASE) stays first in the session's input while it waits, and is
// handled again after each wait. Interception holds what the session remembers between these attempts.
struct Interception {
    explicit Interception(Session &of) : session(of) {}
    // Callbacks of `timer`. They may destroy this object.
    void end_pause();
    void stop_waiting_to_check();
    void send_signal();

    Session &session;
    uint64_t subject = 0; // hash of the statement's text and parameter, to recognize the statement
    int64_t since_ms = 0;
    TimerEvent timer;

    // The server's answer to the privilege check: 't' or 'f' for each column. Unset until the server has answered.
    std::optional<std::string> checked;
    std::optional<Error> failure; // set if the check's query failed

    // -- Only for pg_cancel_backend() and pg_terminate_backend().
    bool has_signalled = false;
    bool terminates = false;
    bool lookup_retried = false; // the target session is looked up twice, because it may be moving to another worker
    uint64_t cancel_key = 0;
};

} // namespace pgbalancer
