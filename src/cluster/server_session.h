// server_session.h: asks a server as cluster_admin_user, one statement at a time, and blocks until the answer or a
// deadline; several servers can be asked at once. Process of an operation only.
#pragma once

#include "common/result.h"
#include "config/config.h"
#include "server/asked_password.h"
#include "server/logins.h"
#include "server/server_tls.h"
#include "server/session_options.h"

#include <chrono>
#include <libpq-fe.h>
#include <memory>
#include <span>
#include <string>
#include <vector>

namespace pgbalancer {

using Rows = std::vector<std::vector<std::string>>; // NULL is empty

class ServerSession {
  public:
    // `address`: what the server's host name stands for, so that it need not be looked up again; empty = not known.
    // `server_version`: as seen last, which saves a login; 0 = not known.
    ServerSession(const BackendConfig &server, std::string address, ServerLogin login, int server_version = 0);

    // Connects first where there is no connection. After a failure there is none.
    Result<Rows> ask(const std::string &statement, std::chrono::milliseconds timeout);

    struct Question {
        ServerSession *server;
        std::string statement;
        Result<Rows> answer = Error{};
    };
    // All at once; what has not been answered in time has failed.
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
    // To be waited for; -1: there is nothing to wait for.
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
    short wanted_ = 0; // poll()'s events
    Question *question_ = nullptr;
};

} // namespace pgbalancer
