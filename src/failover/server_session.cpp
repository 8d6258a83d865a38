#include "failover/server_session.h"

#include "common/clock.h"
#include "common/heartbeat.h"
#include "common/number_text.h"
#include "pgclient/environment.h"

#include <algorithm>
#include <poll.h>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

using Answer = std::unique_ptr<PGresult, decltype([](PGresult *r) { PQclear(r); })>;

// Returns only the first line of a libpq message. Further lines hold hints and the source location.
std::string first_line(const char *message) {
    const std::string_view text = message == nullptr ? "" : message;
    return std::string(text.substr(0, text.find('\n')));
}

Rows rows_of(const PGresult &answer) {
    Rows rows(static_cast<size_t>(PQntuples(&answer)));
    for (size_t row = 0; row < rows.size(); row++) {
        for (int column = 0; column < PQnfields(&answer); column++) {
            rows[row].emplace_back(PQgetvalue(&answer, static_cast<int>(row), column));
        }
    }
    return rows;
}

} // namespace

ServerSession::ServerSession(const BackendConfig &server, std::string address, ServerLogin login, int server_version)
    : host_(server.hostname), address_(std::move(address)), port_(std::to_string(server.port)),
      login_(std::move(login)), tls_(tls_to(server)), options_(server_version) {}

Result<Rows> ServerSession::ask(const std::string &statement, std::chrono::milliseconds timeout) {
    Question question{.server = this, .statement = statement};
    ask_all(std::span(&question, 1), timeout);
    return std::move(question.answer);
}

void ServerSession::ask_all(std::span<Question> questions, std::chrono::milliseconds timeout) {
    const auto deadline = monotonic_now() + timeout;
    for (Question &question : questions) {
        question.server->begin(question);
    }
    std::vector<pollfd> watched;
    for (;;) {
        watched.clear();
        for (const Question &question : questions) {
            const ServerSession &server = *question.server;
            if (server.question_ != nullptr) {
                watched.push_back({.fd = server.awaited(), .events = server.wanted_, .revents = 0});
            }
        }
        const auto left = std::chrono::ceil<std::chrono::milliseconds>(deadline - monotonic_now());
        if (watched.empty() || left <= 0ms) {
            break;
        }
        // Do not block if a descriptor is -1. libpq has then closed its socket without reporting it yet, or the
        // password request has failed.
        const bool closed = std::ranges::any_of(watched, [](const pollfd &one) { return one.fd < 0; });
        heartbeat();
        poll(watched.data(), watched.size(), closed ? 0 : static_cast<int>(std::min(left, kHeartbeatPeriod).count()));
        size_t at = 0;
        for (Question &question : questions) {
            if (question.server->question_ == nullptr) {
                continue;
            }
            const pollfd &one = watched[at++];
            if (one.fd < 0 || one.revents != 0) {
                question.server->advance();
            }
        }
    }
    for (Question &question : questions) {
        if (question.server->question_ != nullptr) {
            question.server->close();
            question.answer = Error{"the server did not answer in time"};
            question.server->finish();
        }
    }
}

void ServerSession::begin(Question &question) {
    question.answer = Error{"no answer"};
    question_ = &question;
    if (connection_) {
        send();
        return;
    }
    if (login_.password_socket.empty()) {
        log_in(login_.password.c_str());
        return;
    }
    // PasswordQuestion::refused stays 0. If the server refused the cached password, LoginChecker has already had
    // password_command run again.
    password_.ask(login_.password_socket, {.user = login_name(login_.user),
                                           .host = host_,
                                           .port = number_or_zero<uint16_t>(port_),
                                           .database = login_.database});
    stage_ = Stage::awaiting_password;
    wanted_ = POLLIN;
}

void ServerSession::read_password() {
    const auto answer = password_.read();
    if (!answer) {
        return;
    }
    if (!*answer) {
        question_->answer = answer->error();
        finish();
        return;
    }
    log_in(std::string((*answer)->password.view()).c_str());
}

