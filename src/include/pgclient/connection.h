// connection.h: owning pointers for libpq's objects, and the start of a non-blocking login.
#pragma once

#include "config/config.h"
#include "pgclient/logins.h"

#include <chrono>
#include <libpq-fe.h>
#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace pgbalancer {

struct ReleaseLibpq {
    void operator()(PGconn *connection) const { PQfinish(connection); }
    void operator()(PGresult *answer) const { PQclear(answer); }
};
using LibpqConnection = std::unique_ptr<PGconn, ReleaseLibpq>;
using LibpqAnswer = std::unique_ptr<PGresult, ReleaseLibpq>;

// Calls PQconnectStartParams(), puts SQLSTATEs into error texts (server_error.h) and discards notices. Any failure,
// even out of memory, shows in PQstatus(). Otherwise the caller must watch the socket for EV_WRITE.
inline LibpqConnection begin_login(const char *const *keywords, const char *const *values) {
    LibpqConnection connection(PQconnectStartParams(keywords, values, 0));
    PQsetErrorVerbosity(connection.get(), PQERRORS_VERBOSE);
    PQsetNoticeProcessor(
        connection.get(), [](void *, const char *) {}, nullptr);
    return connection;
}

// PART
// controls the defaults that libpq takes from the process's environment and operating system user.

using Environment = std::vector<std::pair<std::string, std::string>>;

// Removes all PG… variables, so that connections get their settings only from the configuration. Also replaces an unset
// or inaccessible HOME. Call it once per process, before the first connection. Returns the removed variables, for the
// commands that this process starts.
Environment forget_libpq_environment();

// Returns the user to log in as: `configured`, or else the operating system user. Returns "pgbalancer" if the user ID
// has no entry in the password file, as in some containers, because libpq would then refuse to connect.
std::string login_name(const std::string &configured);

// PART
// the TLS settings for connections to a server, in the form that libpq needs.

struct ServerTls {
    SslMode mode = SslMode::allow;
    std::string ca_cert = {}; // path of the CA file; the configured value `system` is resolved to a path
    std::string crl_file = {};
    std::string cert = {};
    std::string key = {};
    bool operator==(const ServerTls &) const = default;

    const char *mode_name() const; // the mode as a value of libpq's sslmode
    std::string key_name() const;  // a file name under which libpq can read the private key
};

ServerTls tls_to(const BackendConfig &server);

// PART
// the settings with which pgbalancer's own connections to a server log in. Pure.
//
// Timeouts and other defaults in a server's file, or of a role or database, are meant for applications. They must not
// fail a health check or an operation. libpq's `options` override all of them from the first statement on.

// Use one object for all successive connections to one server. A server refuses a login that names a setting of a newer
// PostgreSQL, so the options depend on the version seen at the last login.
class SessionOptions {
  public:
    // `server_version` as in server_version_num; 0 = not known.
    explicit SessionOptions(int server_version = 0) : server_version_(server_version) {}

    std::string text() const;
    // Leaves search_path as the server has it. Every statement must then give the schema of each name and operator.
    void keep_search_path() { keeps_search_path_ = true; }

    // Both return true if text() has changed.
    bool note_login(int server_version);
    bool note_refusal(std::string_view message);

  private:
    int server_version_;
    bool keeps_search_path_ = false;
    bool refused_ = false; // a pooler in front of the server has refused the startup options
};

// PART
// blocking logins to a server, for command-line tools. Not for processes that run an event loop.

struct LoginAttempt {
    LibpqConnection connection;
    std::string problem = {}; // libpq's error text, including the SQLSTATE (server_error.h); empty on success
    bool needs_password = false;
};

// Keywords of libpq with their values.
using LoginWords = std::vector<std::pair<std::string, std::string>>;
// Logs in as psql does, with a connection string and libpq's environment variables. `words` override both.
LoginAttempt log_in(const std::string &conninfo, const LoginWords &words, std::chrono::milliseconds patience);

// Logs in to `server` with the address, TLS settings and password that the pgbalancer service would use.
LoginAttempt log_in(const BackendConfig &server, const ServerLogin &login, std::chrono::milliseconds patience);

} // namespace pgbalancer
