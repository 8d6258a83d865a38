#include "config/config_checks.h"

#include "common/network.h"
#include "common/passwords.h"
#include "common/privileges.h"
#include "common/text.h"
#include "common/unique_fd.h"
#include "config.h"
#include "config/discovery.h"
#include "config/other_site.h"
#include "config/parameter_types.h"
#include "config/parameters.h"
#include "config/server_parameters.h"
#include "config/value_text.h"

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <fcntl.h>
#include <sys/stat.h>
#include <utility>
#include <vector>

namespace pgbalancer {

namespace {

// With discovery, nodes may appear that are not in the configuration yet.
bool uses_discovery(const ConfigCheck &check) { return !check.config.backend_discovery.empty(); }

bool may_become_primary(const BackendConfig &backend) {
    return !backend.hostname.empty() && !backend.removed && backend.allow_to_failover;
}

// Returns true if pgbalancer, and not another tool, replaces a lost primary.
bool does_failover(const ConfigCheck &check) {
    return !uses_discovery(check) && std::ranges::count_if(check.config.backends, may_become_primary) > 1 &&
           std::ranges::none_of(check.config.backends, &BackendConfig::always_primary);
}

// Reports the parameters of an entry that lacks `creator`, the parameter that creates the entry. An entry other than a
// node may be turned off by an empty `creator`.
void check_incomplete_entry(const ConfigCheck &check, std::string_view creator, int id) {
    const std::string missing = numbered_name(creator, id);
    const Numbered kind = find_parameter(missing)->parameter->numbered();
    if (kind != Numbered::node && check.origins.contains(missing)) {
        return;
    }
    for (const Parameter &row : parameter_table()) {
        const std::string name = row.numbered() == kind ? numbered_name(row.name, id) : missing;
        if (name != missing && check.origins.contains(name)) {
            check.error(name, "{} is set but {} is not", name, missing);
        }
    }
}

template <class Entry>
void check_names(const ConfigCheck &check, const std::vector<Entry> &entries, std::string_view creator) {
    std::map<std::string_view, int> ids;
    for (const Entry &entry : entries) {
        const std::string name = numbered_name(creator, entry.id);
        if (check.is_missing(name, entry.name)) {
            check_incomplete_entry(check, creator, entry.id);
        } else if (const auto [first, is_new] = ids.emplace(entry.name, entry.id); !is_new && !entry.name.empty()) {
            check.error(name, "{}: \"{}\" is also {}", name, printable(entry.name),
                        numbered_name(creator, first->second));
        }
    }
}

bool has_node(const Config &config) {
    return !config.backend_discovery.empty() ||
           std::ranges::any_of(config.backends, [](const BackendConfig &backend) { return !backend.hostname.empty(); });
}

bool has_plain_server(const Config &config) {
    return std::ranges::any_of(config.databases, [](const DatabaseConfig &entry) { return !entry.hostnames.empty(); });
}

// For mistakes with which pgbouncer starts, and fails only the logins concerned.
ConfigSeverity error_unless_ini(const ConfigCheck &check) {
    return check.config.is_ini ? ConfigSeverity::warning : ConfigSeverity::error;
}

void check_user_placeholder(const ConfigCheck &check, const std::string &name, const std::string &query) {
    if (!query.contains("$1")) {
        check.problems.add(check.line_of(name), name + " must contain $1, which stands for the user name",
                           error_unless_ini(check));
    }
}

void check_database(const ConfigCheck &check, const DatabaseConfig &entry) {
    const Config &config = check.config;
    const auto name = [&](std::string_view stem) { return numbered_name(stem, entry.id); };
    if (config.is_console(entry.name)) {
        check.error(name(kDatabaseName), "database name \"{}\" is reserved for the console", entry.name);
    }
    if (entry.hostnames.empty() && check.complete && check.origin_of(name("database_hostname")).accepted) {
        if (!has_node(config)) {
            check.error(name(kDatabaseName), "database \"{}\" has no server: set {} or backend_hostname0",
                        printable(entry.name), name("database_hostname"));
        } else if (!config.is_ini && check.origins.contains(name("database_port"))) {
            check.warning(name("database_port"), "{} is not used without {}", name("database_port"),
                          name("database_hostname"));
        }
    }
    if (!entry.password.empty() && entry.user.empty()) {
        check.warning(name("database_password"), "{} is not used without {}", name("database_password"),
                      name("database_user"));
    } else if (const auto secret = parse_secret(entry.password); !secret && !entry.password.empty()) {
        check.error(name("database_password"), "{}: {}", name("database_password"), secret.error().message);
    }
    if (!entry.auth_query.empty()) {
        check_user_placeholder(check, name("database_auth_query"), entry.auth_query);
    }
    if (!entry.auth_database.empty() && !config.has_database(entry.auth_database)) {
        check.warning(name("database_auth_database"), "{}: there is no database \"{}\"", name("database_auth_database"),
                      printable(entry.auth_database));
    }
    if (config.client_auth_method == ClientAuthMethod::any && !config.enable_pool_hba && entry.user.empty()) {
        check.warning(name(kDatabaseName),
                      "no client can use database \"{}\": client_auth_method is any, but {} is not set",
                      printable(entry.name), name("database_user"));
    }
}

void check_entries(const ConfigCheck &check) {
    check_names(check, check.config.databases, kDatabaseName);
    check_names(check, check.config.users, kUserName);
    for (const DatabaseConfig &entry : check.config.databases) {
        if (!entry.name.empty()) {
            check_database(check, entry);
        }
    }
    if (check.config.pgbouncer_pools && check.config.databases.empty() && !check.config.is_ini) {
        check.warning("pgbouncer_pools",
                      "with pgbouncer_pools, clients can use only the console: set database_name0 = '*'");
    }
    if (const DatabaseConfig *entry = check.config.entry_that_hides_others()) {
        check.warning(
            numbered_name(kDatabaseName, entry->id),
            "database_name{0} hides every database that has no entry: add database_name{1} = '*' to keep them, "
            "or set database_dbname{0} if that is intended",
            entry->id, check.config.databases.back().id + 1);
    }
    for (const CancelPeerConfig &peer : check.config.cancel_peers) {
        const std::string name = numbered_name(kCancelPeerHostname, peer.id);
        if (check.is_missing(name, peer.hostname)) {
            check_incomplete_entry(check, kCancelPeerHostname, peer.id);
        } else if (peer.id == 0) {
            check.error(name, "{}: the numbers of peers start at 1", name);
        }
    }
}

void check_same_server(const ConfigCheck &check, const BackendConfig &backend) {
    for (const BackendConfig &other : check.config.backends) {
        const bool same = other.hostname == backend.hostname && other.port == backend.port;
        if (same && other.id < backend.id && !backend.hostname.empty()) {
            check.warning(numbered_name(kBackendHostname, backend.id), "nodes {} and {} are the same server", other.id,
                          backend.id);
            return;
        }
    }
}

void check_backends(const ConfigCheck &check) {
    bool any = false;
    const BackendConfig *primary = nullptr;
    for (const BackendConfig &backend : check.config.backends) {
        if (check.is_missing(numbered_name(kBackendHostname, backend.id), backend.hostname)) {
            if (!uses_discovery(check)) {
                check_incomplete_entry(check, kBackendHostname, to_integer(backend.id));
            }
            continue;
        }
        any = true;
        check_same_server(check, backend);
        if (backend.always_primary && primary != nullptr) {
            check.error(numbered_name("backend_flag", backend.id),
                        "node {} already has the flag ALWAYS_PRIMARY, which only one node can have", primary->id);
        }
        primary = backend.always_primary ? &backend : primary;
    }
    if (any && !uses_discovery(check) && std::ranges::all_of(check.config.backends, &BackendConfig::many_servers)) {
        check.error(numbered_name("backend_flag", check.config.backends.front().id),
                    "no node can be the primary, because all have the flag MANY_SERVERS");
    }
    const bool has_entry =
        std::ranges::any_of(check.config.databases, [](const DatabaseConfig &entry) { return !entry.name.empty(); });
    if (!any && check.complete && !uses_discovery(check) && !has_entry && !check.config.is_ini) {
        check.problems.error(0, "no node is configured: set backend_hostname0");
    }
}

void check_discovery(const ConfigCheck &check) {
    if (discovers_by_dns(check.config)) {
        if (const auto names = discovery_names(check.config.backend_discovery); !names) {
            check.error("backend_discovery", "backend_discovery: {}", names.error().message);
        } else if (check.config.use_watchdog) { // the pgbalancers might get different answers
            check.error("backend_discovery", "backend_discovery: \"dns:\" cannot be used with use_watchdog");
        }
    } else if (const auto urls = discovery_urls(check.config.backend_discovery); uses_discovery(check) && !urls) {
        check.error("backend_discovery", "backend_discovery: {}", urls.error().message);
    }
}

void check_server_parameters(const ConfigCheck &check) {
    const auto parameters = parse_server_parameters(check.config.server_parameters);
    if (!parameters) {
        check.error("server_parameters", "server_parameters: {}", parameters.error().message);
        return;
    }
    for (const auto &[name, value] : *parameters) {
        if (const std::string why = why_not_settable(name, value); !why.empty()) {
            check.error("server_parameters", "server_parameters: {}", why);
        }
    }
}

void check_standby_cluster(const ConfigCheck &check) {
    if (const auto servers = parse_site_servers(check.config.standby_cluster); !servers) {
        check.error("standby_cluster", "standby_cluster: {}", servers.error().message);
    } else if (is_standby_cluster(check.config) && uses_discovery(check)) {
        check.error("standby_cluster", "standby_cluster cannot be used with backend_discovery");
    }
}

void check_synchronous_mode(const ConfigCheck &check) {
    const Config &config = check.config;
    if (config.synchronous_mode == SynchronousMode::off || config.synchronous_mode == SynchronousMode::automatic) {
        return;
    }
    if (uses_discovery(check)) {
        check.error("synchronous_mode", "synchronous_mode cannot be used: {}", managed_elsewhere(config));
    } else if (check.complete && (std::ranges::none_of(config.backends, may_become_primary) ||
                                  std::ranges::any_of(config.backends, &BackendConfig::always_primary))) {
        check.error("synchronous_mode",
                    "synchronous_mode cannot be used where another tool manages failover: it needs a "
                    "node with the flag ALLOW_TO_FAILOVER, and none with ALWAYS_PRIMARY");
    } else if (config.work_dir.empty()) {
        check.error("synchronous_mode", "synchronous_mode needs work_dir, where it records the synchronous standbys");
    }
}

void check_redirects(const ConfigCheck &check, std::string_view name, const std::vector<RedirectEntry> &entries) {
    for (const RedirectEntry &entry : entries) {
        const bool exists = std::ranges::any_of(check.config.backends, [&](const BackendConfig &backend) {
            return backend.id == widened(entry.node_id) && !backend.hostname.empty();
        });
        if (entry.kind == RedirectEntry::Kind::node && !exists && check.complete && !uses_discovery(check)) {
            check.error(name, "{}: there is no node {}", name, widened(entry.node_id));
        }
    }
}

void check_lag_limits(const ConfigCheck &check) {
    const Config &config = check.config;
    if (config.sr_check_period.count() > 0) {
        return;
    }
    for (const std::string_view name : {"delay_threshold", "delay_threshold_by_time"}) {
        const bool set =
            name == "delay_threshold" ? config.delay_threshold > 0 : config.delay_threshold_by_time.count() > 0;
        if (set) {
            check.warning(
                name,
                "no standby will receive reads: {} is set, but sr_check_period = 0 disables the measurement of lag",
                name);
        }
    }
}

// A sleeping pgbalancer could not tell the others whether a server is lost.
void check_sleep(const ConfigCheck &check) {
    if (check.config.sleep_after_idle.count() > 0 && check.config.use_watchdog) {
        check.error("sleep_after_idle", "sleep_after_idle cannot be used with use_watchdog");
    }
}

void check_tcp_timeout(const ConfigCheck &check) {
    if (const auto timeout = check.config.tcp_user_timeout.count(); timeout > 0 && timeout < 1000) {
        check.warning("tcp_user_timeout", "tcp_user_timeout is only {} ms: a number without a unit means milliseconds",
                      timeout);
    }
}

void check_listeners(const ConfigCheck &check) {
    // Both lists have a default, so they are empty only if the configuration says so.
    if (check.config.listen_addresses.empty() && check.config.unix_socket_directories.empty()) {
        // With pgbouncer_process, a service manager may pass the sockets.
        check.problems.add(check.line_of("unix_socket_directories"),
                           "no client can connect: listen_addresses and unix_socket_directories are both empty",
                           check.config.pgbouncer_process ? ConfigSeverity::warning : ConfigSeverity::error);
    }
}

void check_server_users(const ConfigCheck &check) {
    const std::vector<ServerUserEntry> &map = check.config.server_user_map;
    for (auto entry = map.begin(); entry != map.end(); ++entry) {
        const auto wider = std::find_if(map.begin(), entry, [&](const ServerUserEntry &earlier) {
            return (earlier.database.empty() || earlier.database == entry->database) &&
                   (earlier.user.empty() || earlier.user == entry->user);
        });
        if (wider != entry) {
            check.warning("server_user_map",
                          "server_user_map: {} is never used, because the earlier entry {} matches first",
                          ServerUsersType::print({*entry}), ServerUsersType::print({*wider}));
        }
    }
}

void check_password_command(const ConfigCheck &check) {
    if (check.config.password_command.empty() && !check.config.password_command_users.empty()) {
        check.warning("password_command_users", "password_command_users is not used without password_command");
    }
}

bool has_own_auth_user(const Config &config) {
    return std::ranges::any_of(config.databases, [](const DatabaseConfig &entry) { return !entry.auth_user.empty(); });
}

void check_auth_query(const ConfigCheck &check) {
    const Config &config = check.config;
    if (config.is_console(config.auth_database)) {
        check.error("auth_database", "cannot use the reserved \"{}\" database as an auth_database", kConsoleName);
    }
    if (check.is_missing("auth_user", config.auth_user) && !has_own_auth_user(config)) {
        for (const std::string_view name : {"auth_password", "auth_query"}) {
            if (check.line_of(name) != 0 && check.line_of("auth_user") == 0) {
                check.warning(name, "{} is not used without auth_user", name);
            }
        }
        return;
    }
    check_user_placeholder(check, "auth_query", config.auth_query);
    const std::string &password = config.auth_password;
    if (password.starts_with("SCRAM-SHA-256$") || (password.starts_with("md5") && password.size() == 35)) {
        check.warning("auth_password", "auth_password looks like a hash: set it to the plain password");
    }
}

void check_authentication(const ConfigCheck &check) {
    const Config &config = check.config;
    if (config.enable_pool_hba) {
        if (check.is_missing("pool_hba_file", config.pool_hba_file)) {
            check.error("enable_pool_hba", "enable_pool_hba is on but pool_hba_file is not set");
        }
        return;
    }
    const int line = check.line_of("client_auth_method");
    const ClientAuthMethod method = config.client_auth_method;
    if (method == ClientAuthMethod::cert && (config.ssl == ClientEncryption::off || config.ssl_ca_cert.empty())) {
        check.problems.warning(
            line, "no client can log in: client_auth_method is cert, but TLS is off or ssl_ca_cert is not set");
    }
    if (method == ClientAuthMethod::cert || method == ClientAuthMethod::pam || method == ClientAuthMethod::ldap) {
        return;
    }
    if (method != ClientAuthMethod::trust && method != ClientAuthMethod::any) {
        if (config.auth_user.empty() && !has_own_auth_user(config) &&
            check.is_missing("pool_passwd", config.pool_passwd)) {
            check.problems.warning(line, "no client can log in: client_auth_method needs passwords, but neither "
                                         "pool_passwd nor auth_user is set");
        }
        return;
    }
    if (std::ranges::all_of(config.listen_addresses, is_local_host)) {
        return;
    }
    check.problems.warning(line, "{}",
                           config.pgbouncer_auth && config.allow_trust_remote
                               ? "any client that can reach listen_addresses can log in without a password"
                           : config.allow_trust_remote
                               ? "any client that can reach listen_addresses can log in as any user: "
                                 "client_auth_method is trust and allow_trust_remote is on"
                               : "client_auth_method is trust, so clients from other machines are refused "
                                 "unless allow_trust_remote is on");
}

void check_tls_versions(const ConfigCheck &check, const std::string &prefix, std::optional<TlsVersion> oldest,
                        std::optional<TlsVersion> newest) {
    if (oldest && newest && *newest < *oldest) {
        check.error(prefix + "_max_protocol_version", "{0}_max_protocol_version is below {0}_min_protocol_version",
                    prefix);
    }
}

void check_encryption(const ConfigCheck &check) {
    const Config &config = check.config;
    if (config.ssl == ClientEncryption::off) {
        return;
    }
    for (const auto &[name, value] : {std::pair{"ssl_cert", &config.ssl_cert}, {"ssl_key", &config.ssl_key}}) {
        if (check.is_missing(name, *value)) {
            check.error("ssl", "ssl is on but {} is not set", name);
        }
    }
    if (check.is_missing("ssl_ca_cert", config.ssl_ca_cert)) {
        if (config.ssl == ClientEncryption::verified) {
            check.error("ssl", "ssl is verify-ca but ssl_ca_cert is not set");
        } else if (!config.ssl_crl_file.empty()) {
            check.warning("ssl_crl_file", "ssl_crl_file is not used without ssl_ca_cert");
        }
    }
}

// Returns the line of a node's parameter, or else the line of the global parameter that the node inherits.
int line_for(const ConfigCheck &check, std::string_view name, const BackendConfig &backend) {
    const int own = check.line_of(numbered_name(name, backend.id));
    return own != 0 ? own : check.line_of(name);
}

void check_encryption_to(const ConfigCheck &check, const BackendConfig &backend, const std::string &server) {
    const bool verifies = backend.sslmode == SslMode::verify_ca || backend.sslmode == SslMode::verify_full;
    if (verifies && backend.ssl_ca_cert.empty()) {
        check.problems.error(line_for(check, "backend_sslmode", backend),
                             "{} cannot be verified: backend_sslmode needs backend_ssl_ca_cert, which is not set",
                             server);
    }
    // As in libpq: anyone can get a certificate from a public authority, so only its host name proves an identity.
    if (backend.ssl_ca_cert == kSystemAuthorities && backend.sslmode != SslMode::verify_full &&
        backend.sslmode != SslMode::disable && !check.config.is_ini) {
        check.problems.error(line_for(check, "backend_ssl_ca_cert", backend),
                             "{}: backend_ssl_ca_cert = system needs backend_sslmode = verify-full", server);
    }
    if (backend.ssl_cert.empty() != backend.ssl_key.empty()) {
        const int line =
            std::max(line_for(check, "backend_ssl_cert", backend), line_for(check, "backend_ssl_key", backend));
        check.problems.error(line, "{}: backend_ssl_cert and backend_ssl_key must be set together", server);
    }
    if (!backend.ssl_crl_file.empty() && backend.ssl_ca_cert.empty()) {
        check.problems.warning(line_for(check, "backend_ssl_crl_file", backend),
                               "{}: backend_ssl_crl_file is not used without backend_ssl_ca_cert", server);
    }
}

void check_server_encryption(const ConfigCheck &check) {
    const Config &config = check.config;
    for (const BackendConfig &backend : config.backends) {
        check_encryption_to(check, backend, fmt::format("node {}", backend.id));
    }
    if (has_plain_server(config)) {
        BackendConfig plain;
        plain.id = kNoNodeNumber;
        plain.sslmode = config.backend_sslmode;
        plain.ssl_ca_cert = config.backend_ssl_ca_cert;
        plain.ssl_crl_file = config.backend_ssl_crl_file;
        plain.ssl_cert = config.backend_ssl_cert;
        plain.ssl_key = config.backend_ssl_key;
        check_encryption_to(check, plain, "plain servers");
    }
}

void check_health(const ConfigCheck &check) {
    const Config &config = check.config;
    const bool has_only_plain_servers = !has_node(config) && (config.is_ini || has_plain_server(config));
    if (check.is_missing("health_check_user", config.health_check_user) && !has_only_plain_servers) {
        check.problems.warning(0, "health_check_user is not set: health checks log in with the name of pgbalancer's "
                                  "operating system account");
    }
    if (check.is_missing("sr_check_user", config.sr_check_user) && !config.sr_check_password.empty()) {
        check.warning("sr_check_password", "sr_check_password is not used without sr_check_user");
    }
}

void check_failover(const ConfigCheck &check) {
    const Config &config = check.config;
    if (config.failover_command.empty() && does_failover(check) &&
        check.is_missing("cluster_admin_user", config.cluster_admin_user)) {
        check.problems.warning(
            0, "cluster_admin_user is not set: a failover will use health_check_user, which must then be a superuser");
    }
    const auto local = std::ranges::find_if(config.backends, [](const BackendConfig &backend) {
        return may_become_primary(backend) && backend.replication_hostname.empty() && is_local_host(backend.hostname);
    });
    const bool others = std::ranges::any_of(config.backends, [](const BackendConfig &backend) {
        return !backend.hostname.empty() && !backend.removed && !is_local_host(backend.hostname);
    });
    if (local != config.backends.end() && others) {
        const std::string name = numbered_name(kBackendHostname, local->id);
        check.warning(name,
                      "servers on other machines cannot replicate from node {} at the address \"{}\": set "
                      "backend_replication_hostname{}",
                      local->id, local->hostname, local->id);
    }
}

void check_rest_secret(const ConfigCheck &check) {
    const std::string &key = check.config.rest_api_secret_key;
    if (check.is_missing("rest_api_secret_key", key)) {
        check.warning(
            "rest_api_auth", "{}",
            check.config.rest_api_keys_file.empty()
                ? "no client can use the REST API: rest_api_auth needs rest_api_secret_key or rest_api_keys_file"
                : "users cannot log in to the REST API because rest_api_secret_key is not set; only API keys work");
    }
    check_secret(check, "rest_api_secret_key", key);
}

void check_peers_login(const ConfigCheck &check) {
    const Config &config = check.config;
    if (config.peers_via_database && config.sr_check_user.empty() && config.health_check_user.empty() &&
        std::ranges::all_of(config.backends, &std::string::empty, &BackendConfig::health_check_user)) {
        check.warning("peers_via_database", "peers_via_database needs a login at the server: set health_check_user");
    }
}

void check_rest_api(const ConfigCheck &check) {
    const Config &config = check.config;
    if (!config.enable_rest_api) {
        return;
    }
    if (check.is_missing("rest_api_ssl_cert", config.rest_api_ssl_cert) !=
        check.is_missing("rest_api_ssl_key", config.rest_api_ssl_key)) {
        check.problems.error(std::max(check.line_of("rest_api_ssl_cert"), check.line_of("rest_api_ssl_key")),
                             "rest_api_ssl_cert and rest_api_ssl_key must be set together");
    }
    if (config.rest_api_ssl_cert.empty() && !config.rest_api_ssl_ca_cert.empty()) {
        check.warning("rest_api_ssl_ca_cert", "rest_api_ssl_ca_cert is not used without rest_api_ssl_cert");
    }
    if (config.rest_api_auth) {
        check_rest_secret(check);
    } else if (config.rest_api_allow_unauthenticated_changes) {
        check.warning("rest_api_allow_unauthenticated_changes",
                      "any client that can reach the REST API can make changes: rest_api_allow_unauthenticated_changes "
                      "is on and rest_api_auth is off{}",
                      config.rest_api_local_changes == LocalChanges::owner ? "; rest_api_local_changes is ignored"
                                                                           : "");
    }
}

void check_log(const ConfigCheck &check) {
    const Config &config = check.config;
    if (config.log_destination == LogDestination::file && check.is_missing("log_file", config.log_file)) {
        check.error("log_destination", "log_destination is file but log_file is not set");
    }
    if (config.log_destination != LogDestination::file && !config.log_file.empty() && !config.is_ini) {
        check.warning("log_file", "log_file is not used unless log_destination is file");
    }
}

void check_syslog(const ConfigCheck &check) {
    const std::string name = lower_case(check.config.syslog_facility);
    const bool is_local = name.size() == 6 && name.starts_with("local") && name[5] >= '0' && name[5] <= '7';
    if (!is_local && name != "auth" && name != "authpriv" && name != "daemon" && name != "user") {
        check.warning("syslog_facility", "syslog_facility \"{}\" is unknown, so daemon is used", printable(name));
    }
}

// -- Ports. pgbalancer's own listeners must not share a port. A conflict with another program appears only when the
// port is opened.

struct ListenPort {
    std::string_view parameter;
    int port;
    std::vector<std::string> addresses;
    NodeNumber node{0}; // the port is the parameter's value plus this node number
    int peer = -1;      // the peer number in the parameter's name; -1 = none