void ServerSession::log_in(const char *password) {
    const std::string user = login_name(login_.user);
    const std::string key = tls_.key_name();
    const std::string options = options_.text();
    // libpq treats an empty value as not given.
    const char *keywords[] = {"host",   "hostaddr",         "port",       "user",    "password",
                              "dbname", "application_name", "gssencmode", "sslmode", "sslrootcert",
                              "sslcrl", "sslcert",          "sslkey",     "options", nullptr};
    const char *values[] = {
        host_.c_str(),           address_.c_str(),       port_.c_str(), user.c_str(),     password,
        login_.database.c_str(), "pgbalancer operation", "disable",     tls_.mode_name(), tls_.ca_cert.c_str(),
        tls_.crl_file.c_str(),   tls_.cert.c_str(),      key.c_str(),   options.c_str(),  nullptr};
    const BlockingCall lookup; // without an address, libpq looks the name up
    connection_.reset(PQconnectStartParams(keywords, values, 0));
    stage_ = Stage::connecting;
    wanted_ = POLLOUT;
    if (!connection_ || PQstatus(connection_.get()) == CONNECTION_BAD) {
        fail();
    }
}

void ServerSession::advance() {
    if (stage_ == Stage::awaiting_password) {
        read_password();
    } else if (stage_ == Stage::connecting) {
        poll_login();
    } else {
        read_answer();
    }
}

void ServerSession::poll_login() {
    switch (PQconnectPoll(connection_.get())) {
    case PGRES_POLLING_READING: wanted_ = POLLIN; break;
    case PGRES_POLLING_WRITING: wanted_ = POLLOUT; break;
    case PGRES_POLLING_OK:
        if (options_.note_login(PQserverVersion(connection_.get()))) {
            log_in_again();
            break;
        }
        PQsetNoticeProcessor(
            connection_.get(), [](void *, const char *) {}, nullptr);
        send();
        break;
    default:
        if (options_.note_refusal(PQerrorMessage(connection_.get()))) {
            log_in_again();
        } else {
            fail();
        }
        break;
    }
}

// Reconnects with the session options that suit this server.
void ServerSession::log_in_again() {
    close();
    begin(*question_);
}

// Sending does not block, because the statements are short enough for the socket's buffer.
void ServerSession::send() {
    stage_ = Stage::asking;
    wanted_ = POLLIN;
    if (PQsendQuery(connection_.get(), question_->statement.c_str()) == 0) {
        fail();
    }
}

void ServerSession::read_answer() {
    PGconn *connection = connection_.get();
    if (PQconsumeInput(connection) == 0) {
        fail();
        return;
    }
    // The end of the response may arrive later than its result, so the result is stored until then.
    Result<Rows> &result = question_->answer;
    while (PQisBusy(connection) == 0) {
        const Answer answer(PQgetResult(connection));
        if (!answer) {
            finish();
            return;
        }
        switch (PQresultStatus(answer.get())) {
        case PGRES_TUPLES_OK: result = rows_of(*answer); break;
        case PGRES_COMMAND_OK: result = Rows{}; break;
        default: {
            const char *sqlstate = PQresultErrorField(answer.get(), PG_DIAG_SQLSTATE);
            result = Error{.message = first_line(PQresultErrorMessage(answer.get())),
                           .sqlstate = sqlstate == nullptr ? "" : sqlstate};
            break;
        }
        }
        // Finish now after a FATAL: no more data follows, and libpq may already have closed the socket that is polled.
        const char *severity = PQresultErrorField(answer.get(), PG_DIAG_SEVERITY_NONLOCALIZED);
        if (PQstatus(connection) == CONNECTION_BAD || (severity != nullptr && std::string_view(severity) == "FATAL")) {
            close();
            finish();
            return;
        }
    }
    if (PQstatus(connection) == CONNECTION_BAD) {
        fail();
    }
}

void ServerSession::finish() {
    stage_ = Stage::idle;
    question_ = nullptr;
}

void ServerSession::fail() {
    question_->answer = Error{connection_ ? first_line(PQerrorMessage(connection_.get())) : "out of memory"};
    close();
    finish();
}

} // namespace pgbalancer
