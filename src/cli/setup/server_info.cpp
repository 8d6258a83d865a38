#include "cli/setup/server_info.h"

#include "common/network.h"
#include "common/text.h"
#include "common/unique_fd.h"
#include "pgclient/server_text.h"

#include <algorithm>
#include <cstdlib>
#include <filesystem>
#include <netdb.h>
#include <pg_config_manual.h>
#include <pwd.h>
#include <sys/socket.h>
#include <unistd.h>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

constexpr uint16_t kDefaultServerPort = 5432;
constexpr const char *kDefaultDatabase = "postgres";
constexpr const char *kNoPassword = "28P01"; // also used when libpq itself reports a missing password

using Options = CHandle<PQconninfoOption, PQconninfoFree>;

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
    uint16_t port = kDefaultServerPort;
    do { // a single port applies to all hosts
        const std::string host(trimmed(take_until(hosts, ',')));
        port = ports.empty() ? port : parse_number<uint16_t>(take_until(ports, ',')).value_or(kDefaultServerPort);
        servers.push_back({.host = host, .port = port});
    } while (!hosts.empty());
    return servers;
}

// Removes the connection string from libpq's error message, because the string may contain a password.
std::string without_conninfo(std::string message, const std::string &conninfo) {
    const size_t at = conninfo.empty() ? std::string::npos : message.find(conninfo);
    return at == std::string::npos ? message : message.replace(at, conninfo.size(), "…");
}

// Whether the host is a TCP address or name of this machine.
bool is_tcp_host_of_this_machine(const std::string &host) {
    return !host.starts_with('/') && (is_local_host(host) || is_own_name(host) || is_own_address(host));
}

// Neon's console offers the name of a pooler, ep-NAME-pooler.DOMAIN, where sessions would lose their state. Returns
// true after changing such a name to that of the server.
bool bypass_neon_pooler(std::string &host) {
    constexpr std::string_view kSuffix = "-pooler";
    const std::string_view label = std::string_view(host).substr(0, host.find('.'));
    if (!label.starts_with("ep-") || !label.ends_with(kSuffix) || !host.contains(".neon.")) {
        return false;
    }
    host.erase(label.size() - kSuffix.size(), kSuffix.size());
    return true;
}

// Returns the value of an SQL expression, or an empty text if it is NULL or the server refuses it.
std::string value_at(const BlockingConnection &link, const std::string &expression) {
    const auto answer = link.query("SELECT " + expression);
    return answer && !answer->empty() ? answer->front().front() : std::string();
}

// Reads pg_settings, which omits what the user may not see. current_setting() would leave an error in the server's log.
std::string setting_at(const BlockingConnection &link, const char *name) {
    return value_at(link, "setting FROM pg_catalog.pg_settings WHERE name = " + sql_literal(name));
}

const char *const kTimelineExpression =
    "CASE WHEN NOT pg_catalog.pg_is_in_recovery() "
    "THEN pg_catalog.substr(pg_catalog.pg_walfile_name(pg_catalog.pg_current_wal_lsn()), 1, 8) END";

// Lists the standbys, without backup tools and logical subscribers. An unprivileged user gets rows without details.
const char *const kReplicasQuery =
    "SELECT pg_catalog.host(r.client_addr), r.application_name FROM pg_catalog.pg_stat_replication r "
    "LEFT JOIN pg_catalog.pg_replication_slots s ON s.active_pid = r.pid "
    "WHERE s.slot_type IS DISTINCT FROM 'logical' AND coalesce(r.state, 'streaming') IN ('streaming', 'catchup') "
    "AND coalesce(r.application_name, '') !~ '^(pg_basebackup|pg_receivewal|barman|pgbackrest|standby_cluster$)' ORDER "
    "BY 1, 2";

// Tests whether all users can log in and replicate over the socket by password. Debian's default uses peer instead.
const char *const kSocketRulesQuery = "SELECT bool_and(auth_method IN ('scram-sha-256', 'md5', 'password', 'trust')) "
                                      "AND bool_or('all' = ANY (database) AND 'all' = ANY (user_name)) "
                                      "AND bool_or('replication' = ANY (database) AND 'all' = ANY (user_name)) "
                                      "FROM pg_catalog.pg_hba_file_rules WHERE type = 'local' AND error IS NULL";

