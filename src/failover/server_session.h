// server_session.h: a blocking connection to a server as cluster_admin_user. It runs one statement at a time, with a
// deadline. Several servers can be queried in parallel. Only an operation's process uses it.
#pragma once

#include "common/result.h"
#include "config/config.h"
#include "pgclient/asked_password.h"
#include "pgclient/logins.h"
#include "pgclient/server_tls.h"
#include "pgclient/session_options.h"

#include <chrono>
#include <libpq-fe.h>
#include <memory>
#include <span>
#include <string>
#include <vector>

namespace pgbalancer {

using Rows = std::vector<std::vector<std::string>>; // SQL NULL becomes an empty string

class ServerSession {
  public:
    // `address` is the resolved address of the server's host name, which saves a lookup; empty if unknown.
    // `server_version` is the version seen last, which saves a second login; 0 if unknown.
    ServerSession(const BackendConfig &server, std::string address, ServerLogin login, int server_version = 0);

    // Runs the statement, and connects first if necessary. A timeout or a connection failure closes the connection.
    Result<Rows> ask(const std::string &statement, std::chrono::milliseconds timeout);

    struct Question {
        ServerSession *server;
        std::string statement;
        Result<Rows> answer = Error{};
    };
    // Runs all statements in parallel. A statement that is not answered within `timeout` gets an error as its answer.
    static void ask_all(std::span<Question> questions, std::chrono::milliseconds timeout);

    void close() { connection_.reset(); }

  private:
    enum class Stage { idle, awaiting_password, connecting, asking };
    struct Finish {
        void operator()(PGconn *connection) const { PQfinish(connection); }
    };

    void begin(Question &question);
    void read_password();
    void log_in(const char *password);
    void advance();
    // Returns the file descriptor to wait for, or -1 if there is none.
    int awaited() const { return stage_ == Stage::awaiting_password ? password_.fd() : PQsocket(connection_.get()); }
    void poll_login();
    void log_in_again();
    void send();
    void read_answer();
    void finish();
    void fail();

    std::string host_;
    std::string address_;
    std::string port_;
    ServerLogin login_;
    AskedPassword password_;
    ServerTls tls_;
    SessionOptions options_;
    std::unique_ptr<PGconn, Finish> connection_;
    Stage stage_ = Stage::idle;
    short wanted_ = 0; // the events to wait for with poll()
    Question *question_ = nullptr;
};

} // namespace pgbalancer
