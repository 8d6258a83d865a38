#include "pgclient/connection.h"

#include "common/clock.h"
#include "common/privileges.h"
#include "common/resolv_conf.h"
#include "pgclient/server_text.h"

#include <algorithm>
#include <cstdlib>
#include <openssl/x509.h>
#include <pwd.h>
#include <unistd.h>

namespace pgbalancer {

// Variables are matched by prefix, because PQconndefaults() omits some that libpq reads, such as PGTZ and PGREQUIRESSL.
EnvironmentVariables clear_libpq_environment() {
    EnvironmentVariables found;
    for (char **variable = environ; variable != nullptr && *variable != nullptr; variable++) {
        const std::string_view text = *variable;
        const size_t end = text.find('=');
        if (text.starts_with("PG") && end != std::string_view::npos) {
            found.emplace_back(text.substr(0, end), text.substr(end + 1));
        }
    }
    for (const auto &[name, value] : found) {
        unsetenv(name.c_str());
    }
    // A process started by root may still have root's HOME. libpq would look for a certificate there, and fail.
    const char *home = getenv("HOME");
    const passwd *account = getpwuid(geteuid());
    if (account != nullptr && (home == nullptr || access(home, X_OK) != 0)) {
        setenv("HOME", account->pw_dir, 1);
    }
    return found;
}

std::string login_name(const std::string &configured) {
    if (!configured.empty()) {
        return configured;
    }
    const passwd *user = getpwuid(geteuid());
    return user != nullptr ? user->pw_name : "pgbalancer";
}

// ---- Connection options ----

namespace {

// Returns the system's CA file. libpq accepts `system` only from version 16 on, so libpq and sessions get this path.
std::string system_ca_file() {
    if (const char *named = getenv(X509_get_default_cert_file_env()); named != nullptr && *named != '\0') {
        return named;
    }
    // If OpenSSL's default file does not exist, use Debian's bundle in OpenSSL's certificate directory.
    const std::string bundle = std::string(X509_get_default_cert_dir()) + "/ca-certificates.crt";
    const char *file = X509_get_default_cert_file();
    return access(file, F_OK) != 0 && access(bundle.c_str(), F_OK) == 0 ? bundle : file;
}

const char *sslmode_name(SslMode mode) {
    switch (mode) {
    case SslMode::disable: return "disable";
    case SslMode::allow: return "allow";
    case SslMode::prefer: return "prefer";
    case SslMode::require: return "require";
    case SslMode::verify_ca: return "verify-ca";
    case SslMode::verify_full: return "verify-full";
    }
    return "verify-full";
}

} // namespace

ServerTls server_tls_of(const BackendConfig &server) {
    return {.mode = server.sslmode,
            .ca_cert = server.ssl_ca_cert == kSystemAuthorities ? system_ca_file() : server.ssl_ca_cert,
            .crl_file = server.ssl_crl_file,
            .cert = server.ssl_cert,
            .key = server.ssl_key,
            .dns_name = server.dns_name};
}

ServerTls plain_server_tls(const Config &config) {
    BackendConfig server;
    server.sslmode = config.backend_sslmode;
    server.ssl_ca_cert = config.backend_ssl_ca_cert;
    server.ssl_crl_file = config.backend_ssl_crl_file;
    server.ssl_cert = config.backend_ssl_cert;
    server.ssl_key = config.backend_ssl_key;
    return server_tls_of(server);
}

std::string SessionOptions::text() const {
    if (refused_) {
        return {};
    }
    std::string options = "-c statement_timeout=0 -c lock_timeout=0 -c idle_in_transaction_session_timeout=0 "
                          "-c default_transaction_read_only=off -c default_transaction_isolation=read\\ committed";
    if (!keeps_synchronous_commit_) {
        options += " -c synchronous_commit=local";
    }
    if (!keeps_search_path_) {
        options += " -c search_path=pg_catalog,pg_temp";
    }
    if (server_version_ >= 140000) {
        options += " -c idle_session_timeout=0";
    }
    if (server_version_ >= 170000) {
        options += " -c transaction_timeout=0";
    }
    return options;
}

bool SessionOptions::note_login(int server_version) {
    const std::string before = text();
    server_version_ = server_version;
    return text() != before;
}

bool SessionOptions::note_refusal(std::string_view message) {
    const std::string before = text();
    const auto mentions = [message](std::string_view words) { return message.contains(words); };
    if (mentions("idle_session_timeout") || mentions("transaction_timeout")) {
        server_version_ = 0; // the server was replaced by an older version, which lacks these settings
    }
    refused_ = refused_ || mentions("unsupported startup parameter"); // PgBouncer's error text
    return text() != before;
}

NodeTarget node_target(const BackendConfig &server, const ServerLogin &login) {
    return {.host = server.hostname,
            .port = server.port,
            .user = login.user,
            .password = login.password,
            .database = login.database,
            .tls = server_tls_of(server),
            .password_socket = login.password_socket,
            .tcp = server.tcp};
}

PasswordRequest NodeTarget::password_request(uint64_t refused) const {
    return {
        .user = login_name(user), .host = tls.name_of(host), .port = port, .database = database, .refused = refused};
}

std::vector<ConninfoOption> connect_options(const NodeTarget &target, std::string_view password,
                                            const char *application_name, const std::string &settings) {
    // libpq needs one host name for each address in hostaddr.
    std::string hosts = target.tls.name_of(target.host);
    for (auto more = std::ranges::count(target.addresses, ','); more > 0; more--) {
        hosts += "," + target.host;
    }
    // An empty value leaves the system's default; 0 would be an error.
    const auto number = [](int64_t value) { return value == 0 ? std::string() : std::to_string(value); };
    return {{"host", hosts},
            {"hostaddr", target.tls.dns_name.empty() ? target.addresses : target.host},
            {"port", std::to_string(target.port)},
            {"user", login_name(target.user)},
            {"password", std::string(password)},
            {"dbname", target.database},
            {"replication", target.is_replication ? "true" : ""},
            {"application_name", application_name},
            {"options", settings},
            {"keepalives_idle", number(target.tcp.idle.count())},
            {"keepalives_interval", number(target.tcp.interval.count())},
            {"keepalives_count", number(target.tcp.count)},
            // The kernel's timeout is safe here, because pgbalancer's own queries never fill the server's window.
            {"tcp_user_timeout", number(std::min<int64_t>(target.tcp.user_timeout.count(), INT32_MAX))},
            {"gssencmode", "disable"},
            {"sslmode", sslmode_name(target.tls.mode)},
            {"sslrootcert", target.tls.ca_cert},
            {"sslcrl", target.tls.crl_file},
            {"sslcert", target.tls.cert},
            {"sslkey", readable_key_path(target.tls.key)}}; // a file name under which libpq can read the key
}

// ---- Queries and results ----

std::vector<const char *> c_strings(std::span<const std::string> values) {
    std::vector<const char *> texts(values.size());
    std::ranges::transform(values, texts.begin(), [](const std::string &value) { return value.c_str(); });
    return texts;
}

Rows result_rows(const PGresult &result) {
    Rows rows(static_cast<size_t>(PQntuples(&result)));
    for (size_t row = 0; row < rows.size(); row++) {
        for (int column = 0; column < PQnfields(&result); column++) {
            rows[row].emplace_back(PQgetvalue(&result, static_cast<int>(row), column));
        }
    }
    return rows;
}

std::vector<std::string> result_single_row(const PGresult &result) {
    return PQntuples(&result) == 1 ? result_rows(result).front() : std::vector<std::string>();
}

std::string_view result_value(const PGresult &result, int row, int column) {
    return {PQgetvalue(&result, row, column), static_cast<size_t>(PQgetlength(&result, row, column))};
}

std::string_view result_sqlstate(const PGresult &result) {
    const char *sqlstate = PQresultErrorField(&result, PG_DIAG_SQLSTATE);
    return sqlstate != nullptr ? sqlstate : "";
}

Error result_primary_error(const PGresult *result, const std::string &fallback) {
    const char *message = PQresultErrorField(result, PG_DIAG_MESSAGE_PRIMARY);
    return {.message = tidy_message(message != nullptr ? message : fallback),
            .sqlstate = std::string(result != nullptr ? result_sqlstate(*result) : "")};
}

std::string result_error(const PGresult &result) {
    const std::string message = tidy_message(PQresultErrorMessage(&result));
    return message.empty() ? "unexpected query result" : message;
}

// ---- PgConnection ----

void PgConnection::start(const std::vector<ConninfoOption> &options, const std::string &conninfo,
                         PGVerbosity verbosity) {
    std::vector<const char *> keywords{"dbname"}; // libpq accepts a connection string in the first "dbname"
    std::vector<const char *> values{conninfo.c_str()};
    for (const auto &[keyword, value] : options) {
        keywords.push_back(keyword.c_str());
        values.push_back(value.c_str());
    }
    keywords.push_back(nullptr);
    values.push_back(nullptr);
    apply_resolv_conf(); // without hostaddr, libpq looks the name up itself
    connection_.reset(PQconnectStartParams(keywords.data(), values.data(), conninfo.empty() ? 0 : 1));
    // These calls accept the null pointer that libpq returns when it is out of memory.
    PQsetErrorVerbosity(get(), verbosity);
    PQsetNoticeProcessor(get(), [](void *, const char *) {}, nullptr);
    state_ = PQstatus(get()) == CONNECTION_BAD ? State::failed : State::wants_write;
}

void PgConnection::continue_login() {
    switch (PQconnectPoll(get())) {
    case PGRES_POLLING_READING: state_ = State::wants_read; break;
    case PGRES_POLLING_WRITING: state_ = State::wants_write; break;
    case PGRES_POLLING_OK: state_ = State::open; break;
    default: state_ = State::failed; break;
    }
}

std::string_view PgConnection::parameter(const char *name) const {
    const char *value = PQparameterStatus(get(), name);
    return value != nullptr ? value : "";
}

// ---- LoginRace ----

namespace {

// How long the first attempt runs alone: before its connection is accepted, and altogether.
constexpr std::chrono::milliseconds kHeadStart{200};
constexpr std::chrono::milliseconds kAcceptedHeadStart{1000};

} // namespace

pollfd LoginRace::Attempt::awaited() const {
    const short events = connection.state() == PgConnection::State::wants_read ? POLLIN : POLLOUT;
    return {.fd = connection.is_connecting() ? connection.socket() : -1, .events = events, .revents = 0};
}

void LoginRace::Attempt::advance() {
    if (pollfd watched = awaited(); poll(&watched, 1, 0) == 1) {
        connection.continue_login();
        const ConnStatusType status = PQstatus(connection.get());
        accepted = status == CONNECTION_BAD ? accepted : status != CONNECTION_STARTED && status != CONNECTION_NEEDED;
    }
}

void LoginRace::start(std::vector<ConninfoOption> options, std::string conninfo, PGVerbosity verbosity) {
    options_ = std::move(options);
    conninfo_ = std::move(conninfo);
    verbosity_ = verbosity;
    attempts_.clear();
    others_begun_ = false;
    begin_attempt(options_);
}

void LoginRace::begin_attempt(const std::vector<ConninfoOption> &options) {
    Attempt &attempt = attempts_.emplace_back();
    attempt.connection.start(options, conninfo_, verbosity_);
    attempt.began = monotonic_now();
}

void LoginRace::add_sockets(std::vector<pollfd> &watched) const {
    for (const Attempt &attempt : attempts_) {
        watched.push_back(attempt.awaited());
    }
}

std::optional<PgConnection> LoginRace::advance() {
    for (Attempt &attempt : attempts_) {
        attempt.advance();
        const PgConnection &connection = attempt.connection;
        // As in libpq, a failure after the first attempt was accepted is final. At another address, a server must have
        // refused the login.
        if (connection.state() == PgConnection::State::open ||
            (!connection.is_connecting() && attempt.accepted &&
             (&attempt == &attempts_.front() || connection.needs_password() ||
              !find_sqlstate(connection.error()).empty()))) {
            return end_with(attempt);
        }
    }
    const Attempt &first = attempts_.front();
    const bool failed = !first.connection.is_connecting();
    if (!others_begun_ &&
        (failed || monotonic_now() - first.began >= (first.accepted ? kAcceptedHeadStart : kHeadStart))) {
        begin_others();
    }
    return failed && !may_get_answer() ? std::optional(end_with(attempts_.front())) : std::nullopt;
}

void LoginRace::begin_others() {
    const PGconn *first = attempts_.front().connection.get();
    const auto tried = first != nullptr ? PeerAddress::from_text(PQhostaddr(first)) : std::nullopt;
    if (!tried || PeerAddress::from_text(PQhost(first))) { // there is no name, or libpq could not resolve it
        others_begun_ = true;
        return;
    }
    if (lookup_ == nullptr) {
        lookup_ = std::make_unique<PolledLookup>(PQhost(first));
        lookup_began_ = monotonic_now();
    }
    const std::vector<PeerAddress> *addresses = lookup_->addresses();
    others_begun_ = addresses != nullptr;
    if (addresses == nullptr || std::ranges::count(*addresses, *tried) == 0) {
        return;
    }
    for (const PeerAddress &address : *addresses) {
        if (address != *tried) {
            std::vector<ConninfoOption> options = options_;
            options.push_back({.keyword = "hostaddr", .value = address.text()}); // the last value counts
            begin_attempt(options);
        }
    }
}

// Whether waiting is worth while after the first attempt has failed. A stopped server must be reported soon, even if
// the name server or another address is silent.
bool LoginRace::may_get_answer() const {
    const auto recently = monotonic_now() - kHeadStart;
    return !others_begun_ ? lookup_began_ > recently : std::ranges::any_of(attempts_, [recently](const Attempt &one) {
        return one.connection.is_connecting() && (one.accepted || one.began > recently);
    });
}

PgConnection LoginRace::end_with(Attempt &attempt) {
    PgConnection connection = std::move(attempt.connection);
    close();
    return connection;
}

// ---- Blocking use ----

LoginAttempt log_in(const std::string &conninfo, const std::vector<ConninfoOption> &options,
                    std::chrono::milliseconds timeout) {
    const auto deadline = monotonic_now() + timeout;
    LoginRace race;
    race.start(options, conninfo);
    std::optional<PgConnection> ended;
    while (!(ended = race.advance())) {
        if (monotonic_now() >= deadline) {
            return {.problem = fmt::format("no answer within {} s", timeout / std::chrono::seconds(1))};
        }
        std::vector<pollfd> watched;
        race.add_sockets(watched);
        poll(watched.data(), watched.size(), static_cast<int>(LoginRace::kPeriod.count()));
    }
    LoginAttempt attempt{.connection = std::move(*ended)};
    const PgConnection &connection = attempt.connection;
    if (connection.state() == PgConnection::State::failed) {
        attempt.problem = connection.error().empty() ? "out of memory" : connection.error();
        attempt.needs_password = connection.needs_password();
    }
    return attempt;
}

LoginAttempt log_in(const BackendConfig &server, const ServerLogin &login, std::chrono::milliseconds timeout) {
    const NodeTarget target = node_target(server, login);
    if (target.password_socket.empty()) {
        return log_in("", connect_options(target, target.password), timeout);
    }
    const auto issued = wait_for_password(target.password_socket, target.password_request(), timeout);
    if (!issued) {
        return {.problem = issued.error().message};
    }
    return log_in("", connect_options(target, issued->password.view()), timeout);
}

Result<Rows> BlockingConnection::query(const std::string &statement, const std::vector<std::string> &values) const {
    const std::vector<const char *> texts = c_strings(values);
    const LibpqResult result(PQexecParams(connection_.get(), statement.c_str(), static_cast<int>(texts.size()), nullptr,
                                          texts.data(), nullptr, nullptr, 0));
    if (PQresultStatus(result.get()) != PGRES_TUPLES_OK) {
        return result_primary_error(result.get(), connection_.error());
    }
    return result_rows(*result);
}

Status BlockingConnection::run_script(const std::string &script) const {
    const LibpqResult result(PQexec(connection_.get(), script.c_str()));
    const ExecStatusType status = PQresultStatus(result.get());
    return status == PGRES_COMMAND_OK || status == PGRES_TUPLES_OK
               ? Status(Ok{})
               : result_primary_error(result.get(), connection_.error());
}

} // namespace pgbalancer
