// schema_change.h: schema_change_wait. A schema change that needs a strong lock waits for it in short attempts.
//
// PostgreSQL queues a table's new readers behind a waiting ALTER TABLE. So the statement runs with a lock_timeout. If
// it times out, it is rolled back and returns to the front of the session's input, and the client gets none of its
// replies. schema_change_policy.h decides when it runs again.
//
// A statement steps back only if that is the same as sending it later. The text (../../sql/statement/strong_locks.h)
// and the server decide that. An attempt takes these steps:
//   Sync, if a batch is open; begin_attempt_query(); examination_query(), if needed; the client's messages;
//   end_attempt_query().
// Most statements get their lock at once, so the first attempt must be cheap: its checks are prepared statements, and
// its end is sent right behind the client's messages.
//
// Between attempts, the connection returns to the pool unless a transaction block or a pin keeps it.
//
// The worker owns the state, so other sessions need no memory for it. Nothing blocks.
#pragma once

#include "child/admission/client_login.h"
#include "child/protocol/wire.h"
#include "child/schema_change/blocker_watch.h"
#include "child/schema_change/new_relations.h"
#include "child/server/server_connection.h"
#include "child/session/statement.h"
#include "common/event_loop.h"

#include <chrono>
#include <cstddef>
#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

class ServingWorker;

// One statement, from its first attempt to its answer.
class SchemaChange final : public ReplyHolder {
  public:
    // `request` is the Query, or the messages from Bind to Sync. `text` is its SQL.
    SchemaChange(Session &session, size_t repeatable_statements, std::string_view request, std::string_view text);
    // The Query to send. If further statements follow the repeatable ones, a statement between them ends the timeout.
    std::string_view query() const { return extended_query_.empty() ? request_ : extended_query_; }

    void on_sent(); // the client's Query or Sync

    // -- While ServerConnection::holder is this object. Only the attempt's timeout is withheld.
    bool holds(size_t bytes) const override { return holds_replies_ && held_.size() + bytes <= kMaxHeldBytes; }
    bool hold(std::string_view message) override;
    bool withholds(const ServerReport &report) override;
    void on_ready(Session &session); // the statement's ReadyForQuery
    // Called when the session gives up the connection, or has lost it.
    void on_detach(Session &session);

  private:
    friend class SchemaChanges;
    static constexpr size_t kMaxHeldBytes = 1 << 20;

    enum class Stage : uint8_t {
        due, // the session handles the statement next, or waits for a server connection
        syncing,
        beginning,
        examining,
        running,
        ending,        // the statement has succeeded, or has failed with an error of its own
        stepping_back, // the statement has timed out
        waiting,
        waking,  // the next attempt is due, but the kept connection still sleeps
        leaving, // the statement is sent without an attempt, or has been cancelled
    };

    Step on_statement(Session &session);
    void send(Stage next, std::string_view sql) { submit(next, {.sql = sql}); }
    void submit(Stage next, OwnRequest request);
    void on_own_query(Session &session, const OwnAnswer &answer);
    void on_lock_answer();
    AttemptPlace place(const Session &session) const;
    void ask(const Session &session, Stage next, const AttemptQuery &query);
    void begin_attempt(const Session &session, bool in_block);
    void on_attempt_begun(Session &session, std::string_view answer);
    void run_or_undo(Session &session, bool may_run);
    void run(Session &session);
    void leave(Session &session);
    void pass_answer(Session &session);
    void step_back(Session &session);
    void release_held(Session &session);

    void on_timer();
    void consider_next_attempt(Session &session);
    void tell_client(Session &session) const;
    bool fail_if_cancelled(Session &session);
    void skip_statement(Session &session);
    void finish();

    ServingWorker &worker_;
    const SessionId session_;
    ServerConnection *server_ = nullptr;
    const std::string request_;
    const std::string text_;
    const size_t repeatable_statements_;
    Stage stage_ = Stage::due;
    bool is_cancelled_ = false;
    TimerEvent timer_;
    BlockerWatch watch_;
    WaitView view_;

    // -- The current attempt, or the last one.
    Attempt attempt_;
    AttemptSettings settings_;
    std::string extended_query_;
    size_t completed_ = 0; // statements of the Query
    int64_t attempt_began_ms_ = 0;
    int64_t timed_out_ms_ = 0; // 0 until an attempt has timed out
    std::string held_;
    bool in_block_ = false;
    bool holds_replies_ = false;
    bool has_timed_out_ = false;
    bool has_sent_end_ = false; // by on_sent(), and its answer still counts
};

inline SchemaChange *schema_change_on(const ServerConnection &server) {
    return static_cast<SchemaChange *>(server.holder);
}

// The schema changes of one worker's sessions. There are rarely more than one or two.
class SchemaChanges {
  public:
    // Called before a Query or Bind with repeatable statements is sent; `data` begins with that message.
    [[gnu::cold]] Step before_sending(Session &session, const Classification &what, std::string_view data);

    void note_ddl(Session &session, const Classification &what) { new_relations_.note_ddl(session, what); }

    bool has(const Session &session) const { return find(session) != nullptr; }
    bool will_continue(const Session &session) const; // by a timer or a reply
    // Called for a cancel request. Returns true if the request must not be passed on to the server.
    bool cancel(Session &session);
    // Called when the session has failed its waiting statement.
    void forget(const Session &session);

  private:
    friend class SchemaChange;
    SchemaChange *find(const Session &session) const;
    void reap() { finished_.clear(); }

    std::vector<std::unique_ptr<SchemaChange>> running_;
    std::vector<std::unique_ptr<SchemaChange>> finished_;
    TimerEvent reaper_;
    NewRelations new_relations_;
};

} // namespace pgbalancer
