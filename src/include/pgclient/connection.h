// connection.h: how pgbalancer connects to a server with libpq, for its own queries.
//
// Every such connection is a PgConnection. That class never waits: its user watches the socket. NodeConnection
// (node_connection.h) does so in an event loop. log_in() and BlockingConnection block, and are for command-line tools.
// connect_options() is the list of libpq keywords for all logins that the configuration describes.
#pragma once

#include "common/dns.h"
#include "common/result.h"
#include "common/unique_fd.h"
#include "config/config.h"
#include "pgclient/conninfo.h"
#include "pgclient/logins.h"

#include <chrono>
#include <cstdint>
#include <libpq-fe.h>
#include <memory>
#include <optional>
#include <poll.h>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace pgbalancer {

// ---- The defaults that libpq takes from the process ----

using EnvironmentVariables = std::vector<std::pair<std::string, std::string>>;

// Removes all PG… variables, so that connections get their settings only from the configuration. Also replaces an unset
// or inaccessible HOME. Call it once per process, before the first connection. Returns the removed variables, for the
// commands that this process starts.
EnvironmentVariables clear_libpq_environment();

// Returns the user to log in as: `configured`, or else the operating system user. Returns "pgbalancer" if the user ID
// has no entry in the password file, as in some containers, because libpq would then refuse to connect.
std::string login_name(const std::string &configured);

// ---- Connection options ----

// The TLS settings for connections to a server, in the form that libpq needs.
struct ServerTls {
    SslMode mode = SslMode::allow;
    std::string ca_cert = {}; // path of the CA file; the configured value `system` is resolved to a path
    std::string crl_file = {};
    std::string cert = {};
    std::string key = {};
    std::string dns_name = {}; // see BackendConfig
    // Returns the name by which certificates and password_command know the server at `host`.
    const std::string &name_of(const std::string &host) const { return dns_name.empty() ? host : dns_name; }
    bool operator==(const ServerTls &) const = default;
};
ServerTls server_tls_of(const BackendConfig &server);
// Returns the general backend_ssl* parameters, which apply to plain servers.
ServerTls plain_server_tls(const Config &config);

// How long a login waits for its password. Always compares equal, so a new limit does not make a NodeTarget differ.
struct PasswordTimeout {
    std::chrono::milliseconds limit{0};
    bool operator==(const PasswordTimeout &) const { return true; }
};

// The server to connect to and the login to use. For an empty user, see login_name().
struct NodeTarget {
    std::string host;
    uint16_t port = 0;
    std::string user;
    std::string password;
    std::string database;
    ServerTls tls = {};
    // The target's owner resolves the host name (health/checks/address_book.h) into `addresses`: numeric, separated by
    // commas.
    enum class Lookup : uint8_t { not_needed, pending, done } lookup = Lookup::not_needed;
    std::string addresses = {};
    // If the socket is set, the password comes from password_command (logins.h). After password_timeout,
    // NodeConnection tries the login without a password, so that a faulty command does not look like a failed server.
    std::string password_socket = {};
    PasswordTimeout password_timeout = {};
    TcpTimeouts tcp = {};
    bool is_replication = false; // a physical replication connection, which takes only replication commands
    bool operator==(const NodeTarget &) const = default;

    // Returns the request for this login's password, to be sent to password_socket.
    PasswordRequest password_request(uint64_t refused = 0) const;
};
NodeTarget node_target(const BackendConfig &server, const ServerLogin &login);

// Returns libpq's keywords and values for a login. `settings` has the format of PGOPTIONS.
std::vector<ConninfoOption> connect_options(const NodeTarget &target, std::string_view password,
                                            const char *application_name = "", const std::string &settings = {});

// The settings with which pgbalancer's own connections log in.
//
// Timeouts and other defaults in a server's file, or of a role or database, are meant for applications. They must not
// fail a health check or an operation. libpq's `options` override all of them from the first statement on.
//
// Use one object for all successive connections to one server. A server refuses a login that names a setting of a newer
// PostgreSQL, so the options depend on the version seen at the last login.
class SessionOptions {
  public:
    // `server_version` as in server_version_num; 0 = not known.
    explicit SessionOptions(int server_version = 0) : server_version_(server_version) {}

    std::string text() const;
    // Leaves search_path as the server has it. Every statement must then give the schema of each name and operator.
    void keep_search_path() { keeps_search_path_ = true; }
    // Likewise for synchronous_commit. The connection must then write nothing.
    void keep_synchronous_commit() { keeps_synchronous_commit_ = true; }

    // These record a successful or a refused login. Both return true if text() has changed.
    bool note_login(int server_version);
    bool note_refusal(std::string_view message);

  private:
    int server_version_;
    bool keeps_search_path_ = false;
    bool keeps_synchronous_commit_ = false;
    bool refused_ = false; // a pooler in front of the server has refused the startup options
};

// ---- Queries and results ----

// Returns pointers to `values`, as libpq takes the parameters of a statement.
std::vector<const char *> c_strings(std::span<const std::string> values);

using LibpqResult = CHandle<PGresult, PQclear>;