// Each manager, and the text after SELECT of a query that returns true on its servers. The first match counts.
constexpr std::pair<std::string_view, const char *> kManagers[] = {
    {"Patroni", "true FROM pg_catalog.pg_stat_activity WHERE application_name LIKE 'Patroni%'"},
    {"pg_auto_failover", "true FROM pg_catalog.pg_roles WHERE rolname = 'pgautofailover_replicator'"},
    {"repmgr", "true FROM pg_catalog.pg_stat_activity WHERE application_name LIKE 'repmgr%'"},
    {"repmgr", "setting LIKE '%repmgr%' FROM pg_catalog.pg_settings WHERE name = 'shared_preload_libraries'"},
    // pg_settings does not list this setting, because no library defines it.
    {kCloudNativePgManager, "pg_catalog.current_setting('cnpg.config_sha256', true) <> ''"},
    // With a superuser, the role comes from a dump.
    {kNeonManager, "pg_catalog.current_setting('is_superuser') = 'off' "
                   "FROM pg_catalog.pg_roles WHERE rolname = 'neon_superuser'"},
    {kProviderManager, "true FROM pg_catalog.pg_roles WHERE rolname IN "
                       "('rds_superuser', 'azure_pg_admin', 'cloudsqlsuperuser', 'alloydbsuperuser')"},
};

// Returns the name that libpq sends: application_name, or else the last fallback_application_name.
std::string name_in(const std::string &conninfo) {
    std::string fallback;
    const auto options = parse_conninfo(conninfo);
    for (const ConninfoOption &option : options ? *options : std::vector<ConninfoOption>()) {
        if (option.keyword == "application_name" && !option.value.empty()) {
            return option.value;
        }
        fallback = option.keyword == "fallback_application_name" ? option.value : fallback;
    }
    return fallback;
}

bool is_loopback(const std::string &host) {
    return host == "localhost" || host == "127.0.0.1" || host == "::1" || host.starts_with('/');
}

// Requires `one` to be loopback or a socket, because two other addresses of this machine may each have a server.
bool both_mean_own_machine(const std::string &one, const std::string &other) {
    return is_loopback(one) && (is_loopback(other) || is_own_name(other) || is_own_address(other));
}

} // namespace

ScopedAccount::ScopedAccount(uid_t user, gid_t group)
    : switched_(geteuid() == 0 && getuid() == 0 && setegid(group) == 0 && seteuid(user) == 0) {}

ScopedAccount::~ScopedAccount() {
    if (switched_ && (seteuid(0) != 0 || setegid(getgid()) != 0)) {
        abort();
    }
}

Status InitLogin::check() const {
    char *message = nullptr;
    const Options options(PQconninfoParse(conninfo_.c_str(), &message));
    const CHandle<char, PQfreemem> owned(message);
    return options != nullptr || message == nullptr ? Status(Ok{})
                                                    : Error{tidy_message(without_conninfo(message, conninfo_))};
}

InitLogin::InitLogin(std::string conninfo, PasswordPrompter prompt_for_password)
    : conninfo_(std::move(conninfo)), prompt_for_password_(std::move(prompt_for_password)) {
    const Options options = effective_options(conninfo_);
    servers_ = servers_in(options);
    for (ServerAddress &server : servers_) {
        bypasses_pooler_ = bypass_neon_pooler(server.host) || bypasses_pooler_;
    }
    own_database_ = value_of(options, "dbname");
    requires_channel_binding_ = value_of(options, "channel_binding") == "require";
    const Options given(PQconninfoParse(conninfo_.c_str(), nullptr));
    // Servers rarely have a role named root, so root logs in as postgres unless a user is given.
    if (geteuid() == 0 && value_of(given, "user").empty() && value_of(options, "service").empty() &&
        getenv("PGUSER") == nullptr) {
        user_ = "postgres";
    }
    for (const char *keyword : {"sslmode", "sslrootcert", "sslcrl", "sslcert", "sslkey"}) {
        if (std::string value = value_of(given, keyword); !value.empty()) {
            // In the configuration file, a relative path would start at that file's directory.
            if (std::error_code error; keyword != std::string_view("sslmode") && value != kSystemAuthorities &&
                                       std::filesystem::exists(value, error)) {
                value = std::filesystem::absolute(value, error);
            }
            tls_.push_back({.keyword = keyword, .value = std::move(value)});
        }
    }
    // With sslrootcert=system, libpq's default sslmode is verify-full.
    if (value_of(given, "sslrootcert") == kSystemAuthorities && value_of(given, "sslmode").empty()) {
        tls_.push_back({.keyword = "sslmode", .value = "verify-full"});
    }
}

