// sql_requests.h: API calls that wait for the result of an SQL statement. Runs in the REST API process; nothing blocks.
//
// Each statement runs in an ordinary pgbalancer session, as rest_api_sql_user. A connection whose session state is
// unchanged is kept for reuse for a while. Any other is closed, so that no state leaks from one call to another.
// Closing also cancels the running statement: when the caller disconnects, or the result is too large or too slow.
#pragma once

#include "common/event_loop.h"
#include "config/config.h"
#include "restapi/core/api_call.h"
#include "restapi/core/sql_connection.h"
#include "restapi/core/sql_rows.h"

#include <chrono>
#include <functional>
#include <memory>
#include <string>
#include <vector>

namespace pgbalancer {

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
