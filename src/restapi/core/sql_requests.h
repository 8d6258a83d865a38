// sql_requests.h: an ordinary client connection from the REST API process to pgbalancer's own SQL port. It runs one
// statement at a time and delivers rows as they arrive. Uses libpq and never blocks.
//
// The first statement triggers the login. The worker reports where each statement ran, and cancels a running statement
// when this connection closes (ClientWishes in src/child/protocol/startup.h). No row is larger than
// rest_api_sql_max_size.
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

struct SqlQuestion {
    std::string text;                                    // one statement
    std::vector<std::optional<std::string>> values = {}; // values of $1, $2 …, as text
};

class SqlConnection {
  public:
    // These callbacks may call any member of the SqlConnection, but must not destroy it.
    class Owner {
      public:
        // The connection has work to do. The owner must call go_on() in a later turn of the event loop.
        virtual void on_sql_ready(SqlConnection &connection) = 0;
        // Delivers a row or the end of a statement. `room` is the output budget of this turn in bytes; the owner lowers
        // it. Returns false if the budget was too small; the same result is then delivered again in the next turn.
        virtual bool on_sql_result(SqlConnection &connection, PGresult &result, size_t &room) = 0;
        // The whole answer has been delivered, and the connection is idle.
        virtual void on_sql_done(SqlConnection &connection) = 0;
        // The connection has failed and is closed. `message` is libpq's, with the SQLSTATE (pgclient/server_text.h).
        virtual void on_sql_lost(SqlConnection &connection, const std::string &message) = 0;

      protected:
        ~Owner() = default;
    };

    SqlConnection(EventLoop &loop, Owner &owner) : loop_(loop), owner_(owner) {}

    // Sends a statement, after logging in if needed. The connection must be closed or idle.
    void ask(const Config &config, SqlQuestion question);
    void close();
    // Reads and delivers a limited part of the answer.
    void go_on();

    bool is_open() const { return stage_ != Stage::closed; }
    bool is_logging_in() const { return stage_ == Stage::connecting; }
    // Returns the last value that the worker reported for this parameter, or an empty string.
    std::string_view reported(const char *name) const { return connection_.parameter(name); }
    // Whether the connection can be reused: it is idle, has no changed session state, and holds little memory.
    bool is_as_new() const;

  private:
    enum class Stage { closed, connecting, asking, idle };

    void log_in(const Config &config);
    void on_io(short what);
    void follow_login();
    void send();
    bool read_result(size_t &room);
    void watch(short what);
    void fail();

    EventLoop &loop_;
    Owner &owner_;
    Stage stage_ = Stage::closed;
    SqlQuestion question_;
    size_t largest_row_ = 0; // largest row read so far; libpq never shrinks its buffer
    PgConnection connection_;
    bool has_news_ = false;  // input has been read, but not parsed yet
    LibpqAnswer unfinished_; // a result that exceeded the owner's budget, to be delivered again
    IoEvent event_;          // declared after connection_, so it is unregistered before PQfinish
};

// PART
// API calls that wait for the result of an SQL statement. Runs in the REST API process; nothing blocks.
//
// Each statement runs in an ordinary pgbalancer session, as rest_api_sql_user. A connection whose session state is
// unchanged is kept for reuse for a while. Any other is closed, so that no state leaks from one call to another.
// Closing also cancels the running statement: when the caller disconnects, or the result is too large or too slow.

struct SqlAnswer {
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

class SqlRequests final : private SqlConnection::Owner {
  public:
    class Owner {
      public:
        virtual void on_reply(const ApiCall &call, HttpResponse response) = 0;
        // Returns false if the HTTP client has disconnected.
        virtual bool is_still_waiting(const ApiCall &call) = 0;
        // Returns false if no node accepts writes.
        virtual bool has_primary() const = 0;

      protected:
        ~Owner() = default;
    };
    using Then = HttpResponse (*)(const ApiCall &call, SqlAnswer answer);

    // `loop` and `owner` must outlive this object.
    SqlRequests(EventLoop &loop, Owner &owner) : loop_(loop), owner_(owner) {}

    // Applies `config` to later statements.
    void configure(const Config &config);
    // Runs the statement. Takes ownership of `call`, and answers it with the response that `then` builds.
    void run(ApiCall &call, SqlQuestion question, Then then);

  private:
    struct Task {
        ApiCall call;
        Then then;
        std::chrono::nanoseconds deadline;
        std::unique_ptr<SqlConnection> connection;
        SqlRows rows = {};
        SqlAnswer answer = {};
    };
    struct Kept {
        std::unique_ptr<SqlConnection> connection;
        std::chrono::nanoseconds until;
    };

    void on_sql_ready(SqlConnection &connection) override;
    bool on_sql_result(SqlConnection &connection, PGresult &result, size_t &room) override;
    void on_sql_done(SqlConnection &connection) override;
    void on_sql_lost(SqlConnection &connection, const std::string &message) override;

    Task *task_of(const SqlConnection &connection);
    std::unique_ptr<SqlConnection> take_connection();
    std::string too_large() const;
    bool take_rows(Task &task, PGresult &result, size_t &room);
    void note_error(Task &task, const PGresult &result) const;
    void note_end(Task &task, PGresult &result) const;
    void give_up(Task &task, SqlAnswer::End end, std::string error, std::string_view sqlstate = {});
    void finish(Task &task);
    void go_on();
    void look();

    EventLoop &loop_;
    Owner &owner_;
    Config config_;
    std::vector<std::unique_ptr<Task>> tasks_;
    std::vector<Kept> kept_;                               // idle connections; the most recently used is last
    std::vector<std::unique_ptr<SqlConnection>> finished_; // freed by look(); a callback may still be running
    TimerEvent timer_;
    std::vector<SqlConnection *> ready_; // connections with work to do, in the order of their turns
    TimerEvent turn_;
};

} // namespace pgbalancer
