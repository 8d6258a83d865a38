// sql_connection.h: an ordinary client connection from the REST API process to pgbalancer's own SQL port. It runs one
// statement at a time and delivers rows as they arrive. Uses libpq and never blocks.
//
// The first statement triggers the login. The worker reports where each statement ran, and cancels a running statement
// when this connection closes (ClientWishes in src/child/protocol/startup.h). No row is larger than
// rest_api_sql_max_size.
#pragma once

#include "common/event_loop.h"
#include "config/config.h"
#include "pgclient/connection.h"

#include <cstddef>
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

} // namespace pgbalancer