LoginAttempt InitLogin::attempt(const ServerAddress &server, const std::string &database) const {
    const auto left = std::chrono::ceil<std::chrono::seconds>(waits_until_ - monotonic_now());
    return log_in(conninfo_,
                  {{"host", server.host},
                   {"port", std::to_string(server.port)},
                   {"user", user_},
                   {"password", std::string(password_.view())},
                   {"dbname", database},
                   {"application_name", "pgbalancer init"}},
                  std::max(kInitLoginTimeout, left));
}

Result<BlockingConnection> InitLogin::open(const ServerAddress &server) {
    LoginAttempt tried = attempt(server, kDefaultDatabase);
    // Try the local socket: packages create a superuser that has no password and logs in by peer authentication. Do so
    // after a wrong password, too, because PGPASSWORD may be meant for another user.
    const bool is_refused = tried.needs_password || find_sqlstate(tried.problem) == kNoPassword;
    if (is_refused && password_.empty() && is_tcp_host_of_this_machine(server.host)) {
        if (auto link = open_without_prompt({.host = DEFAULT_PGSOCKET_DIR, .port = server.port})) {
            return link;
        }
    }
    if (tried.needs_password && password_.empty()) {
        auto password = prompt_for_password_(PQuser(tried.connection.get()));
        if (!password) {
            return Error{.message = password.error().message, .sqlstate = kNoPassword};
        }
        password_ = std::move(*password);
        tried = attempt(server, kDefaultDatabase);
    }
    return finish(server, std::move(tried));
}

Result<BlockingConnection> InitLogin::open_without_prompt(const ServerAddress &server) {
    return finish(server, attempt(server, kDefaultDatabase));
}

Result<BlockingConnection> InitLogin::finish(const ServerAddress &server, LoginAttempt tried) {
    if (find_sqlstate(tried.problem) == "3D000") {
        tried = attempt(server, own_database_);
    }
    const bool by_socket = server.host.empty() || server.host.starts_with('/');
    if (by_socket && find_sqlstate(tried.problem).starts_with("28")) {
        const passwd *account = getpwnam(PQuser(tried.connection.get())); // peer authentication needs this account
        if (account != nullptr) {
            if (const ScopedAccount borrowed(account->pw_uid, account->pw_gid); borrowed) {
                tried = attempt(server, kDefaultDatabase);
            }
        }
    }
    // A user may have no access to the database postgres: by its privileges, by pg_hba.conf, or because it is closed.
    if (const std::string_view refusal = find_sqlstate(tried.problem);
        own_database_ != kDefaultDatabase && (refusal == "42501" || refusal == "28000" || refusal == "55000")) {
        if (LoginAttempt other = attempt(server, own_database_); other.problem.empty()) {
            tried = std::move(other);
        }
    }
    if (!tried.problem.empty()) {
        return Error{.message = tidy_message(tried.problem),
                     .sqlstate = tried.needs_password ? kNoPassword : std::string(find_sqlstate(tried.problem))};
    }
    if (PQconnectionUsedPassword(tried.connection.get()) != 0) {
        accepted_password_ = SecretText(PQpass(tried.connection.get()));
    }
    was_encrypted_ = was_encrypted_ || PQsslInUse(tried.connection.get()) != 0;
    const char *host = PQhost(tried.connection.get());
    return BlockingConnection(std::move(tried.connection), {.host = host, .port = server.port});
}

