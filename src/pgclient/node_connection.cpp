#include "pgclient/node_connection.h"

#include "pgclient/connection.h"
#include "pgclient/server_text.h"

#include <algorithm>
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
        log_in(target, target.password.c_str());
        return;
    }
    asking_ = std::make_unique<Asking>();
    asking_->target = target;
    ask_for_password(0);
}

void NodeConnection::ask_for_password(uint64_t refused) {
    const NodeTarget &target = asking_->target;
    asking_->answer.ask(target.password_socket, {.user = login_name(target.user),
                                                 .host = target.host,
                                                 .port = target.port,
                                                 .database = target.database,
                                                 .refused = refused});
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
        log_in(asking_->target, std::string((*answer)->password.view()).c_str());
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
    connection_.reset();
    ask_for_password(asking_->number);
    return true;
}

void NodeConnection::log_in(const NodeTarget &target, const char *password) {
    // libpq needs one host name for each address in hostaddr.
    std::string hosts = target.host;
    for (auto more = std::ranges::count(target.addresses, ','); more > 0; more--) {
        hosts += "," + target.host;
    }
    const std::string port = std::to_string(target.port);
    const std::string user = login_name(target.user);
    // libpq treats an empty value as not given.
    const char *keywords[] = {"host",        "hostaddr",         "port",    "user",       "password",
                              "dbname",      "application_name", "options", "gssencmode", "sslmode",
                              "sslrootcert", "sslcrl",           "sslcert", "sslkey",     nullptr};
    const ServerTls &tls = target.tls;
    const std::string key = tls.key_name();
    const std::string options = options_ != nullptr ? options_ : usual_options_.text();
    const char *values[] = {
        hosts.c_str(),           target.addresses.c_str(), port.c_str(),     user.c_str(), password,
        target.database.c_str(), application_name_,        options.c_str(),  "disable",    tls.mode_name(),
        tls.ca_cert.c_str(),     tls.crl_file.c_str(),     tls.cert.c_str(), key.c_str(),  nullptr};
    connection_ = begin_login(keywords, values);
    if (PQstatus(connection_.get()) == CONNECTION_BAD) {
        fail();
    } else {
        watch(EV_WRITE);
    }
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
    const ssize_t size = recv(PQsocket(connection_.get()), next, sizeof next, MSG_PEEK | MSG_DONTWAIT);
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

// The socket is unregistered first, because PQconnectPoll() may close it and open another.
void NodeConnection::poll_login() {
    event_.disarm();
    note_answer();
    const PostgresPollingStatusType next = PQconnectPoll(connection_.get());
    // If libpq tries several addresses, accepted_ describes the last one.
    const ConnStatusType status = PQstatus(connection_.get());
    accepted_ = status == CONNECTION_BAD ? accepted_ : status != CONNECTION_STARTED && status != CONNECTION_NEEDED;
    switch (next) {
    case PGRES_POLLING_READING: watch(EV_READ); break;
    case PGRES_POLLING_WRITING: watch(EV_WRITE); break;
    case PGRES_POLLING_OK:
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
    case Stage::idle: read_unasked(); break;
    case Stage::closed: break;
    }
}

void NodeConnection::read_unasked() {
    // Input on an idle connection need not be a failure: the server also sends parameter changes and notices.
    if (PQconsumeInput(connection_.get()) == 0 || PQstatus(connection_.get()) != CONNECTION_OK) {
        fail();
    }
}

void NodeConnection::watch(short what) {
    // Re-arm only if the events change, which is rare during an answer. Re-arming costs two system calls.
    if (event_.interest() != what) {
        event_.arm<&NodeConnection::on_io>(loop_, PQsocket(connection_.get()), what, this);
    }
}

void NodeConnection::fail() {
    Failure failure{.during = stage_,
                    .message = connection_ ? PQerrorMessage(connection_.get()) : "out of memory",
                    .needs_password = connection_ && PQconnectionNeedsPassword(connection_.get()) != 0,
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

bool NodeConnection::is_superuser() const {
    const char *value = PQparameterStatus(connection_.get(), "is_superuser");
    return value != nullptr && std::string_view(value) == "on";
}

void NodeConnection::close() {
    event_.disarm();
    patience_.disarm();
    connection_.reset();
    asking_.reset();
    stage_ = Stage::closed;
}

} // namespace pgbalancer
