// server_session.h: a blocking connection to a server as cluster_admin_user. It runs one statement at a time, with a
// deadline. Several servers can be queried in parallel. Only an operation's process uses it.
#pragma once

#include "common/result.h"
#include "config/config.h"
#include "pgclient/connection.h"

#include <chrono>
#include <poll.h>
#include <span>
#include <string>
#include <string_view>

namespace pgbalancer {

class ServerSession {
  public:
    // `address` is the resolved address of the server's host name, which saves a lookup; empty if unknown.
    // `server_version` is the version seen last, which saves a second login; 0 if unknown.
    ServerSession(const BackendConfig &server, std::string address, const ServerLogin &login, int server_version = 0);

    // Runs the statement, and connects first if necessary. A timeout or a connection failure closes the connection.
    Result<Rows> ask(const std::string &statement, std::chrono::milliseconds timeout);

    struct Question {
        ServerSession *server;
        std::string statement;
        Result<Rows> answer = Error{};
    };
    // Runs all statements in parallel. A statement that is not answered within `timeout` gets an error as its answer.
    static void ask_all(std::span<Question> questions, std::chrono::milliseconds timeout);

    void close() { connection_.close(); }

  private:
    enum class Stage { idle, awaiting_password, connecting, asking };

    void begin(Question &question);
    void read_password();
    void log_in(std::string_view password);
    void advance();
    // Returns what to wait for. The descriptor is -1 if there is none.
    pollfd awaited() const;
    void continue_login();
    void log_in_again();
    void send();
    void read_answer();
    void finish();
    void fail();

    NodeTarget target_;
    AskedPassword password_;
    SessionOptions options_;
    PgConnection connection_;
    Stage stage_ = Stage::idle;
    Question *question_ = nullptr;
};

} // namespace pgbalancer
