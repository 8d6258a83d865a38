// node_connection.h: a libpq connection that never blocks: logging in, asking one statement at a time, noticing its
// end.
//
// What an end or an answer means, when to try again and for how long is for its owner to decide; so are time-outs:
// close() ends anything that is under way. Watched while it is idle, too: a server that goes away is noticed when its
// connections close. In the processes of health and of workers.
#pragma once

#include "common/event_loop.h"
#include "server/asked_password.h"
#include "server/libpq_handles.h"
#include "server/server_tls.h"
#include "server/session_options.h"

#include <chrono>
#include <cstdint>
#include <memory>
#include <span>
#include <string>

namespace pgbalancer {

// How long a login waits for its password: says nothing of where it leads.
struct PasswordPatience {
    std::chrono::milliseconds limit{0};
    bool operator==(const PasswordPatience &) const { return true; }
};

// Where and as whom. Empty user: see login_name().
struct NodeTarget {
    std::string host;
    uint16_t port = 0;
    std::string user;
    std::string password;
    std::string database;
    ServerTls tls = {};
    // A host name is looked up by whoever owns the target (address_book.h). Numeric addresses, joined by commas.
    enum class Lookup : uint8_t { not_needed, pending, done } lookup = Lookup::not_needed;
    std::string addresses = {};
    // Not empty: password_command prints the password (asked_password.h). It is waited for no longer than this: then
    // the server is spoken to without one, lest the command's fault look like the server's.
    std::string password_socket = {};
    PasswordPatience password_patience = {};
    bool operator==(const NodeTarget &) const = default;
};

class NodeConnection {
  public:
    enum class Stage { closed, connecting, asking, idle };
    struct Failure {
        Stage during = Stage::closed;
        std::string message;         // libpq's own, with the SQLSTATE in it (server_error.h)
        bool needs_password = false; // the server asked for one and there was none
        bool accepted = false;       // somebody listens there, whatever became of the login
        // The login failed because of something that a PostgreSQL server sent, such as its certificate or a refusal
        // of TLS. False if the other end only closed the connection, as a proxy without a server does.
        bool answered = false;
    };
    // Any member of the connection may be called from within these.
    class Owner {
      public:
        virtual void on_connection_open() = 0;
        // The first result of the statement. The connection is idle again, or closed if it is not in order any more.
        virtual void on_connection_answer(const PGresult &answer) = 0;
        // Closed, but not by close().
        virtual void on_connection_failed(const Failure &failure) = 0;

      protected:
        ~Owner() = default;
    };

    // `options`: settings for each login, as psql takes them in PGOPTIONS; null = those of session_options.h.
    NodeConnection(EventLoop &loop, const char *application_name, Owner &owner, const char *options = nullptr)
        : loop_(loop), application_name_(application_name), options_(options), owner_(owner) {}

    // See SessionOptions. Holds from the next login on.
    void keep_search_path() { usual_options_.keep_search_path(); }

    // Closed only. May report a failure from within.
    void open(const NodeTarget &target);
    // Idle only. May report a failure from within.
    void ask(const char *statement);
    // With values for $1, $2, … as texts.
    void ask(const char *statement, std::span<const char *const> values);
    void close();

    Stage stage() const { return stage_; }
    int server_version() const { return server_version_; }  // PQserverVersion() of the last login
    const std::string &address() const { return address_; } // which of several that one was at; empty without lookup
    bool is_superuser() const;                              // of a connection that is open

  private:
    // A login whose password is asked for.
    struct Asking {
        NodeTarget target;
        AskedPassword answer;
        uint64_t number = 0; // of the password that is tried
        std::string problem; // why there is none
        Failure refusal;     // of the one before
    };

    void ask_for_password(uint64_t refused);
    void on_password(short what);
    void on_patience_over();
    void log_in_without(std::string problem);
    void log_in(const NodeTarget &target, const char *password);
    bool try_another_password(const Failure &failure);
    void on_io(short what);
    void note_answer();
    void poll_login();
    void read_answer();
    void read_unasked();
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
    LibpqConnection connection_;
    std::unique_ptr<Asking> asking_; // null: the password is known
    IoEvent event_;                  // after both: unregistered before PQfinish
    TimerEvent patience_;
};

} // namespace pgbalancer
