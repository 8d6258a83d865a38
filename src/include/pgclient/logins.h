// logins.h: the logins that pgbalancer itself uses on the servers: which user serves which purpose, how a login and its
// privileges are tested, and how a password is obtained from password_command.
#pragma once

#include "common/passwords.h"
#include "common/result.h"
#include "common/unique_fd.h"
#include "config/config.h"
#include "shm/layout.h"

#include <chrono>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

struct ServerLogin {
    std::string user; // if empty, the operating system user is used
    std::string password;
    std::string database;
    std::string password_socket = {}; // the socket to ask for the password (see below); if empty, use `password`
    bool operator==(const ServerLogin &) const = default;
};

// Returns the login that operations use on every server.
ServerLogin admin_login(const Config &config);

// Returns the login for replication connections to the other site.
ServerLogin replication_login(const Config &config);

// Returns the login for `purpose`. If sr_check_user or cluster_admin_user is unset, the health check's user and
// password are used instead.
ServerLogin login_for(LoginPurpose purpose, const Config &config, const BackendConfig &backend);

// Returns true if the configuration lets pgbalancer promote a standby without a request. If not, the rights that only
// a failover needs may be missing.
bool promotes_standbys(const Config &config);

// Returns true if the login is used. For example, sampling may be off, or a single server may need no failover.
bool needs_login(LoginPurpose purpose, const Config &config, const BackendConfig &backend);

// ---- Testing a login ----

// One login, with all purposes that pgbalancer uses it for.
struct RequiredLogin {
    ServerLogin login;
    std::vector<LoginPurpose> purposes;

    bool is_for_operations() const { return purposes.back() == LoginPurpose::operations; }
    bool uses_auth_query() const { return purposes.back() == LoginPurpose::passwords; }
};
std::vector<RequiredLogin> required_logins(const Config &config, const BackendConfig &backend);

struct LoginTestResult {
    LoginVerdict verdict = LoginVerdict::unknown;
    std::string reason = {};
    bool accepts_no_logins = false; // the server accepts no logins now, so the failure is not specific to this login
};
// Classifies a failed login by libpq's error text.
LoginTestResult classify_login_failure(std::string_view message, bool needs_password);
// Returns true if the error would occur again: a privilege or an object is missing, or a function is not supported.
bool is_lasting_refusal(const Error &error);
// Classifies the error of a test query that ran after a successful login.
LoginTestResult classify_query_error(const Config &config, const RequiredLogin &needed, const Error &error);
// Decides whether the login for operations has the privileges that a failover needs.
LoginTestResult check_failover_privileges(const Config &config, bool may_configure, bool may_promote);

// Tries the login and runs the test queries for its purposes. Blocks, so it is only for command-line tools.
LoginTestResult try_login(const Config &config, const BackendConfig &backend, const RequiredLogin &needed,
                          std::chrono::milliseconds timeout);

// ---- password_command ----
//
// One process runs the command and caches its output (PasswordService in src/main/process). Any other process asks it
// through a socket in work_dir. PendingPassword does not block: its caller waits until fd() is readable.

// The login for which password_command is asked to print a password.
struct PasswordRequest {
    std::string user;
    std::string host;
    uint16_t port = 0;
    std::string database;
    uint64_t refused = 0; // IssuedPassword::number of a password that the server has refused; 0 if none

    // Encodes the request as a packet for the socket.
    std::string text() const;
    static std::optional<PasswordRequest> parse(std::string_view text);
};

struct IssuedPassword {
    SecretText password;
    uint64_t number = 0; // differs for each run of password_command

    SecretText text() const;
};
// Encodes a reply packet that says why there is no password. parse_issued_password() decodes both kinds of reply.
SecretText password_error_packet(std::string_view why);
std::optional<Result<IssuedPassword>> parse_issued_password(std::string_view text);

std::string password_socket(const std::string &work_dir);
// Returns true if this server user's password comes from password_command. For pgbalancer's own users, `configured` is
// the password from the configuration, which takes precedence.
bool uses_password_command(const Config &config, std::string_view user, std::string_view configured = {});

class PendingPassword {
  public:
    void ask(const std::string &socket, const PasswordRequest &request);
    // The descriptor to watch until read() returns an answer. Each call of read() may change it. -1 means: read() now.
    int fd() const { return fd_.get(); }
    // Returns the password or an error. Returns nullopt if the reply has not arrived yet.
    std::optional<Result<IssuedPassword>> read();

  private:
    void send();

    std::string socket_;
    std::string request_;
    UniqueFd fd_;
    std::string problem_;
    int attempts_ = 0;
};

// Requests the password and blocks for at most `timeout`. Only for processes that may block.
Result<IssuedPassword> wait_for_password(const std::string &socket, const PasswordRequest &request,
                                         std::chrono::milliseconds timeout);

// Returns the password that libpq would take from ~/.pgpass, or an empty one.
SecretText password_in_pgpass(const NodeSnapshot &server, const std::string &database, const std::string &user);

} // namespace pgbalancer
