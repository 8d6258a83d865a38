#include "pgclient/node_connection.h"

#include "pgclient/connection.h"
#include "pgclient/server_text.h"

#include <cerrno>
#include <sys/socket.h>

namespace pgbalancer {

void NodeConnection::open(const NodeTarget &target) {
    stage_ = Stage::connecting;
    accepted_ = answered_ = false;
    looked_up_ = target.lookup != NodeTarget::Lookup::not_needed;
    if (looked_up_ && target.addresses.empty()) {
        close();
        owner_.on_connection_failed({.during = Stage::connecting,
                                     .message = "could not translate host name \"" + target.host + "\" to address"});
        return;
    }
    if (target.password_socket.empty()) {
        log_in(target, target.password);
        return;
    }
    asking_ = std::make_unique<Asking>();
    asking_->target = target;
    ask_for_password(0);
}

void NodeConnection::ask_for_password(uint64_t refused) {
    const NodeTarget &target = asking_->target;
    asking_->answer.ask(target.password_socket, target.password_request(refused));
    patience_.arm<&NodeConnection::on_patience_over>(loop_, target.password_patience.limit, this);
    on_password(0);
}

void NodeConnection::on_password(short) {
    event_.disarm();
    const auto answer = asking_->answer.read();
    if (!answer) {
        event_.arm<&NodeConnection::on_password>(loop_, asking_->answer.fd(), EV_READ, this);
        return;
    }
    patience_.disarm();
    if (!*answer) {
        log_in_without(answer->error().message);
    } else if ((*answer)->number == asking_->number) {
        log_in_without({}); // the server has already refused this password
    } else {
        asking_->number = (*answer)->number;
        log_in(asking_->target, (*answer)->password.view());
    }
}

void NodeConnection::on_patience_over() {
    event_.disarm();
    log_in_without("password_command has not finished yet");
}

// Logs in without a password, which still shows the server's state. If the server has already refused a password,
// reports that refusal instead.
void NodeConnection::log_in_without(std::string problem) {
    if (!asking_->refusal.message.empty()) {
        const Failure refusal = std::move(asking_->refusal);
        close();
        owner_.on_connection_failed(refusal);
        return;
    }
    asking_->problem = std::move(problem);
    log_in(asking_->target, "");
}

// Asks for a new password after a refusal, once per login. The password may have changed since the command printed it.
bool NodeConnection::try_another_password(const Failure &failure) {
    const std::string_view sqlstate = find_sqlstate(failure.message);
    if (asking_ == nullptr || asking_->number == 0 || !asking_->refusal.message.empty() ||
        (sqlstate != "28P01" && sqlstate != "28000")) {
        return false;
    }
    asking_->refusal = failure;
    event_.disarm();
    connection_.close();
    ask_for_password(asking_->number);
    return true;
}

void NodeConnection::log_in(const NodeTarget &target, std::string_view password) {
    connection_.start(
        connect_options(target, password, application_name_, options_ != nullptr ? options_ : usual_options_.text()));
    follow_login();
}

// Sets answered_ if the bytes that libpq will read next come from a PostgreSQL server. libpq's errors cannot show that:
// they have no SQLSTATE, and their texts may be translated.
void NodeConnection::note_answer() {
    // Do not peek while the socket is connecting: recv() would consume the error that libpq is waiting for.
    if (!accepted_) {
        answered_ = false;
        return;
    }
    unsigned char next[2] = {};
    const ssize_t size = recv(connection_.socket(), next, sizeof next, MSG_PEEK | MSG_DONTWAIT);
    if (size < 0 && (errno == EAGAIN || errno == EINTR)) {
        return;
    }
    const bool about_tls = size == 1 && (next[0] == 'S' || next[0] == 'N');
    const bool tls_record = size == 2 && next[0] >= 20 && next[0] <= 23 && next[1] == 3;
    // An error, a request for authentication, or the protocol versions that the server knows.
    const bool message = size == 2 && (next[0] == 'E' || ((next[0] == 'R' || next[0] == 'v') && next[1] == 0));
    // A long certificate arrives in several pieces, which may begin with any byte.
    const bool rest = size > 0 && answered_ && PQstatus(connection_.get()) == CONNECTION_SSL_STARTUP &&
                      PQsslInUse(connection_.get()) != 0;
    answered_ = about_tls || tls_record || message || rest;
}

void NodeConnection::poll_login() {
    event_.disarm();
    note_answer();
    connection_.continue_login();
    // If libpq tries several addresses, accepted_ describes the last one.
    const ConnStatusType status = PQstatus(connection_.get());
    accepted_ = status == CONNECTION_BAD ? accepted_ : status != CONNECTION_STARTED && status != CONNECTION_NEEDED;
    follow_login();
}

// Acts on the state that a step of the login has reached.
void NodeConnection::follow_login() {
    switch (connection_.state()) {
    case PgConnection::State::wants_read: watch(EV_READ); break;
    case PgConnection::State::wants_write: watch(EV_WRITE); break;
    case PgConnection::State::open:
        PQsetnonblocking(connection_.get(), 1);
        server_version_ = PQserverVersion(connection_.get());
        usual_options_.note_login(server_version_); // for the next login, should a timeout end this connection
        address_ = looked_up_ ? PQhostaddr(connection_.get()) : "";
        stage_ = Stage::idle;
        asking_.reset();
        watch(EV_READ);
        owner_.on_connection_open();
        break;
    default: fail(); break;
    }
}

void NodeConnection::ask(const char *statement) { begin_asking(PQsendQuery(connection_.get(), statement) != 0); }

void NodeConnection::ask(const char *statement, std::span<const char *const> values) {
    begin_asking(PQsendQueryParams(connection_.get(), statement, static_cast<int>(values.size()), nullptr,
                                   values.data(), nullptr, nullptr, 0) != 0);
}

void NodeConnection::begin_asking(bool sent) {
    stage_ = Stage::asking;
    if (!sent) {
        fail();
        return;
    }
    watch(EV_READ | EV_WRITE);
}

void NodeConnection::read_answer() {
    PGconn *connection = connection_.get();
    const int unsent = PQflush(connection);
    if (unsent < 0 || PQconsumeInput(connection) == 0) {
        fail();
        return;
    }
    if (PQisBusy(connection) != 0) {
        watch(static_cast<short>(unsent > 0 ? EV_READ | EV_WRITE : EV_READ));
        return;
    }
    const LibpqAnswer answer(PQgetResult(connection));
    if (!answer || PQstatus(connection) == CONNECTION_BAD) {
        fail();
        return;
    }
    // A single statement has a single result, so any further results are discarded.
    while (const LibpqAnswer rest{PQisBusy(connection) == 0 ? PQgetResult(connection) : nullptr}) {
    }
    if (PQtransactionStatus(connection) == PQTRANS_IDLE) {
        stage_ = Stage::idle;
        watch(EV_READ);
    } else {
        close();
    }
    owner_.on_connection_answer(*answer);
}

void NodeConnection::on_io(short) {
    switch (stage_) {
    case Stage::connecting: poll_login(); break;
    case Stage::asking: read_answer(); break;
    case Stage::idle:
        if (!connection_.read_idle_input()) {
            fail();
        }
        break;
    case Stage::closed: break;
    }
}

void NodeConnection::watch(short what) {
    // Re-arm only if the events change, which is rare during an answer. Re-arming costs two system calls.
    if (event_.interest() != what) {
        event_.arm<&NodeConnection::on_io>(loop_, connection_.socket(), what, this);
    }
}

void NodeConnection::fail() {
    Failure failure{.during = stage_,
                    .message = connection_.error(),
                    .needs_password = connection_.needs_password(),
                    .accepted = accepted_,
                    .answered = stage_ == Stage::connecting && answered_};
    if (stage_ == Stage::connecting) {
        usual_options_.note_refusal(failure.message);
    }
    if (try_another_password(failure)) {
        return;
    }
    if (failure.needs_password && asking_ != nullptr) {
        failure.message = asking_->problem;
    }
    close();
    owner_.on_connection_failed(failure);
}

void NodeConnection::close() {
    event_.disarm();
    patience_.disarm();
    connection_.close();
    asking_.reset();
    stage_ = Stage::closed;
}

} // namespace pgbalancer
