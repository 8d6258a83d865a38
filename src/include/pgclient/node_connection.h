// node_connection.h: a non-blocking libpq connection. It logs in, runs one statement at a time, and reports when the
// server closes it.
//
// The owner interprets answers and failures, and handles retries and timeouts; close() aborts whatever is in progress.
// An idle connection is watched too, so a server that exits is noticed as soon as its connections close. The health
// process and the workers use this class.
#pragma once

#include "common/event_loop.h"
#include "pgclient/connection.h"
#include "pgclient/logins.h"

#include <chrono>
#include <cstdint>
#include <memory>
#include <span>
#include <string>

namespace pgbalancer {

class NodeConnection {
  public:
    enum class Stage { closed, connecting, asking, idle };
    struct Failure {
        Stage during = Stage::closed;
        std::string message;         // libpq's error text, including the SQLSTATE (server_error.h)
        bool needs_password = false; // the server asked for one and there was none
        bool accepted = false;       // the other end accepted the connection, even if the login then failed
        // The login failed because of something that a PostgreSQL server sent, such as its certificate or a refusal
        // of TLS. False if the other end only closed the connection, as a proxy without a server does.
        bool answered = false;
    };
    // These callbacks may call any method of the connection.
    class Owner {
      public:
        virtual void on_connection_open() = 0;
        // Receives the statement's first result. The connection is idle again, or closed if it is no longer usable.
        virtual void on_connection_answer(const PGresult &answer) = 0;
        // The connection has failed and is now closed. close() does not cause this call.
        virtual void on_connection_failed(const Failure &failure) = 0;

      protected:
        ~Owner() = default;
    };

    // `options` holds the settings for each login, in the format of PGOPTIONS. If null, session_options.h supplies
    // them.
    NodeConnection(EventLoop &loop, const char *application_name, Owner &owner, const char *options = nullptr)
        : loop_(loop), application_name_(application_name), options_(options), owner_(owner) {}

    // See SessionOptions::keep_search_path(). Takes effect at the next login.
    void keep_search_path() { usual_options_.keep_search_path(); }

    // Starts a login. The connection must be closed. May call on_connection_failed() before it returns.
    void open(const NodeTarget &target);
    // Sends a statement. The connection must be idle. May call on_connection_failed() before it returns.
    void ask(const char *statement);
    // Sends a statement with text values for $1, $2, …
    void ask(const char *statement, std::span<const char *const> values);
    void close();

    Stage stage() const { return stage_; }
    int server_version() const { return server_version_; }  // PQserverVersion() of the last login
    const std::string &address() const { return address_; } // address of the last login; empty if no lookup was needed
    bool is_superuser() const { return connection_.parameter("is_superuser") == "on"; }

  private:
    // State of a login whose password comes from password_command.
    struct Asking {
        NodeTarget target;
        AskedPassword answer;
        uint64_t number = 0; // IssuedPassword::number of the password being tried
        std::string problem; // why no password is available
        Failure refusal;     // the server's refusal of the previous password
    };

    void ask_for_password(uint64_t refused);
    void on_password(short what);
    void on_patience_over();
    void log_in_without(std::string problem);
    void log_in(const NodeTarget &target, std::string_view password);
    bool try_another_password(const Failure &failure);
    void on_io(short what);
    void note_answer();
    void poll_login();
    void read_answer();
    void follow_login();
    void begin_asking(bool sent);
    void watch(short what);
    void fail();

    EventLoop &loop_;
    const char *application_name_;
    const char *options_;
    SessionOptions usual_options_;
    Owner &owner_;
    Stage stage_ = Stage::closed;
    int server_version_ = 0;
    bool looked_up_ = false;
    bool accepted_ = false;
    bool answered_ = false;
    std::string address_;
    PgConnection connection_;
    std::unique_ptr<Asking> asking_; // null unless a login with password_command is in progress
    IoEvent event_; // declared after connection_ and asking_, so it is unregistered before their sockets close
    TimerEvent patience_;
};

} // namespace pgbalancer