    std::string full_name() const { return std::string(parameter) + (peer < 0 ? "" : std::to_string(peer)); }
    std::string name() const {
        return node == NodeNumber{0} ? full_name() : fmt::format("{0} + {1} (of node {1})", full_name(), node);
    }
};

bool is_ipv6(std::string_view address) { return address.contains(':'); }

bool is_numeric(std::string_view address) {
    return is_ipv6(address) || address.find_first_not_of("0123456789.") == std::string_view::npos;
}

// Returns true if listening on `one` certainly conflicts with `other`. Other host names may resolve to anything.
bool covers(std::string_view one, std::string_view other) {
    const bool loopback = one == "localhost" && (other == "127.0.0.1" || other == "::1");
    return one == "*" || equals_ignoring_case(one, other) || loopback ||
           (one == "0.0.0.0" && (other == "localhost" || (is_numeric(other) && !is_ipv6(other)))) ||
           (one == "::" && is_ipv6(other));
}

bool conflict(const ListenPort &one, const ListenPort &other) {
    return one.port == other.port && std::ranges::any_of(one.addresses, [&](const std::string &address) {
               return std::ranges::any_of(other.addresses, [&](const std::string &another) {
                   return covers(address, another) || covers(another, address);
               });
           });
}

std::vector<ListenPort> listen_ports(const Config &config) {
    std::vector<ListenPort> ports{{.parameter = "port", .port = config.port, .addresses = config.listen_addresses}};
    const auto add = [&](std::string_view parameter, int port, NodeNumber node = NodeNumber{0}) {
        ports.push_back({.parameter = parameter,
                         .port = port + to_integer(node),
                         .addresses = {config.rest_api_hostname},
                         .node = node});
    };
    if (const PeerConfig *own = config.use_watchdog ? config.own_peer() : nullptr) {
        const std::string address = is_numeric(own->hostname) ? own->hostname : "*";
        ports.push_back({.parameter = "wd_port", .port = own->wd_port, .addresses = {address}, .peer = own->id});
    }
    if (!config.enable_rest_api) {
        return ports;
    }
    add("rest_api_port", config.rest_api_port);
    if (config.rest_api_helios_port != 0) {
        add("rest_api_helios_port", config.rest_api_helios_port);
    }
    if (config.rest_api_patroni_port != 0) {
        add("rest_api_patroni_port", config.rest_api_patroni_port);
        for (const BackendConfig &backend : config.backends) {
            if (backend.id != NodeNumber{0} && !backend.hostname.empty()) {
                add("rest_api_patroni_port", config.rest_api_patroni_port, backend.id);
            }
        }
    }
    return ports;
}

void check_ports(const ConfigCheck &check) {
    const std::vector<ListenPort> ports = listen_ports(check.config);
    for (auto port = ports.begin(); port != ports.end(); ++port) {
        const auto other =
            std::find_if(ports.begin(), port, [&](const ListenPort &earlier) { return conflict(earlier, *port); });
        const SettingOrigin first = check.origin_of(other->full_name());
        const SettingOrigin second = check.origin_of(port->full_name());
        if (other == port || !first.accepted || !second.accepted) {
            continue;
        }
        // A discovered node must not make the whole configuration invalid.
        const bool discovered =
            port->node != NodeNumber{0} && !check.origins.contains(numbered_name(kBackendHostname, port->node));
        check.problems.add(std::max(first.line, second.line),
                           fmt::format("{} and {} are the same port, {}", other->name(), port->name(), port->port),
                           discovered ? ConfigSeverity::warning : ConfigSeverity::error);
    }
}

// -- Values that mean something else in pgpool-II's parameter of the same name. They are valid, so they get only
// warnings.

// Returns true if the parameter is explicitly set to an empty value.
bool is_emptied(const ConfigCheck &check, std::string_view name, const std::string &value) {
    return value.empty() && check.origins.contains(name) && check.origin_of(name).accepted;
}

void check_pgpool_login(const ConfigCheck &check, const std::string &prefix, const std::string &user,
                        const std::string &password, const std::string &database) {
    if (is_emptied(check, prefix + "database", database)) {
        check.warning(prefix + "database",
                      "{}database is empty, which selects the database with the user's name; remove this line to use "
                      "postgres, as pgpool-II does",
                      prefix);
    }
    if (!user.empty() && is_emptied(check, prefix + "password", password)) {
        check.warning(prefix + "password",
                      "{}password is empty, so no password is sent; unlike pgpool-II, pgbalancer does not look it up "
                      "in pool_passwd",
                      prefix);
    }
    for (const char *mark : {"TEXT", "AES"}) {
        if (password.starts_with(mark)) {
            check.warning(prefix + "password",
                          "{}password: {} at the start counts as part of the password; unlike in pgpool-II, it is not "
                          "a format prefix",
                          prefix, mark);
        }
    }
}

void check_pgpool_meanings(const ConfigCheck &check) {
    const Config &config = check.config;
    using namespace std::chrono_literals;
    check_pgpool_login(check, "health_check_", config.health_check_user, config.health_check_password,
                       config.health_check_database);
    check_pgpool_login(check, "sr_check_", config.sr_check_user, config.sr_check_password, config.sr_check_database);
    if (does_failover(check) && is_emptied(check, "failover_command", config.failover_command)) {
        check.warning("failover_command", "failover_command is empty, so pgbalancer itself promotes a standby when the "
                                          "primary is lost, unlike pgpool-II; if another tool handles failover, set "
                                          "backend_flagN = DISALLOW_TO_FAILOVER");
    }
    if (!config.recovery_command.empty() && config.recovery_timeout > 0ms && config.recovery_timeout < 10min) {
        check.warning("recovery_timeout",
                      "recovery_timeout may be too short: unlike in pgpool-II, it limits the whole recovery_command, "
                      "including the copying of data");
    }
    if (config.sr_check_period >= 5s && config.read_your_writes != ReadYourWrites::off) {
        check.warning(
            "sr_check_period",
            "sr_check_period is long: after a write, reads can stay on the primary until the next replication check");
    }
}

// -- Files.

void check_readable(const ConfigCheck &check, std::string_view name, const std::string &file) {
    if (file.empty()) {
        return;
    }
    // Non-blocking, so that a FIFO put in the file's place does not stop a reload.
    const UniqueFd fd(open(file.c_str(), O_RDONLY | O_CLOEXEC | O_NONBLOCK | O_NOCTTY));
    struct stat status{};
    if (!fd || fstat(fd.get(), &status) != 0) {
        // pgbouncer starts without its files of passwords and rules, and lets in nobody who needs them.
        check.problems.add(check.line_of(name),
                           fmt::format("{}: \"{}\" cannot be read: {}", name, file, std::strerror(errno)),
                           check.config.pgbouncer_files && name.starts_with("pool_") ? ConfigSeverity::warning
                                                                                     : ConfigSeverity::error);
    } else if (!S_ISREG(status.st_mode)) {
        check.error(name, "{}: \"{}\" is not a regular file", name, file);
    }
}

// Checks that a private key is readable. The supervisor can also read a key that only root may read.
void check_key(const ConfigCheck &check, std::string_view name, const std::string &file) {
    if (const auto key = file.empty() ? Result(EditedFile{}) : read_private_key(file); !key) {
        check.error(name, "{}: \"{}\" cannot be read: {}", name, file, key.error().message);
    }
}

} // namespace

void check_consistency(const ConfigCheck &check) {
    const Config &config = check.config;
    check_backends(check);
    check_entries(check);
    check_discovery(check);
    check_server_parameters(check);
    check_standby_cluster(check);
    check_synchronous_mode(check);
    check_redirects(check, "user_redirect_preference_list", config.user_redirect_preference_list);
    check_redirects(check, "database_redirect_preference_list", config.database_redirect_preference_list);
    check_redirects(check, "app_name_redirect_preference_list", config.app_name_redirect_preference_list);
    check_lag_limits(check);
    check_sleep(check);
    check_tcp_timeout(check);
    check_listeners(check);
    check_ports(check);
    check_authentication(check);
    check_auth_query(check);
    check_server_users(check);
    check_password_command(check);
    check_encryption(check);
    check_tls_versions(check, "ssl", check.config.ssl_min_protocol_version, check.config.ssl_max_protocol_version);
    check_tls_versions(check, "backend_ssl", check.config.backend_ssl_min_protocol_version,
                       check.config.backend_ssl_max_protocol_version);
    check_server_encryption(check);
    check_health(check);
    check_pgpool_meanings(check);
    check_failover(check);
    check_watchdog(check);
    check_peers_login(check);
    check_rest_api(check);
    check_log(check);
    check_syslog(check);
}

void check_files(const ConfigCheck &check) {
    const Config &config = check.config;
    if (config.use_watchdog && PGBALANCER_HAS_WATCHDOG == 0) {
        check.error("use_watchdog", "use_watchdog is on, but this build has no watchdog: build with libraft-dev 0.22.1 "
                                    "or newer, and omit --without-watchdog");
    }
    check_readable(check, "backend_discovery_ca_file", config.backend_discovery_ca_file);
    check_readable(check, "pool_passwd", config.pool_passwd);
    check_readable(check, "pool_hba_file", config.pool_hba_file);
    check_readable(check, "pool_ident_file", config.pool_ident_file);
    if (config.use_watchdog && config.wd_ssl) {
        check_readable(check, "wd_ssl_cert", config.wd_ssl_cert);
        check_key(check, "wd_ssl_key", config.wd_ssl_key);
        check_readable(check, "wd_ssl_ca_cert", config.wd_ssl_ca_cert);
    }
    struct stat status{};
    const bool has_secret =
        std::ranges::any_of(parameter_table(),
                            [&](const Parameter &row) {
                                return row.numbered() == Numbered::no && row.is_text(TextKind::secret) &&
                                       check.line_of(row.name) != 0 &&
                                       !parameter_text(row, {.config = config}, Secrets::masked).empty();
                            }) ||
        std::ranges::any_of(config.databases, [&](const DatabaseConfig &entry) {
            const int line = entry.password.empty() ? 0 : check.line_of(numbered_name("database_password", entry.id));
            return line != 0 && check.problems.location_of(line).first == check.problems.location_of(0).first;
        });
    if (has_secret && stat(config.source_path.c_str(), &status) == 0 && (status.st_mode & S_IROTH) != 0) {
        check.problems.warning(0,
                               "this file contains a password and is readable by all users: restrict its permissions");
    }
}

std::optional<FormProblem> find_form_problem(const Setting &setting, const Parameter &parameter) {
    const auto warning = [](const char *message) { return FormProblem{message, ConfigSeverity::warning}; };
    const std::string_view value = setting.value;
    if (!is_utf8(value)) {
        return warning("the value is not valid UTF-8: save the file as UTF-8");
    }
    // A password may really contain such quotes, so a secret gets only a warning.
    if (setting.bare && has_foreign_quotes(value) && parameter.info().form != TypeInfo::list) {
        return FormProblem{"only single quotes can enclose a value; other quotes count as part of the value",
                           parameter.is_text(TextKind::secret) ? ConfigSeverity::warning : ConfigSeverity::error};
    }
    const bool is_size = parse_bytes(value).has_value();
    const bool is_time = parse_duration(value, DurationUnit::seconds).has_value();
    if (parameter.name == "delay_threshold" && is_time && !is_size) {
        return FormProblem{"the value must be a size of WAL; for a time, set delay_threshold_by_time",
                           ConfigSeverity::error};
    }
    if (parameter.name == "delay_threshold_by_time" && is_size && !is_time) {
        return FormProblem{"the value must be a time; for a size of WAL, set delay_threshold", ConfigSeverity::error};
    }
    // Only a text parameter accepts any value, so no other check would notice a mistake in it.
    if (!std::holds_alternative<TextType>(parameter.type)) {
        return std::nullopt;
    }
    if (setting.bare && value.ends_with(';')) {
        return warning("the final semicolon counts as part of the value; lines need no semicolon");
    }
    if ((value.starts_with("${") && value.ends_with('}')) || (value.starts_with("{{") && value.ends_with("}}"))) {
        return warning("variables are not expanded: the value is used as written");
    }
    if (setting.ends_at_comment) {
        return warning(
            "the value ends at the #, which starts a comment: put the value in single quotes to include the rest");
    }
    // Outer spaces are reported only for a single word, not for a value such as a command.
    const bool is_one_word = !trimmed(value).contains(' ');
    if (is_one_word && without_outer_blanks(value) != value) {
        return warning("the value begins or ends with a space, which counts as part of the value");
    }
    return std::nullopt;
}

} // namespace pgbalancer
