#include "child/server/server_login.h"

#include "child/base/worker_state.h"
#include "child/login/passwords.h"
#include "child/pool/pool.h"
#include "child/protocol/wire.h"
#include "child/server/connection_log.h"
#include "child/server/server_connection.h"
#include "child/server/server_startup.h"
#include "common/clock.h"
#include "common/log.h"
#include "common/tcp_timeouts.h"
#include "common/text.h"
#include "pgclient/server_text.h"

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <sys/socket.h>
#include <utility>
#include <variant>

namespace pgbalancer {

namespace {

enum AuthenticationRequest : uint32_t {
    kAuthOk = 0,
    kAuthCleartextPassword = 3,
    kAuthMd5Password = 5,
    kAuthSasl = 10,
    kAuthSaslContinue = 11,
    kAuthSaslFinal = 12,
};

constexpr size_t kMaxLoginMessageBytes = 65536;

constexpr size_t kMaxWarningBytes = 8192; // of all warnings of one login

// No process id on Linux or BSD is this high. Of the random numbers that proxies send instead, 999 in 1,000 are.
constexpr uint32_t kProcessIdLimit = 1U << 22;

// Returns the ErrorResponse as PostgreSQL would have sent it; see login_sqlstate().
std::string restored_refusal(std::string_view body) {
    const ServerReport error = read_report(body);
    std::string message;
    if (const std::string_view sqlstate = login_sqlstate(error.sqlstate, error.message); sqlstate != error.sqlstate) {
        append_error(message, "FATAL", sqlstate, error.message);
    }
    return message.empty() ? std::string(body) : message.substr(kHeaderBytes);
}

std::string as_sentence(std::string text) {
    if (!text.empty()) {
        text.front() = static_cast<char>(::toupper(static_cast<unsigned char>(text.front())));
        text += '.';
    }
    return text;
}

} // namespace

LoginToServer::Outcome LoginToServer::fail(std::string message, std::string_view sqlstate) {
    failure_ = {std::move(message), std::string(sqlstate)};
    return Outcome::failed;
}

LoginToServer::Outcome LoginToServer::protocol_violation(std::string_view what) {
    failure_ = {std::string(what), "08P01"};
    return Outcome::violation;
}

LoginToServer::Outcome LoginToServer::take(char type, std::string_view body, std::string &answer) {
    was_accepted_ = was_accepted_ || type == 'R';
    if (pid_query_ == PidQuery::sent && (type == 'T' || type == 'D' || type == 'C' || type == 'E')) {
        return on_pid_reply(type, body);
    }
    switch (type) {
    case 'R': return on_authentication(body, answer);
    case 'S': {
        FieldReader fields(body);
        const std::string_view name = fields.string();
        const std::string_view value = fields.string();
        if (!fields.ok()) {
            return protocol_violation("malformed ParameterStatus");
        }
        reported_.push_back({std::string(name), std::string(value)});
        return Outcome::resume;
    }
    case 'K':
        if (auto key = CancelKey::read(body)) {
            cancel_key_ = std::move(*key);
            process_id_ = cancel_key_.pid;
            return Outcome::resume;
        }
        return protocol_violation("malformed BackendKeyData");
    case 'E': return Outcome::refused;
    case 'N':
        if (read_report(body).severity == "WARNING" && warnings_.size() + body.size() <= kMaxWarningBytes) {
            MessageWriter(warnings_).begin('N').bytes(body).end();
        }
        return Outcome::resume;
    case 'v': return Outcome::resume; // the length of the cancel key shows the result
    case 'Z': return on_ready(answer);
    default: return protocol_violation("unexpected message during login");
    }
}

LoginToServer::Outcome LoginToServer::on_ready(std::string &answer) {
    if (lacks_proof()) {
        return protocol_violation("login finished before the server proved its identity");
    }
    if (pid_query_ == PidQuery::always || (pid_query_ == PidQuery::if_implausible && process_id_ >= kProcessIdLimit)) {
        pid_query_ = PidQuery::sent;
        append_query(answer, "SELECT pg_catalog.pg_backend_pid()");
        return Outcome::resume;
    }
    return Outcome::done;
}

// If the query fails, the process id of BackendKeyData stays.
LoginToServer::Outcome LoginToServer::on_pid_reply(char type, std::string_view body) {
    if (FieldReader row(body); type == 'D' && row.u16() == 1) {
        process_id_ = parse_number<uint32_t>(row.bytes(row.u32())).value_or(process_id_);
    }
    return type == 'E' && read_report(body).fatal() ? Outcome::refused : Outcome::resume;
}

LoginToServer::Outcome LoginToServer::on_authentication(std::string_view body, std::string &answer) {
    FieldReader fields(body);
    const uint32_t code = fields.u32();
    if (!fields.ok()) {
        return protocol_violation("malformed authentication request");
    }
    const Secret *secret = secret_ ? &*secret_ : nullptr;
    const auto *verifier = secret == nullptr ? nullptr : std::get_if<ScramVerifier>(secret);
    const bool have_key = verifier != nullptr && keys_.client_key(*verifier) != nullptr;
    const auto can_answer = [&](ServerAuthRequest request) {
        const Status decision = decide_server_auth(request, secret, have_key);
        if (!decision) {
            (void)fail(decision.error().message, "28000");
        }
        return static_cast<bool>(decision);
    };
    MessageWriter w(answer);
    switch (code) {
    case kAuthOk:
        return lacks_proof() ? protocol_violation("AuthenticationOk received before the server proved its identity")
                             : Outcome::resume;
    case kAuthCleartextPassword:
        if (!can_answer(ServerAuthRequest::cleartext_password)) {
            return Outcome::failed;
        }
        w.begin('p').string(std::get<PlainSecret>(*secret).password.view()).end();
        return Outcome::resume;
    case kAuthMd5Password: {
        if (!can_answer(ServerAuthRequest::md5_password)) {
            return Outcome::failed;
        }
        const std::string_view given = fields.bytes(4);
        if (!fields.ok()) {
            return protocol_violation("malformed authentication request");
        }
        Md5Salt salt{};
        std::ranges::copy(given, salt.begin());
        const auto response = md5_response(*secret, user_, salt);
        if (!response) {
            return fail(response.error().message, "28000");
        }
        w.begin('p').string(response->view()).end();
        return Outcome::resume;
    }
    case kAuthSasl:
        if (!can_answer(ServerAuthRequest::sasl_scram)) {
            return Outcome::failed;
        }
        scram_ = std::make_unique<ScramClient>(*secret, keys_);
        [[fallthrough]];
    case kAuthSaslContinue:
    case kAuthSaslFinal: return on_sasl(code, fields.rest(), answer);
    default: return fail("the server asks for an authentication method that is not supported", "28000");
    }
}

LoginToServer::Outcome LoginToServer::on_sasl(uint32_t code, std::string_view data, std::string &answer) {
    if (scram_ == nullptr) {
        return protocol_violation("SASL message out of order");
    }
    if (code == kAuthSaslFinal) {
        const Status verified = scram_->on_final(data);
        return verified ? Outcome::resume : fail(verified.error().message, "08P01");
    }
    const auto response = code == kAuthSasl ? scram_->on_mechanisms(data) : scram_->on_continue(data);
    if (!response) {
        return fail(response.error().message, "08P01");
    }
    MessageWriter(answer).begin('p').bytes(*response).end();
    return Outcome::resume;
}

static bool is_citus_standby(const SharedState &shared, int node) {
    NodePosition position;
    NodeSnapshot snapshot;
    return node != kPlainNode && shared.read_position(node, position) && position.has_citus &&
           shared.read_node(node, snapshot) && snapshot.is_in_recovery();
}

// Citus sends a subquery's result to the coordinator's address, which is the primary's. A standby that reads its own
// copy of a reference table then finds no such result, and answers as if it were empty. So it must not read that copy.
std::string make_startup_packet(const Pool &pool, const ParameterSet &settings, bool with_options,
                                bool for_citus_standby) {
    StartupSettings all = pool.target().settings; // the session's own come later, and so win
    if (for_citus_standby) {
        all.emplace_back("citus.enable_local_execution", "off");
    }
    for (const auto &entry : settings.entries()) {
        ParameterSet::Entry given = setting_in_statement(entry.value);
        all.emplace_back(std::move(given.name), std::move(given.value));
    }
    return write_startup_packet(pool.user(), pool.database(), all, with_options);
}

// -- The steps of opening a ServerConnection.

void ServerConnection::open(const NodeSnapshot &node, const ParameterSetRef &startup,
                            std::optional<DnsClient::Addresses> addresses) {
    // Usually only the user and the database are sent. Each session applies its own settings when it gets the lease.
    if (!startup->empty()) {
        settings_.set_startup_settings(startup);
        set_settings(startup);
        pool_.mark_not_uniform();
    }
    const bool with_options = subpool_of(*this).logins.takes_options(worker_.now_ms());
    begin_opening(node, make_startup_packet(pool_, *startup, with_options, is_citus_standby(worker_.shared(), node_)),
                  std::move(addresses));
}

void ServerConnection::open_replication(const NodeSnapshot &node, std::string startup_packet,
                                        DnsClient::Addresses addresses) {
    pass_through_ = true;
    begin_opening(node, std::move(startup_packet), std::move(addresses));
}

void ServerConnection::open_for(ConnectionOwner &owner, const NodeSnapshot &node, std::string packet,
                                DnsClient::Addresses addresses) {
    owner_ = &owner;
    begin_opening(node, std::move(packet), std::move(addresses));
}

void ServerConnection::begin_opening(const NodeSnapshot &node, std::string startup_packet,
                                     std::optional<DnsClient::Addresses> addresses) {
    node_host_ = node.where();
    node_port_ = node.port;
    expected_server_ = node.server;
    node_moves_ = node.moves;
    LoginHistory &history = subpool_of(*this).logins;
    if (NodeObservation seen;
        node_ != kPlainNode && worker_.shared().read_observation(node_, seen) && seen.server_version != 0) {
        history.note_major_version(seen.server_version / 10000);
    }
    opening_ = make_opening(std::move(startup_packet));
    opening_->protocol = history.protocol(worker_.now_ms());
    opening_->connector = has_owner() ? worker_.connectors().with_home_files(connector()) : connector();
    opening_->host = opening_->connector != nullptr ? opening_->connector->host() : node.hostname.view();
    opening_->encrypts = opening_->connector != nullptr && opening_->connector->begins_encrypted();
    opening_->addresses = std::move(addresses);
    publish_info(pass_through_ ? pin_reason_text(kPinnedByReplication) : std::string_view());
    publish_lease();
    if (has_owner() ? owner_->asks_password_command : uses_password_command(worker_.config(), pool_.user())) {
        request_password();
    } else {
        resolve_host();
    }
}

std::unique_ptr<Opening> ServerConnection::make_opening(std::string startup_packet) const {
    const Secret *secret = !has_owner()     ? worker_.secret_of(pool_.name(), pool_.user())
                           : owner_->secret ? &*owner_->secret
                                            : nullptr;
    return std::make_unique<Opening>(pool_.user(), secret, worker_.keys(), std::move(startup_packet));
}

// Abandons the current attempt and returns the state for repeating the login from the first packet.
std::unique_ptr<Opening> ServerConnection::make_opening_again(std::string_view refusal) {
    auto again = make_opening(std::move(opening_->startup_packet));
    again->connector = opening_->connector;
    again->encrypts = opening_->encrypts;
    again->protocol = opening_->protocol;
    again->lowered_protocol = opening_->lowered_protocol;
    again->dropped_options = opening_->dropped_options;
    again->skips_pid_query = opening_->skips_pid_query;
    again->second = opening_->second;
    again->renewed = opening_->renewed;
    again->host = std::move(opening_->host);
    again->addresses = std::move(opening_->addresses);
    again->issued = std::move(opening_->issued);
    if (again->issued.number != 0) {
        again->login.use_password(again->issued.password);
    }
    again->refusal = refusal;
    io_.disarm();
    tls_.reset();
    pending_.clear();
    broken_ = false;
    return again;
}

void ServerConnection::request_password() {
    opening_->password.ask(password_socket(worker_.config().work_dir), {.user = pool_.user(),
                                                                        .host = opening_->host,
                                                                        .port = node_port_,
                                                                        .database = pool_.database(),
                                                                        .refused = opening_->issued.number});
    on_password(0);
}

void ServerConnection::on_password(short) {
    opening_->asking.disarm();
    if (state_ != State::resolving) {
        return;
    }
    auto answer = opening_->password.read();
    if (!answer) {
        opening_->asking.arm<&ServerConnection::on_password>(worker_.loop(), opening_->password.fd(), EV_READ, this);
        return;
    }
    if (opening_->renewed && (!*answer || (*answer)->number == opening_->issued.number)) {
        login_refused(std::string(opening_->refusal)); // password_command has no newer password
        return;
    }
    if (!*answer) { // as in pgbalancer's other own logins, an owner's user may need no password
        has_owner() ? resolve_host() : fail_login(answer->error().message, answer->error().sqlstate);
        return;
    }
    opening_->issued = std::move(**answer);
    opening_->login.use_password(opening_->issued.password);
    resolve_host();
}

// Retries a refused login with a new password from password_command, at most once. The cached one may be outdated.
bool ServerConnection::try_another_password(std::string_view sqlstate, std::string_view refusal) {
    if (opening_->issued.number == 0 || opening_->renewed || (sqlstate != "28P01" && sqlstate != "28000")) {
        return false;
    }
    opening_ = make_opening_again(refusal);
    opening_->renewed = true;
    state_ = State::resolving;
    request_password();
    return true;
}

void ServerConnection::resolve_host() {
    const auto on_resolved = [this](const DnsClient::Addresses &found) {
        if (state_ == State::resolving && found) {
            opening_->other_addresses = *found;
            try_next_address();
        } else if (state_ == State::resolving) {
            opening_->failure = "server DNS lookup failed";
            fail_login(found.error().message, "08001");
        }
    };
    if (const auto addresses = opening_->addresses) { // a copy, because a failure ends the opening
        on_resolved(*addresses);
    } else {
        worker_.resolver().resolve(node_host_, node_port_, opening_->resolving, on_resolved);
    }
}

void ServerConnection::start_connect(const ResolvedAddress &address) {
    address_ = address;
    state_ = State::connecting;
    fd_.reset(socket(address.family(), SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0));
    if (!fd_ && errno == EAFNOSUPPORT) { // such as IPv6 on a machine without it
        on_connect_failed(errno);
        return;
    }
    if (!fd_) {
        fail_login(fmt::format("could not create socket: {}", strerror(errno)), "53000");
        return;
    }
    if (address.family() != AF_UNIX) {
        set_tcp_options(fd_.get(), worker_.config().tcp_timeouts());
        opening_->patience.arm<&ServerConnection::on_slow_address>(worker_.loop(), kAddressPatience, this);
    }
    if (connect(fd_.get(), address.get(), address.size) == 0) {
        on_connected();
        return;
    }
    // A Unix-domain socket with a full listen queue returns EAGAIN, which counts as an unreachable server.
    if (errno != EINPROGRESS) {
        on_connect_failed(errno);
        return;
    }
    wait_for(EV_WRITE);
}

void ServerConnection::on_connect_failed(int error) {
    if (!try_next_address()) {
        opening_->failure = "connect failed";
        fail_login(fmt::format("could not connect to server: {}", strerror(error)), "08001");
    }
}

// Connects to the next address of the host name. Returns false if none is left.
bool ServerConnection::try_next_address() {
    std::vector<ResolvedAddress> &others = opening_->other_addresses;
    if (others.empty()) {
        return false;
    }
    if (state_ == State::connecting) {
        worker_.resolver().note_unreachable(node_host_, address_.host());
    }
    const ResolvedAddress next = others.front();
    others.erase(others.begin());
    io_.disarm();
    start_connect(next);
    return true;
}

// Called every kAddressPatience until the login has ended.
void ServerConnection::on_slow_address() {
    NodeSnapshot node;
    if (worker_.shared().read_node(node_, node) && node.where() != node_host_ &&
        node.where() != address_.host().text()) {
        give_up_login("connection attempt canceled because the node has another address");
    } else if (state_ == State::connecting && !opening_->other_addresses.empty()) {
        opening_->other_addresses.push_back(address_); // a silent address gets another turn
        try_next_address();
    } else {
        opening_->patience.arm<&ServerConnection::on_slow_address>(worker_.loop(), kAddressPatience, this);
    }
}

void ServerConnection::on_connected() {
    worker_.resolver().note_accepted(node_host_, address_.host());
    const bool network = address_.family() != AF_UNIX;
    if (worker_.config().pgbouncer_messages && worker_.config().log_connections && !opening_->second) {
        sockaddr_storage own{};
        socklen_t size = sizeof own;
        getsockname(fd_.get(), reinterpret_cast<sockaddr *>(&own), &size);
        const std::string from = socket_text(PeerSocket::from_sockaddr(reinterpret_cast<sockaddr *>(&own), size));
        log_server(LogLevel::log, *this, "new connection to server" + (network ? " (from " + from + ")" : ""));
    }
    if (network && opening_->connector == nullptr) {
        fail_login("could not set up SSL for the server connection", "F0000",
                   "a file named in a backend_ssl parameter could not be loaded",
                   "Run \"pgbalancer check\" to find the file.");
    } else if (network && opening_->encrypts) {
        state_ = State::encrypting;
        opening_->encryption = std::make_unique<TlsNegotiation>(*opening_->connector, fd_.get());
        encrypt();
    } else {
        log_in();
    }
}

void ServerConnection::encrypt() {
    switch (opening_->encryption->resume()) {
    case TlsNegotiation::Step::wants_to_read: wait_for(EV_READ); return;
    case TlsNegotiation::Step::wants_to_write: wait_for(EV_WRITE); return;
    case TlsNegotiation::Step::encrypted:
        tls_ = opening_->encryption->take();
        if (worker_.config().pgbouncer_messages && worker_.config().log_connections) {
            log_server(LogLevel::log, *this, fmt::format("SSL established: {}", tls_->description()));
        }
        log_in();
        return;
    case TlsNegotiation::Step::plain: log_in(); return;
    case TlsNegotiation::Step::lost: fail_login(opening_->encryption->problem(), "08006"); return;
    case TlsNegotiation::Step::failed: break;
    }
    if (!opening_->refusal.empty()) {
        login_refused(opening_->refusal); // the server's earlier refusal explains more than the TLS error
    } else if (!retry_with_other_encryption()) {
        fail_login(opening_->encryption->problem(), "08004");
    }
}

void ServerConnection::log_in() {
    opening_->encryption.reset();
    state_ = State::authenticating;
    wait_for(EV_READ);
    if (!pass_through_ && has_slot() && !opening_->skips_pid_query) {
        opening_->login.verify_process_id(subpool_of(*this).logins.has_proxy());
    }
    write_u32(opening_->startup_packet.data() + 4, opening_->protocol);
    send_copy(opening_->startup_packet);
    worker_.to_servers().flush();
}

// With sslmode allow or prefer, retries a failed login once with the opposite encryption. Returns true if it does.
bool ServerConnection::retry_with_other_encryption(std::string_view refusal) {
    if (opening_->second || address_.family() == AF_UNIX || !opening_->connector->may_fall_back()) {
        return false;
    }
    opening_ = make_opening_again(refusal);
    opening_->encrypts = !opening_->encrypts;
    opening_->second = true;
    start_connect(address_);
    return true;
}

// Some proxies answer protocol 3.2 with an error, or close the connection. Returns true if 3.0 is tried instead.
bool ServerConnection::retry_with_old_protocol() {
    if (state_ != State::authenticating || opening_->protocol == kProtocol30 || opening_->login.was_accepted()) {
        return false;
    }
    opening_ = make_opening_again({});
    opening_->protocol = kProtocol30;
    opening_->lowered_protocol = true;
    start_connect(address_);
    return true;
}

bool ServerConnection::retry_without_options() {
    if (pass_through_ || has_owner() || opening_->dropped_options) {
        return false;
    }
    opening_ = make_opening_again({});
    opening_->startup_packet =
        make_startup_packet(pool_, *startup_settings(), false, is_citus_standby(worker_.shared(), node_));
    opening_->dropped_options = true;
    start_connect(address_);
    return true;
}

// A pooler that is paused or full accepts logins, but holds queries back, or ends the connection after its own timeout.
// Neither counts as a failed login.
void ServerConnection::limit_pid_query() {
    const auto patience = worker_.config().connect_timeout / 4;
    if (opening_->login.has_asked_for_process_id() && patience.count() > 0) {
        opening_->pid_patience.arm<&ServerConnection::on_pid_query_timeout>(worker_.loop(), patience, this);
    }
}

void ServerConnection::on_pid_query_timeout() {
    if (state_ == State::authenticating && in_.empty()) {
        retry_without_pid_query();
    }
}

bool ServerConnection::retry_without_pid_query() {
    if (!opening_->login.has_asked_for_process_id()) {
        return false;
    }
    opening_ = make_opening_again({});
    opening_->skips_pid_query = true;
    start_connect(address_);
    return true;
}

void ServerConnection::on_refusal(const std::string &report) {
    const ServerReport error = read_report(report);
    const bool may_be_protocol = error.sqlstate.starts_with("08") || error.sqlstate == "0A000" ||
                                 error.sqlstate == "XX000" || error.message.contains("protocol");
    // SQLSTATE 28000 may mean that pg_hba.conf has no line for this kind of encryption.
    const bool retries = retry_without_pid_query() || (refuses_options(error) && retry_without_options()) ||
                         (may_be_protocol && retry_with_old_protocol()) ||
                         (error.sqlstate == "28000" && retry_with_other_encryption(report)) ||
                         try_another_password(error.sqlstate, report);
    if (!retries) {
        login_refused(report);
    }
}

void ServerConnection::give_up_login(const char *why, const char *pgbouncer_reason) {
    if (is_opening()) {
        opening_->failure = pgbouncer_reason;
    }
    if (is_opening() && opening_->asking.armed()) {
        fail_login("password_command did not finish within connect_timeout", "28000");
    } else if (is_opening()) {
        fail_login(why, "08001");
    }
}

void ServerConnection::fail_login(const std::string &message, std::string_view sqlstate, const std::string &cause,
                                  std::string_view hint) {
    const std::string why = cause.empty() ? message : message + ": " + cause;
    if (has_owner()) {
        owner_->on_failed(why, sqlstate == "28000" ? sqlstate : "");
        return;
    }
    log_failed_login(why, opening_->failure);
    std::string report;
    append_error(report, "FATAL", sqlstate, message, as_sentence(cause), hint);
    // Only a network failure makes the node suspect. A missing password is pgbalancer's own problem.
    // After a TLS failure at a plain server, another of its hosts may work.
    const bool unreachable = sqlstate == "08001" || sqlstate == "08006" || (sqlstate == "08004" && node_ == kPlainNode);
    if (unreachable && node_ != kPlainNode) {
        worker_.report_suspect(node_);
    }
    pools_.on_open_failed(*this, std::string_view(report).substr(kHeaderBytes), unreachable);
}

void ServerConnection::login_refused(std::string_view report) {
    const ServerReport server_error = read_report(report);
    if (has_owner()) {
        owner_->on_failed(server_error.message, server_error.sqlstate);
        return;
    }
    log_failed_login(worker_.config().pgbouncer_messages
                         ? fmt::format("server login failed: {} {}", server_error.severity, server_error.message)
                         : fmt::format("server refused the login: {}", server_error.message),
                     server_error.message);
    // A refused login check stops no client while the pool has connections. The check's own place counts too.
    if (server_error.sqlstate == "53300" && (!is_login_check() || worker_.shared().places_of(pool_.row()) <= 1)) {
        PoolWaitShm &published = worker_.shared().pool_wait(pool_.row());
        published.limit = server_error.routine == "InitializeSessionUserId" ? ServerLimit::role
                          : server_error.routine == "CheckMyDatabase"       ? ServerLimit::database
                                                                            : ServerLimit::max_connections;
        published.refusing_node = node_;
        published.refused_ms = worker_.now_ms();
    }
    pools_.on_open_failed(*this, report, false);
}

void ServerConnection::log_failed_login(const std::string &message, std::string_view pgbouncer_reason) const {
    if (worker_.config().pgbouncer_messages) {
        log_server(LogLevel::warning, *this, message);
        log_closing(*this, pgbouncer_reason);
    } else {
        log_at(LogLevel::warning, "{}{}, database {}, user {}: {}", server_name(),
               node_ == kPlainNode ? "" : fmt::format(" ({}:{})", node_host_, node_port_), pool_.database(),
               pool_.user(), message);
    }
}

size_t ServerConnection::process_login(std::string_view data) {
    size_t pos = 0;
    while (state_ == State::authenticating && data.size() - pos >= kHeaderBytes) {
        const MessageHeader header = read_header(data.data() + pos);
        if (header.length < 4 || header.length > kMaxLoginMessageBytes) {
            protocol_violation("invalid message length during login");
            return pos;
        }
        if (data.size() - pos < header.total()) {
            return pos;
        }
        const std::string_view body = data.substr(pos + kHeaderBytes, header.body());
        pos += header.total();
        std::string answer;
        const LoginToServer::Outcome outcome = opening_->login.take(header.type, body, answer);
        server_pid_ = opening_->login.process_id();
        switch (outcome) {
        case LoginToServer::Outcome::resume:
            if (!answer.empty()) {
                limit_pid_query();
                send_copy(answer);
                worker_.to_servers().flush();
                wipe(answer.data(), answer.size());
            }
            break;
        case LoginToServer::Outcome::done: logged_in(); return pos;
        case LoginToServer::Outcome::refused: on_refusal(restored_refusal(body)); return data.size();
        case LoginToServer::Outcome::failed: {
            const Error &why = opening_->login.failure();
            if (worker_.config().pgbouncer_messages && why.sqlstate == "28000" && !has_owner()) {
                fail_login("server login failed: wrong password type", "08P01", why.message);
                return pos;
            }
            fail_login(
                fmt::format("could not log in to the server as user \"{}\"", pool_.user()), why.sqlstate, why.message,
                "Check the user's password in pool_passwd, and the authentication method in the server's pg_hba.conf.");
            return pos;
        }
        case LoginToServer::Outcome::violation:
            protocol_violation(opening_->login.failure().message.c_str());
            return pos;
        }
    }
    return pos;
}

// Whether the primary's address has led to a standby before the supervisor has noticed. PostgreSQL 13 does not tell.
// A standby may be used as the primary if it is flagged so, or if the health check cannot ask for its role.
bool ServerConnection::has_reached_demoted_primary(const ParameterSet::Entries &reported) const {
    const auto is_standby = [](const auto &entry) { return entry.name == "in_hot_standby" && entry.value == "on"; };
    NodeObservation seen;
    return node_ == pools_.primary() && !worker_.topology().has_standby_leader() &&
           std::ranges::any_of(reported, is_standby) &&
           std::ranges::none_of(worker_.config().backends, &BackendConfig::always_primary) &&
           worker_.shared().read_observation(node_, seen) && seen.outcome != CheckOutcome::alive;
}

int ServerConnection::major_version() const {
    const std::string *version = reported()->find("server_version");
    return version == nullptr ? 0 : number_or_zero<int>(version->substr(0, version->find_first_not_of("0123456789")));
}

// A refusal counts only now, because the success of the simpler packet shows what was refused.
void ServerConnection::update_login_history() {
    LoginHistory &history = subpool_of(*this).logins;
    if (major_version() != 0) {
        history.note_major_version(major_version());
    }
    if (opening_->lowered_protocol) {
        history.note_protocol_refused(worker_.now_ms());
    }
    if (opening_->dropped_options) {
        history.note_options_refused(worker_.now_ms());
    }
    if (!pass_through_) {
        history.note_warnings(startup_settings(), opening_->login.take_warnings());
    }
    if (!pass_through_ && has_slot()) {
        history.note_proxy(is_behind_proxy());
    }
}

void ServerConnection::logged_in() {
    cancel_key_ = opening_->login.cancel_key();
    ParameterSet::Entries reported = opening_->login.take_reported();
    if (!has_owner() && has_reached_demoted_primary(reported)) {
        fail_login("the address of the primary leads to a standby", "08001");
        return;
    }
    for (auto &entry : reported) {
        entry.value = client_visible_value(entry.name, entry.value);
    }
    if (tls_ != nullptr) {
        opening_->connector->note_encrypted();
    }
    settings_.log_in(worker_.parameters().intern(std::move(reported)));
    if (PoolWaitShm &published = worker_.shared().pool_wait(pool_.row()); published.refusing_node == node_) {
        published.refused_ms = 0;
    }
    update_login_history();
    opening_.reset();
    state_ = State::idle;
    gather(worker_.batched_sends());
    idle_since_ms_ = logged_in_ms_ = worker_.now_ms();
    publish_info(pass_through_ ? pin_reason_text(kPinnedByReplication) : std::string_view());
    publish_lease();
    log_at(LogLevel::debug, "{}: connected as {} to {}, server process {}", server_name(), pool_.user(),
           pool_.database(), server_pid_);
    has_owner() ? owner_->on_opened() : pools_.on_opened(*this);
}

} // namespace pgbalancer