// In these functions SQL NULL becomes an empty string.
using Rows = std::vector<std::vector<std::string>>;
Rows result_rows(const PGresult &result);
// Returns an empty list unless the result has exactly one row.
std::vector<std::string> result_single_row(const PGresult &result);
std::string_view result_value(const PGresult &result, int row, int column);
// Returns an empty string unless the result is an error that the server has sent.
std::string_view result_sqlstate(const PGresult &result);
// Returns the SQLSTATE and only the primary message of an error. Without such a message, the text is `fallback`.
Error result_primary_error(const PGresult *result, const std::string &fallback = {});
// Returns the whole error as one line, or "unexpected query result" if the result is not an error.
std::string result_error(const PGresult &result);

// ---- Connections ----

// Owns a PGconn and performs its login step by step. Notices are discarded.
class PgConnection {
  public:
    enum class State { closed, wants_read, wants_write, open, failed };

    // Starts a login. `options` override `conninfo`, a connection string; an empty value counts as not given. Blocks
    // only if libpq must resolve a host name. With PQERRORS_VERBOSE, error texts have the SQLSTATE (server_text.h).
    void start(const std::vector<ConninfoOption> &options, const std::string &conninfo = {},
               PGVerbosity verbosity = PQERRORS_VERBOSE);
    // Continues the login when the socket is ready as state() demands. libpq may close the socket and open another,
    // so an event for the socket must be unregistered before the call.
    void continue_login();
    void close() { *this = {}; }

    // The progress of the login. A later failure of an open connection does not change it.
    State state() const { return state_; }
    bool is_connecting() const { return state_ == State::wants_read || state_ == State::wants_write; }
    PGconn *get() const { return connection_.get(); } // null if closed
    int socket() const { return PQsocket(get()); }    // -1 if there is none
    std::string error() const { return connection_ ? PQerrorMessage(get()) : "out of memory"; }
    // Returns true if the server has asked for a password and there was none.
    bool needs_password() const { return PQconnectionNeedsPassword(get()) != 0; }
    // Returns the last value that the server has reported for this parameter, or an empty string.
    std::string_view parameter(const char *name) const;

    // Reads input on an idle connection, such as a notice or a parameter change. Returns false if the connection is
    // lost.
    bool read_idle_input() { return PQconsumeInput(get()) != 0 && PQstatus(get()) == CONNECTION_OK; }

  private:
    CHandle<PGconn, PQfinish> connection_;
    State state_ = State::closed;
};

// A login that tries all addresses of its host name, for a caller that waits with poll().
//
// libpq leaves an address only if that address refuses the connection. So if the first attempt is slow or refused, the
// name's other addresses are tried at the same time, and the first login wins. With `hostaddr`, that address is the
// first attempt; the others are tried only if the name still has that address. Use one object for successive logins to
// one host, because it looks the name up only once.
class LoginRace {
  public:
    // Call advance() at least this often.
    static constexpr std::chrono::milliseconds kPeriod{10};

    // As PgConnection::start().
    void start(std::vector<ConninfoOption> options, std::string conninfo = {},
               PGVerbosity verbosity = PQERRORS_VERBOSE);
    // Appends the sockets to wait for.
    void add_sockets(std::vector<pollfd> &watched) const;
    // Continues the attempts without blocking. Returns the connection, open or failed, when the race has ended.
    std::optional<PgConnection> advance();
    void close() { attempts_.clear(); }

  private:
    struct Attempt {
        PgConnection connection = {};
        std::chrono::nanoseconds began{0};
        bool accepted = false; // the other end has accepted the connection
        pollfd awaited() const;
        void advance();
    };
    void begin_attempt(const std::vector<ConninfoOption> &options);
    void begin_others();
    bool may_get_answer() const;
    PgConnection end_with(Attempt &attempt);

    std::vector<ConninfoOption> options_;
    std::string conninfo_;
    PGVerbosity verbosity_ = PQERRORS_VERBOSE;
    std::vector<Attempt> attempts_;
    bool others_begun_ = false;
    std::unique_ptr<PolledLookup> lookup_; // null until other addresses are needed
    std::chrono::nanoseconds lookup_began_{0};
};

struct LoginAttempt {
    PgConnection connection = {};
    std::string problem = {}; // libpq's error text, including the SQLSTATE (server_text.h); empty on success
    bool needs_password = false;
};
// Logs in as psql does, with a connection string and libpq's environment variables. `options` override both. Blocks.
LoginAttempt log_in(const std::string &conninfo, const std::vector<ConninfoOption> &options,
                    std::chrono::milliseconds timeout);
// Logs in to `server` with the address, TLS settings and password that the pgbalancer service would use. Blocks.
LoginAttempt log_in(const BackendConfig &server, const ServerLogin &login, std::chrono::milliseconds timeout);

// Runs queries over a connection from log_in(). Blocks without a time limit, so it is only for command-line tools.
class BlockingConnection {
  public:
    BlockingConnection() = default;
    BlockingConnection(PgConnection connection, ServerAddress address)
        : connection_(std::move(connection)), address_(std::move(address)) {}

    // Runs one statement with text values for $1, $2, …
    Result<Rows> query(const std::string &statement, const std::vector<std::string> &values = {}) const;
    // Runs several statements as one transaction, unless they contain their own BEGIN and COMMIT.
    Status run_script(const std::string &script) const;

    explicit operator bool() const { return connection_.get() != nullptr; }
    const ServerAddress &address() const { return address_; } // as reached from this machine
    std::string database() const { return PQdb(connection_.get()); }
    std::string user() const { return PQuser(connection_.get()); }

  private:
    PgConnection connection_;
    ServerAddress address_;
};

} // namespace pgbalancer
