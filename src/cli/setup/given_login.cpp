#include "cli/setup/given_login.h"

#include "cli/setup/borrowed_account.h"
#include "common/number_text.h"
#include "common/own_machine.h"
#include "common/words.h"
#include "pgclient/server_text.h"

#include <algorithm>
#include <cstdlib>
#include <pg_config_manual.h>
#include <pwd.h>
#include <unistd.h>

namespace pgbalancer {

namespace {

using namespace std::chrono_literals;

constexpr auto kLoginPatience = 5s;
constexpr uint16_t kUsualPort = 5432;
constexpr const char *kUsualDatabase = "postgres";
constexpr const char *kNoPassword = "28P01"; // also used when libpq itself reports a missing password

struct ReleaseOptions {
    void operator()(PQconninfoOption *options) const { PQconninfoFree(options); }
};
using Options = std::unique_ptr<PQconninfoOption, ReleaseOptions>;

std::string value_of(const Options &options, std::string_view keyword) {
    for (const PQconninfoOption *option = options.get(); option != nullptr && option->keyword != nullptr; option++) {
        if (option->keyword == keyword) {
            return option->val != nullptr ? option->val : "";
        }
    }
    return {};
}

// Asks libpq for the options it would use, because the environment and a service file also affect them.
Options effective_options(const std::string &conninfo) {
    PgConnection connection;
    connection.start({}, conninfo);
    return Options(PQconninfo(connection.get()));
}

std::vector<ServerAddress> servers_in(const Options &options) {
    const std::string host_list =
        value_of(options, "host").empty() ? value_of(options, "hostaddr") : value_of(options, "host");
    const std::string port_list = value_of(options, "port");
    std::string_view hosts = host_list;
    std::string_view ports = port_list;
    std::vector<ServerAddress> servers;
    uint16_t port = kUsualPort;
    do { // a single port applies to all hosts
        const std::string host(trimmed(take_until(hosts, ',')));
        port = ports.empty() ? port : parse_number<uint16_t>(take_until(ports, ',')).value_or(kUsualPort);
        servers.push_back({.host = host, .port = port});
    } while (!hosts.empty());
    return servers;
}

// Removes the connection string from libpq's error message, because the string may contain a password.
std::string without_quote(std::string message, const std::string &conninfo) {
    const size_t at = conninfo.empty() ? std::string::npos : message.find(conninfo);
    return at == std::string::npos ? message : message.replace(at, conninfo.size(), "…");
}

// Whether the host is a TCP address or name of this machine.
bool is_here(const std::string &host) {
    return !host.starts_with('/') && (names_own_machine(host) || is_own_name(host) || is_own_address(host));
}

} // namespace

Status GivenLogin::check() const {
    char *message = nullptr;
    const Options options(PQconninfoParse(conninfo_.c_str(), &message));
    const std::unique_ptr<char, decltype(&PQfreemem)> owned(message, PQfreemem);
    return options != nullptr || message == nullptr ? Status(Ok{})
                                                    : Error{tidy_message(without_quote(message, conninfo_))};
}

GivenLogin::GivenLogin(std::string conninfo, AskPassword ask_password)
    : conninfo_(std::move(conninfo)), ask_password_(std::move(ask_password)) {
    const Options options = effective_options(conninfo_);
    servers_ = servers_in(options);
    own_database_ = value_of(options, "dbname");
    const Options said(PQconninfoParse(conninfo_.c_str(), nullptr));
    // Servers rarely have a role named root, so root logs in as postgres unless a user is given.
    if (geteuid() == 0 && value_of(said, "user").empty() && value_of(options, "service").empty() &&
        getenv("PGUSER") == nullptr) {
        user_ = "postgres";
    }
    for (const char *keyword : {"sslmode", "sslrootcert", "sslcrl", "sslcert", "sslkey"}) {
        if (std::string value = value_of(said, keyword); !value.empty()) {
            tls_.push_back({.keyword = keyword, .value = std::move(value)});
        }
    }
    // With sslrootcert=system, libpq's default sslmode is verify-full.
    if (value_of(said, "sslrootcert") == kSystemAuthorities && value_of(said, "sslmode").empty()) {
        tls_.push_back({.keyword = "sslmode", .value = "verify-full"});
    }
}

LoginAttempt GivenLogin::attempt(const ServerAddress &server, const std::string &database) const {
    return log_in(conninfo_,
                  {{"host", server.host},
                   {"port", std::to_string(server.port)},
                   {"user", user_},
                   {"password", std::string(password_.view())},
                   {"dbname", database},
                   {"application_name", "pgbalancer init"}},
                  kLoginPatience);
}

Result<ServerLink> GivenLogin::open(const ServerAddress &server) {
    LoginAttempt tried = attempt(server, kUsualDatabase);
    // Try the local socket: packages create a superuser that has no password and logs in by peer authentication. Do so
    // after a wrong password, too, because PGPASSWORD may be meant for another user.
    const bool is_refused = tried.needs_password || find_sqlstate(tried.problem) == kNoPassword;
    if (is_refused && password_.empty() && is_here(server.host)) {
        if (auto link = open_unasked({.host = DEFAULT_PGSOCKET_DIR, .port = server.port})) {
            return link;
        }
    }
    if (tried.needs_password && password_.empty()) {
        auto password = ask_password_(PQuser(tried.connection.get()));
        if (!password) {
            return Error{.message = password.error().message, .sqlstate = kNoPassword};
        }
        password_ = std::move(*password);
        tried = attempt(server, kUsualDatabase);
    }
    return finish(server, std::move(tried));
}

Result<ServerLink> GivenLogin::open_unasked(const ServerAddress &server) {
    return finish(server, attempt(server, kUsualDatabase));
}

Result<ServerLink> GivenLogin::finish(const ServerAddress &server, LoginAttempt tried) {
    if (find_sqlstate(tried.problem) == "3D000") {
        tried = attempt(server, own_database_);
    }
    const bool by_socket = server.host.empty() || server.host.starts_with('/');
    if (by_socket && find_sqlstate(tried.problem).starts_with("28")) {
        const passwd *account = getpwnam(PQuser(tried.connection.get())); // peer authentication needs this account
        if (account != nullptr) {
            if (const BorrowedAccount borrowed(account->pw_uid, account->pw_gid); borrowed) {
                tried = attempt(server, kUsualDatabase);
            }
        }
    }
    if (!tried.problem.empty()) {
        return Error{.message = tidy_message(tried.problem),
                     .sqlstate = tried.needs_password ? kNoPassword : std::string(find_sqlstate(tried.problem))};
    }
    const char *host = PQhost(tried.connection.get());
    return ServerLink(std::move(tried.connection), {.host = host, .port = server.port});
}

} // namespace pgbalancer
