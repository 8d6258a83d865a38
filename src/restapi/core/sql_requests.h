// sql_requests.h: API calls that wait for the result of an SQL statement (POST /api/sql). Nothing blocks.
//
// Each statement runs in an ordinary pgbalancer session, as rest_api_sql_user. A connection whose session state is
// unchanged is kept for reuse for a while. Any other is closed, so that no state leaks from one call to another.
// Closing also cancels the running statement: when the caller disconnects, or the result is too large or too slow.
#pragma once

#include "common/event_loop.h"
#include "config/config.h"
#include "pgclient/connection.h"
#include "restapi/core/route.h"
#include "restapi/core/sql_rows.h"

#include <chrono>
#include <cstddef>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

struct SqlQuery {
    std::string text;                                    // one statement
    std::vector<std::optional<std::string>> values = {}; // values of $1, $2 …, as text
};

class SqlRequests;

// A client connection to pgbalancer's own SQL port, over libpq. It runs one statement at a time and delivers rows to
// its owner as they arrive. The first statement triggers the login. The worker reports where each statement ran, and
// cancels a running statement when this connection closes (ClientOptions in src/child/protocol). No row is larger than
// rest_api_sql_max_size.
class SqlConnection {
  public:
    SqlConnection(EventLoop &loop, SqlRequests &owner) : loop_(loop), owner_(owner) {}

    // Sends a statement, after logging in if needed. The connection must be closed or idle.
    void execute(const Config &config, SqlQuery query);
    void close();
    // Reads and delivers a limited part of the answer.
    void resume();

    bool is_open() const { return stage_ != Stage::closed; }
    bool is_logging_in() const { return stage_ == Stage::connecting; }
    // Returns the last value that the worker reported for this parameter, or an empty string.
    std::string_view reported(const char *name) const { return connection_.parameter(name); }
    // Whether the connection can be reused: it is idle, has no changed session state, and holds little memory.
    bool is_reusable() const;

  private:
    enum class Stage { closed, connecting, executing, idle };

    void log_in(const Config &config);
    void on_io(short what);
    void handle_login_state();
    void send();
    bool read_result(size_t &budget);
    void watch(short what);
    void fail();

    EventLoop &loop_;
    SqlRequests &owner_;
    Stage stage_ = Stage::closed;
    SqlQuery query_;
    size_t largest_row_ = 0; // largest row read so far; libpq never shrinks its buffer
    PgConnection connection_;
    bool has_new_input_ = false; // input has been read, but not parsed yet
    LibpqResult unfinished_;     // a result that exceeded the owner's budget, to be delivered again
    IoEvent event_;              // declared after connection_, so it is unregistered before PQfinish
};

struct SqlResult {
    enum class End : uint8_t {
        done,
        refused,     // the statement is wrong, too large or too slow
        unavailable, // a retry may succeed
    };
    End end = End::done;
    std::string error = {}; // the error message; empty if `end` is done
    std::string sqlstate = {};
    std::string detail = {};
    std::string hint = {};
    // If done: the node that ran the statement (doc/ROUTING.md). Empty if pgbalancer answered it itself.
    std::string node = {};
    std::string node_role = {};
    std::string kind = {};                // "read" or "write"
    std::vector<std::string> result = {}; // a JSON object, in pieces
};

class SqlRequests {
  public:
    using BuildResponse = HttpResponse (*)(SqlResult answer);

    // `loop` and `api` must outlive this object.
    SqlRequests(EventLoop &loop, ApiServer &api) : loop_(loop), api_(api) {}

    // Call after a reload, because the idle connections may belong to the previous rest_api_sql_user.
    void close_idle_connections() { idle_.clear(); }
    // Runs the statement. Takes ownership of `call`, and answers it with the response that `build_response` builds.
    void run(ApiCall &call, SqlQuery query, BuildResponse build_response);

    // ---- Called by SqlConnection. These may call any member of the connection, but must not destroy it. ----

    // The connection has work to do. Its resume() is called in a later turn of the event loop.
    void on_sql_ready(SqlConnection &connection);
    // Delivers a row or the end of a statement, and lowers `budget`, the bytes that this turn may write. Returns
    // false if the budget was too small; the same result is then delivered again in the next turn.
    bool on_sql_result(SqlConnection &connection, PGresult &result, size_t &budget);
    // The whole answer has been delivered, and the connection is idle.
    void on_sql_done(SqlConnection &connection);
    // The connection has failed and is closed. `message` is libpq's, and contains the SQLSTATE.
    void on_sql_lost(SqlConnection &connection, const std::string &message);

  private:
    struct Task {
        ApiCall call;
        BuildResponse build_response;
        std::chrono::nanoseconds deadline;
        std::unique_ptr<SqlConnection> connection;
        SqlRows rows = {};
        SqlResult answer = {};
    };
    struct IdleConnection {
        std::unique_ptr<SqlConnection> connection;
        std::chrono::nanoseconds until;
    };

    Task *task_of(const SqlConnection &connection);
    std::unique_ptr<SqlConnection> take_connection();
    std::string too_large() const;
    bool take_rows(Task &task, PGresult &result, size_t &budget);
    void set_error(Task &task, const PGresult &result) const;
    void set_result(Task &task, PGresult &result) const;
    void fail_task(Task &task, SqlResult::End end, std::string error, std::string_view sqlstate = {});
    void finish(Task &task);
    void resume();
    void poll();

    EventLoop &loop_;
    ApiServer &api_;
    std::vector<std::unique_ptr<Task>> tasks_;
    std::vector<IdleConnection> idle_;                     // idle connections; the most recently used is last
    std::vector<std::unique_ptr<SqlConnection>> finished_; // freed by poll(); a callback may still be running
    TimerEvent timer_;
    std::vector<SqlConnection *> ready_; // connections with work to do, in the order of their turns
    TimerEvent turn_;
};

} // namespace pgbalancer
