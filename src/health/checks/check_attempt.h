// check_attempt.h: one attempt to ask a server for its role. NodeChecker (node_checker.h) decides when, and what
// follows.
#pragma once

#include "common/event_loop.h"
#include "pgclient/node_connection.h"
#include "pgclient/optional_functions.h"
#include "shm/node_layout.h"

#include <chrono>
#include <functional>
#include <optional>
#include <string>

namespace pgbalancer {

struct AttemptResult {
    CheckOutcome outcome = CheckOutcome::none;
    bool in_recovery = false; // valid if the outcome is `answered`
    int server_version = 0;   // PQserverVersion(); 0 = not known
    std::string address = {}; // valid if the outcome is `answered` or `alive`; see NodeObservation
    // The next seven are set if the outcome is `answered` and the user may read them. See NodeObservation.
    uint64_t system_identifier = 0;
    uint32_t timeline = 0;
    uint64_t lsn = 0;
    uint64_t promoted_lsn = 0;
    uint64_t next_xid = 0;
    uint64_t server = 0;
    ReplicationMode replication = ReplicationMode::unknown;
    FunctionSet refused = 0;
    WalSource source = {};
    int receiver_pid = 0;               // process ID of a standby's WAL receiver; 0 if there is none
    std::optional<bool> streaming = {}; // whether the WAL receiver streams; nullopt if the user may not see that
    std::string error = {};             // set for every outcome except `answered`
    bool new_connection = false;        // the attempt used, or failed to open, a new connection
    bool login_unanswered = false;      // with `failed`: the login timed out, or was closed without a server's error
    bool refuses_all_users = false;     // with `alive`: the login failed for a reason that holds for every user
    bool is_full = false;               // with `alive`: too many connections
};

// CheckAttempt asks one server whether it is in recovery and, unless that is refused, for its system identifier,
// timeline, WAL position and replication mode.
//
// The connection is kept and watched between attempts, so a server that exits is noticed when its connections close. A
// dead kept connection proves nothing about the server, so the same attempt continues with a new connection.
class CheckAttempt {
  public:
    // `on_result` is called when an attempt ends, and may start a new attempt. `on_connection_lost` is called when the
    // kept connection is lost between attempts.
    CheckAttempt(EventLoop &loop, std::function<void(const AttemptResult &)> on_result,
                 std::function<void()> on_connection_lost);

    bool running() const { return running_; }
    // Returns true if a connection from an earlier attempt is still open.
    bool keeps_connection() const { return !connection_.is_closed(); }
    bool is_logging_in() const { return running_ && !reused_connection_; }
    bool was_terminated() const { return connection_.was_terminated(); } // see NodeConnection
    // Closes the connection. A running attempt ends without a result.
    void stop();
    void retry_refused_functions() { refused_.search_soon(); }
    // Starts an attempt; no other may be running. The result comes through the event loop, never before start()
    // returns.
    void start(const NodeTarget &target, std::chrono::milliseconds timeout);

  private:
    void connect();
    void send_query();
    void search_refused_functions();
    void on_first_turn();
    void on_query_result(const PGresult &answer);
    void on_failure(const NodeConnection::Failure &failure);
    // Closes an unusable connection. Reconnects if it was a kept connection; otherwise ends the attempt with `result`.
    void abandon_connection(const AttemptResult &result);
    void finish(AttemptResult result);

    EventLoop &loop_;
    std::function<void(const AttemptResult &)> on_result_;
    std::function<void()> on_connection_lost_;
    NodeTarget target_;
    bool running_ = false;
    bool reused_connection_ = false; // the connection was made by an earlier attempt
    bool has_searched_ = false;      // this attempt has searched for refused functions
    RefusedFunctions refused_;
    NodeConnection connection_;
    NodeConnection::Deadline deadline_{0};
    TimerEvent first_turn_;
};

} // namespace pgbalancer