// Each fact has its own query, because a server may refuse any of them.
Result<ServerInfo> inspect_server(const BlockingConnection &link) {
    ServerInfo info;
    info.address = link.address();
    info.cluster = value_at(link, "system_identifier FROM pg_catalog.pg_control_system()");
    info.timeline = number_or_zero<uint32_t>(value_at(link, kTimelineExpression), 16);
    info.is_on_this_machine =
        value_at(link, "pg_catalog.inet_client_addr() IS NOT DISTINCT FROM pg_catalog.inet_server_addr()") == "t";
    info.login_is_superuser = value_at(link, "pg_catalog.current_setting('is_superuser')") == "on";
    info.login_may_create_roles =
        value_at(link, "rolcreaterole FROM pg_catalog.pg_roles WHERE rolname = current_user") == "t";
    info.data_directory = setting_at(link, "data_directory");
    info.listen_addresses = setting_at(link, "listen_addresses");
    const std::string directories = setting_at(link, "unix_socket_directories");
    for (std::string_view rest = directories; !rest.empty();) {
        info.socket_directories.emplace_back(trimmed(take_until(rest, ',')));
    }
    if (info.is_on_this_machine && info.login_is_superuser) { // only a superuser may read pg_hba_file_rules
        const auto rules = link.query(kSocketRulesQuery);
        info.socket_admits_all_users = rules && rules->front().front() == "t";
    }
    const auto receiver = link.query("SELECT sender_host, sender_port, conninfo FROM pg_catalog.pg_stat_wal_receiver");
    for (const std::vector<std::string> &row : receiver ? *receiver : Rows()) {
        info.source = {.host = row[0], .port = number_or_zero<uint16_t>(row[1])};
        info.application_name = name_in(row[2]);
    }
    info.name_in_conninfo = name_in(setting_at(link, "primary_conninfo"));
    info.cluster_name = setting_at(link, "cluster_name");
    info.synchronous_standby_names = setting_at(link, "synchronous_standby_names");
    const auto replicas = link.query(kReplicasQuery);
    for (const std::vector<std::string> &row : replicas ? *replicas : Rows()) {
        info.replicas.push_back({.host = row[0], .name = row[1]});
    }
    const std::string started = value_at(link, "extract(epoch FROM pg_catalog.pg_postmaster_start_time())");
    const std::string port = setting_at(link, "port");
    // Asked last, so that a lost connection is not taken for refusals.
    const auto role = link.query("SELECT pg_catalog.pg_is_in_recovery()");
    if (!role) {
        return role.error();
    }
    info.in_recovery = *role == Rows{{"t"}};
    info.instance =
        fmt::format("{} {} {}", info.cluster, started.empty() && info.in_recovery ? "standby" : started, port);
    return info;
}

std::string detect_cluster_manager(const BlockingConnection &link) {
    for (const auto &[manager, expression] : kManagers) {
        if (value_at(link, expression) == "t") {
            return std::string(manager);
        }
    }
    return {};
}

bool is_name_of_many_servers(std::string_view host) {
    const std::string_view label = take_until(host, '.');
    return label.ends_with("-ro") || label.ends_with("-r") || host.starts_with("cluster-ro-") ||
           host.starts_with("cluster-custom-");
}

ResolvedHost resolve_host(const std::string &host) {
    addrinfo wanted{};
    wanted.ai_flags = AI_CANONNAME;
    wanted.ai_socktype = SOCK_STREAM;
    addrinfo *found = nullptr;
    if (host.starts_with('/') || getaddrinfo(host.c_str(), nullptr, &wanted, &found) != 0) {
        return {};
    }
    const CHandle<addrinfo, freeaddrinfo> list(found);
    ResolvedHost resolved{.full_name = found->ai_canonname != nullptr ? found->ai_canonname : host, .addresses = {}};
    for (const addrinfo *one = found; one != nullptr; one = one->ai_next) {
        if (const auto address = PeerAddress::from_sockaddr(one->ai_addr, one->ai_addrlen)) {
            resolved.addresses.push_back(*address);
        }
    }
    return resolved;
}

bool is_same_server(const ServerAddress &one, const ServerAddress &other) {
    if (one.port != other.port) {
        return false;
    }
    if (one.host == other.host || both_mean_own_machine(one.host, other.host) ||
        both_mean_own_machine(other.host, one.host)) {
        return true;
    }
    const std::vector<PeerAddress> addresses = resolve_host(one.host).addresses;
    return std::ranges::find_first_of(addresses, resolve_host(other.host).addresses) != addresses.end();
}

// SQLSTATE 28000 means that no pg_hba.conf rule admits the login, or that a method without passwords has failed; some
// packages use such methods for local connections. A wrong password is 28P01 instead.
std::optional<std::string> hba_advice(const ServerAddress &server, const std::string &reason) {
    if (find_sqlstate(reason) != "28000" || server.host.starts_with('/')) {
        return std::nullopt;
    }
    if (reason.contains("client certificate")) {
        return "the server requires a client certificate: set backend_ssl_cert and backend_ssl_key";
    }
    const std::string address = local_address_for(server.host, server.port);
    const std::string network = address.empty() ? "ADDRESS/32" : address + (!address.contains(':') ? "/32" : "/128");
    return fmt::format("add this line at the top of the server's pg_hba.conf (it also admits pgbalancer's clients), "
                       "then run SELECT pg_reload_conf():\n      host all all {} scram-sha-256",
                       network);
}

} // namespace pgbalancer
