#include "pgclient/connection.h"

#include "common/clock.h"
#include "common/private_keys.h"
#include "pgclient/logins.h"

#include <cstdlib>
#include <openssl/x509.h>
#include <poll.h>
#include <pwd.h>
#include <string_view>
#include <unistd.h>

namespace pgbalancer {

// Variables are matched by prefix, because PQconndefaults() omits some that libpq reads, such as PGTZ and PGREQUIRESSL.
Environment forget_libpq_environment() {
    Environment found;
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

namespace {

// Returns the system's CA file. libpq accepts `system` only from version 16 on, so libpq and sessions get this path.
std::string file_of_system_authorities() {
    if (const char *named = getenv(X509_get_default_cert_file_env()); named != nullptr && *named != '\0') {
        return named;
    }
    // If OpenSSL's default file does not exist, use Debian's bundle in OpenSSL's certificate directory.
    const std::string bundle = std::string(X509_get_default_cert_dir()) + "/ca-certificates.crt";
    const char *file = X509_get_default_cert_file();
    return access(file, F_OK) != 0 && access(bundle.c_str(), F_OK) == 0 ? bundle : file;
}

} // namespace

const char *ServerTls::mode_name() const {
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

std::string ServerTls::key_name() const { return private_key_name(key); }

ServerTls tls_to(const BackendConfig &server) {
    return {.mode = server.sslmode,
            .ca_cert = server.ssl_ca_cert == kSystemAuthorities ? file_of_system_authorities() : server.ssl_ca_cert,
            .crl_file = server.ssl_crl_file,
            .cert = server.ssl_cert,
            .key = server.ssl_key};
}

std::string SessionOptions::text() const {
    if (refused_) {
        return {};
    }
    std::string options = "-c statement_timeout=0 -c lock_timeout=0 -c idle_in_transaction_session_timeout=0 "
                          "-c default_transaction_read_only=off -c default_transaction_isolation=read\\ committed "
                          "-c synchronous_commit=local";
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
    const auto mentions = [message](std::string_view words) { return message.find(words) != std::string_view::npos; };
    if (mentions("idle_session_timeout") || mentions("transaction_timeout")) {
        server_version_ = 0; // the server was replaced by an older version, which lacks these settings
    }
    refused_ = refused_ || mentions("unsupported startup parameter"); // PgBouncer's error text
    return text() != before;
}

namespace {

using namespace std::chrono_literals;

// Waits until the socket is ready. Returns false if the deadline passes first.
bool await_socket(int fd, PostgresPollingStatusType wanted, std::chrono::nanoseconds deadline) {
    const auto left = std::chrono::ceil<std::chrono::milliseconds>(deadline - monotonic_now());
    pollfd ready{
        .fd = fd, .events = static_cast<short>(wanted == PGRES_POLLING_READING ? POLLIN : POLLOUT), .revents = 0};
    return left > 0ms && poll(&ready, 1, static_cast<int>(left.count())) == 1;
}

} // namespace

LoginAttempt log_in(const std::string &conninfo, const LoginWords &words, std::chrono::milliseconds patience) {
    std::vector<const char *> keywords{"dbname"}; // libpq accepts a connection string in the first "dbname"
    std::vector<const char *> values{conninfo.c_str()};
    for (const auto &[keyword, value] : words) {
        keywords.push_back(keyword.c_str());
        values.push_back(value.c_str());
    }
    keywords.push_back(nullptr);
    values.push_back(nullptr);
    const auto deadline = monotonic_now() + patience;
    LoginAttempt attempt{.connection = LibpqConnection(PQconnectStartParams(keywords.data(), values.data(), 1))};
    PGconn *connection = attempt.connection.get();
    PQsetErrorVerbosity(connection, PQERRORS_VERBOSE);
    PQsetNoticeProcessor(
        connection, [](void *, const char *) {}, nullptr);
    PostgresPollingStatusType step =
        PQstatus(connection) == CONNECTION_BAD ? PGRES_POLLING_FAILED : PGRES_POLLING_WRITING;
    while (step == PGRES_POLLING_READING || step == PGRES_POLLING_WRITING) {
        if (!await_socket(PQsocket(connection), step, deadline)) {
            attempt.problem = "no answer within " + std::to_string(patience / 1s) + " s";
            return attempt;
        }
        step = PQconnectPoll(connection);
    }
    if (step != PGRES_POLLING_OK) {
        attempt.problem = PQerrorMessage(connection);
        attempt.problem += attempt.problem.empty() ? "out of memory" : "";
        attempt.needs_password = PQconnectionNeedsPassword(connection) != 0;
    }
    return attempt;
}

LoginAttempt log_in(const BackendConfig &server, const ServerLogin &login, std::chrono::milliseconds patience) {
    const std::string user = login_name(login.user);
    std::string password = login.password;
    if (!login.password_socket.empty()) {
        const auto issued = await_password(
            login.password_socket,
            {.user = user, .host = server.hostname, .port = server.port, .database = login.database}, patience);
        if (!issued) {
            return {.connection = nullptr, .problem = issued.error().message};
        }
        password = issued->password.view();
    }
    const ServerTls tls = tls_to(server);
    return log_in("",
                  {{"host", server.hostname},
                   {"port", std::to_string(server.port)},
                   {"user", user},
                   {"password", password},
                   {"dbname", login.database},
                   {"sslmode", tls.mode_name()},
                   {"sslrootcert", tls.ca_cert},
                   {"sslcrl", tls.crl_file},
                   {"sslcert", tls.cert},
                   {"sslkey", tls.key_name()},
                   {"gssencmode", "disable"}},
                  patience);
}

} // namespace pgbalancer
