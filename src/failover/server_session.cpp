#include "failover/server_session.h"

#include "common/clock.h"
#include "common/heartbeat.h"

#include <algorithm>
#include <poll.h>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

// Returns only the first line of a libpq message. Further lines hold hints and the source location.
std::string first_line(std::string_view message) { return std::string(message.substr(0, message.find('\n'))); }

} // namespace

ServerSession::ServerSession(const BackendConfig &server, std::string address, const ServerLogin &login,
                             int server_version)
    : target_(node_target(server, login)), options_(server_version) {
    target_.addresses = std::move(address);
}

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
                watched.push_back(server.awaited());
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

pollfd ServerSession::awaited() const {
    if (stage_ == Stage::awaiting_password) {
        return {.fd = password_.fd(), .events = POLLIN, .revents = 0};
    }
    const short events = connection_.state() == PgConnection::State::wants_write ? POLLOUT : POLLIN;
    return {.fd = connection_.socket(), .events = events, .revents = 0};
}

void ServerSession::begin(Question &question) {
    question.answer = Error{"no answer"};
    question_ = &question;
    if (connection_.state() == PgConnection::State::open) {
        send();
        return;
    }
    if (target_.password_socket.empty()) {
        log_in(target_.password);
        return;
    }
    // PasswordQuestion::refused stays 0. If the server refused the cached password, LoginChecker has already had
    // password_command run again.
    password_.ask(target_.password_socket, target_.password_request());
    stage_ = Stage::awaiting_password;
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
    log_in((*answer)->password.view());
}

void ServerSession::log_in(std::string_view password) {
    const BlockingCall lookup; // without an address, libpq looks the name up
    connection_.start(connect_options(target_, password, "pgbalancer operation", options_.text()), {},
                      PQERRORS_DEFAULT);
    stage_ = Stage::connecting;
    if (!connection_.is_connecting()) {
        fail();
    }
}

void ServerSession::advance() {
    if (stage_ == Stage::awaiting_password) {
        read_password();
    } else if (stage_ == Stage::connecting) {
        continue_login();
    } else {
        read_answer();
    }
}

void ServerSession::continue_login() {
    connection_.continue_login();
    if (connection_.is_connecting()) {
        return;
    }
    const bool is_open = connection_.state() == PgConnection::State::open;
    if (is_open ? options_.note_login(PQserverVersion(connection_.get()))
                : options_.note_refusal(connection_.error())) {
        log_in_again();
    } else if (is_open) {
        send();
    } else {
        fail();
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
        const LibpqAnswer answer(PQgetResult(connection));
        if (!answer) {
            finish();
            return;
        }
        switch (PQresultStatus(answer.get())) {
        case PGRES_TUPLES_OK: result = result_rows(*answer); break;
        case PGRES_COMMAND_OK: result = Rows{}; break;
        default:
            result = Error{.message = first_line(PQresultErrorMessage(answer.get())),
                           .sqlstate = std::string(result_sqlstate(*answer))};
            break;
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
    question_->answer = Error{first_line(connection_.error())};
    close();
    finish();
}

} // namespace pgbalancer
