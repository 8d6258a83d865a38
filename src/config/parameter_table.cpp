// parameter_table.cpp: one row for each parameter, in the order of the manual. Constant data.
//
// A row has the name, the section, the type with the member that stores the value, what a change needs, one line of
// help, and an optional note. The default is the member's initializer in config.h.
#include "common/privileges.h"
#include "config/parameters.h"

#include <chrono>
#include <span>
#include <type_traits>

namespace pgbalancer {

namespace parameters {

using namespace std::chrono_literals;
using enum Section;

constexpr std::chrono::milliseconds kLongest = 720h; // fits libevent's and poll's timeouts on every platform

constexpr std::chrono::milliseconds kLongestKeepalive = 32767s; // Linux refuses more

template <auto Member> constexpr ChoiceType choice(std::span<const EnumWord> words) {
    const auto get = [](const ConstConfigPart &part) { return static_cast<int>(Field(Member).get(part)); };
    const auto set = [](const ConfigPart &part, int value) {
        using Enum = std::remove_cvref_t<decltype(Field(Member).get({part.config}))>;
        Field(Member).set(part, static_cast<Enum>(value));
    };
    return {.field = {get, set}, .words = words};
}

template <auto Member> constexpr ChoiceType optional_choice(std::span<const EnumWord> words) {
    const auto get = [](const ConstConfigPart &part) {
        const auto &value = Field(Member).get(part);
        return value ? static_cast<int>(*value) : EnumWord::kUnset;
    };
    const auto set = [](const ConfigPart &part, int value) {
        using Enum = typename std::remove_cvref_t<decltype(Field(Member).get({part.config}))>::value_type;
        Field(Member).set(part, value == EnumWord::kUnset ? std::nullopt : std::optional(static_cast<Enum>(value)));
    };
    return {.field = {get, set}, .words = words};
}

constexpr DurationType seconds(Field<std::chrono::milliseconds> field, std::chrono::milliseconds min,
                               std::chrono::milliseconds max) {
    return {.field = field, .unit = DurationUnit::seconds, .min = min, .max = max};
}

constexpr DurationType milliseconds(std::chrono::milliseconds Config::*field, std::chrono::milliseconds min,
                                    std::chrono::milliseconds max) {
    return {.field = field, .unit = DurationUnit::milliseconds, .min = min, .max = max};
}

constexpr IntType connection_count(Field<int> field) { return {.field = field, .min = 0, .max = 1000000}; }

constexpr OptionalIntType optional_count(Field<std::optional<int>> field) { return {field, connection_count({})}; }

constexpr OptionalDurationType optional_seconds(Field<std::optional<std::chrono::milliseconds>> field) {
    return {field, seconds({}, 0ms, kLongest)};
}

constexpr ChangeRule kReload{.reloadable = true, .guarded = false};
constexpr ChangeRule kRestart{.reloadable = false, .guarded = false};
// For parameters that name a program, a file or a server, hold a credential, or control who may log in and how.
constexpr ChangeRule kGuardedReload{.reloadable = true, .guarded = true};
constexpr ChangeRule kGuardedRestart{.reloadable = false, .guarded = true};

// Gives a row a default that the loader assigns. A Config that was not loaded then names no socket or file, and `auto`
// is resolved on the running machine. The manual shows the text as it is written here, so relcache_expire
// repeats its initializer to appear as 60s.
constexpr Parameter with_default(std::string_view text, Parameter row) {
    row.written_default = text;
    return row;
}

constexpr EnumWord kOptionalPoolModes[] = {{"transaction", PoolMode::transaction},
                                           {"session", PoolMode::session},
                                           {"statement", PoolMode::statement},
                                           {"", EnumWord::kUnset}};
constexpr std::span kPoolModes = std::span(kOptionalPoolModes).first<3>();

constexpr EnumWord kHostOrders[] = {{"round-robin", HostOrder::round_robin}, {"disable", HostOrder::disable}};

constexpr EnumWord kConsoleVersions[] = {{"1.25", 125}, {"1.26", 126}};

constexpr EnumWord kClientAuthMethods[] = {{"scram-sha-256", ClientAuthMethod::scram_sha_256},
                                           {"md5", ClientAuthMethod::md5},
                                           {"password", ClientAuthMethod::password},
                                           {"trust", ClientAuthMethod::trust},
                                           {"any", ClientAuthMethod::any},
                                           {"cert", ClientAuthMethod::cert},
                                           {"pam", ClientAuthMethod::pam},
                                           {"ldap", ClientAuthMethod::ldap}};

constexpr EnumWord kLoadBalancePolicies[] = {{"random", LoadBalancePolicy::random},
                                             {"least-connections", LoadBalancePolicy::least_connections}};

constexpr EnumWord kIoUringModes[] = {{"auto", IoUringMode::automatic}, {"off", IoUringMode::off}};

constexpr EnumWord kDisableOnWrite[] = {{"off", DisableOnWrite::off},
                                        {"transaction", DisableOnWrite::transaction},
                                        {"trans_transaction", DisableOnWrite::trans_transaction},
                                        {"always", DisableOnWrite::always}};

constexpr EnumWord kReadYourWrites[] = {{"off", ReadYourWrites::off},
                                        {"session", ReadYourWrites::session},
                                        {"table", ReadYourWrites::table},
                                        {"global", ReadYourWrites::global}};

constexpr EnumWord kSslModes[] = {{"disable", SslMode::disable},     {"allow", SslMode::allow},
                                  {"prefer", SslMode::prefer},       {"require", SslMode::require},
                                  {"verify-ca", SslMode::verify_ca}, {"verify-full", SslMode::verify_full}};

// Accepts the boolean words of PostgreSQL and pgpool-II, and pgbouncer's modes.
constexpr EnumWord kClientEncryption[] = {{"off", ClientEncryption::off},
                                          {"on", ClientEncryption::on},
                                          {"require", ClientEncryption::required},
                                          {"verify-ca", ClientEncryption::verified},
                                          {"false", ClientEncryption::off},
                                          {"no", ClientEncryption::off},
                                          {"0", ClientEncryption::off},
                                          {"disable", ClientEncryption::off},
                                          {"true", ClientEncryption::on},
                                          {"yes", ClientEncryption::on},
                                          {"1", ClientEncryption::on},
                                          {"allow", ClientEncryption::on},
                                          {"prefer", ClientEncryption::on},
                                          {"verify-full", ClientEncryption::verified}};

constexpr EnumWord kOptionalTlsVersions[] = {
    {"TLSv1.2", TlsVersion::v1_2}, {"TLSv1.3", TlsVersion::v1_3}, {"", EnumWord::kUnset}};
constexpr std::span kTlsVersions = std::span(kOptionalTlsVersions).first<2>();

constexpr EnumWord kVerifyClient[] = {
    {"none", VerifyClient::none}, {"optional", VerifyClient::optional}, {"required", VerifyClient::required}};

constexpr EnumWord kLocalChanges[] = {{"anyone", LocalChanges::anyone}, {"owner", LocalChanges::owner}};

constexpr EnumWord kRequestLogLevels[] = {{"info", RequestLogLevel::info},
                                          {"debug", RequestLogLevel::debug},
                                          {"warn", RequestLogLevel::warn},
                                          {"warning", RequestLogLevel::warn},
                                          {"error", RequestLogLevel::error}};

constexpr EnumWord kLogDestinations[] = {
    {"stderr", LogDestination::standard_error}, {"file", LogDestination::file}, {"syslog", LogDestination::syslog}};

constexpr EnumWord kLogFormats[] = {{"text", LogFormat::text}, {"json", LogFormat::json}};

// The additional levels of pgpool and PostgreSQL are mapped to pgbalancer's levels.
constexpr EnumWord kLogLevels[] = {
    {"debug", LogLevel::debug},     {"info", LogLevel::info},    {"notice", LogLevel::notice},
    {"warning", LogLevel::warning}, {"error", LogLevel::error},  {"log", LogLevel::log},
    {"fatal", LogLevel::fatal},     {"debug1", LogLevel::debug}, {"debug2", LogLevel::debug},
    {"debug3", LogLevel::debug},    {"debug4", LogLevel::debug}, {"debug5", LogLevel::debug},
    {"panic", LogLevel::fatal}};

// clang-format off
constexpr Parameter kTable[] = {
    // --- Connections ---
    with_default("localhost",
    {"listen_addresses", connections, ListType{&Config::listen_addresses, ListKind::addresses}, kGuardedRestart,
     "Host names or addresses on which pgbalancer accepts TCP connections.",
     "'*' means all IPv4 and IPv6 addresses. An empty list disables TCP."}),
    {"port", connections, PortType{&Config::port}, kGuardedRestart,
     "Port on which pgbalancer accepts clients, for TCP and Unix-domain sockets."},
    with_default("/tmp",
    {"unix_socket_directories", connections, ListType{&Config::unix_socket_directories, ListKind::directories}, kGuardedRestart,
     "Directories in which pgbalancer creates a Unix-domain socket.",
     "An empty list disables these sockets. A missing directory is skipped if another listed directory exists."}),
    {"unix_socket_permissions", connections, PermissionsType{&Config::unix_socket_permissions}, kGuardedRestart,
     "Access permissions of the Unix-domain sockets.",
     "Connecting needs write permission on the socket."},
    {"unix_socket_group", connections, TextType{&Config::unix_socket_group, TextKind::plain}, kGuardedRestart,
     "Group that owns the Unix-domain sockets.",
     "Empty means pgbalancer's own group."},
    {"max_client_conn", connections, IntType{&Config::max_client_conn, 1, 1000000}, kRestart,
     "Maximum number of client connections, across all workers.",
     "Further clients are refused with SQLSTATE 53300. At startup, pgbalancer raises its open-file limit to allow this many "
     "clients."},
    {"max_user_client_connections", connections, IntType{&Config::max_user_client_connections, 0, 1000000}, kReload,
     "Maximum number of client connections per user.",
     "0 means no separate limit."},
    {"max_db_client_connections", connections, IntType{&Config::max_db_client_connections, 0, 1000000}, kReload,
     "Maximum number of client connections per database.",
     "0 means no separate limit."},
    {"max_login_connections", connections, IntType{&Config::max_login_connections, 0, 1000000}, kReload,
     "Maximum number of clients that are still logging in, across all workers.",
     "At the limit, a new client replaces a client that has been logging in for at least a second. If all logins are younger than a "
     "second, the new client is refused with SQLSTATE 53300. 0 means the value of max_client_conn."},
    {"max_login_connections_per_address", connections, IntType{&Config::max_login_connections_per_address, 0, 1000000}, kReload,
     "Maximum number of clients that are still logging in, per IPv4 address or IPv6 /64 network.",
     "Further clients from that address are refused until a login ends. Clients behind a NAT or proxy share one address, so set the "
     "limit high enough for all of them to reconnect at once. 0 means no separate limit."},
    {"proxy_protocol_networks", connections, ListType{&Config::proxy_protocol_networks, ListKind::networks}, kGuardedReload,
     "Addresses and networks of trusted proxies, such as '10.0.0.5, 10.1.0.0/24'.",
     "Connections from these proxies must begin with a PROXY protocol header (version 1 or 2), which gives the client's address. "
     "See 'Behind a proxy' in SECURITY.md."},
    {"so_reuseport", connections, BoolType{&Config::so_reuseport}, kGuardedRestart,
     "Lets several instances listen on the same TCP port."},
    {"peer_id", connections, IntType{&Config::peer_id, 0, 16383}, kReload,
     "Number of this instance among those that share a port or a load balancer.",
     "A cancel request that belongs to another instance is passed to cancel_peer_hostnameN. 0 means none."},

    // --- Pooling ---
    with_default("auto",
    {"num_init_children", pooling, IntType{&Config::num_init_children, 1, 1024, available_cpus}, kRestart,
     "Number of worker processes.",
     "Unlike in pgpool-II, each worker serves many clients. 'auto' starts one worker per available CPU core."}),
    {"max_pool", pooling, IntType{&Config::max_pool, 1, 10000}, kRestart,
     "Maximum number of server connections per worker, for all nodes together.",
     "Keep num_init_children x max_pool below the servers' max_connections, and leave room for pgbalancer's health and login checks. "
     "A reload is enough to raise the value, by up to 256 above its value at the start."},
    {"io_uring", pooling, choice<&Config::io_uring>(kIoUringModes), kReload,
     "Whether workers use io_uring, which saves CPU time by batching reads and writes.",
     "With auto, workers use io_uring if the kernel allows it; many containers do not. The startup log shows whether io_uring is "
     "used."},
    {"pool_mode", pooling, choice<&Config::pool_mode>(kPoolModes), kReload,
     "When a server connection returns to the pool: after each transaction, or at the end of the session.",
     "Statement mode is like transaction mode, but refuses transaction blocks. "
     "In transaction mode, a session stays pinned to its connection while it uses LISTEN, temporary tables, advisory locks or "
     "similar state. A change applies only to clients that connect afterwards."},
    {"database_pool_mode", pooling, PoolModesType{&Config::database_pool_mode, kPoolModes}, kReload,
     "Pool mode for individual databases, such as 'reports:session, shop:transaction'.",
     "Database names must match exactly."},
    {"user_pool_mode", pooling, PoolModesType{&Config::user_pool_mode, kPoolModes}, kReload,
     "Pool mode for individual users, such as 'batch:session'.",
     "This list overrides database_pool_mode."},
    {"default_pool_size", pooling, connection_count(&Config::default_pool_size), kReload,
     "Maximum number of server connections per pool, across all workers and nodes.",
     "A pool is one database name with one server user. 0 means that only max_pool applies."},
    {"min_pool_size", pooling, connection_count(&Config::min_pool_size), kReload,
     "Number of server connections that a pool keeps open.",
     "This applies while the pool has a client, or if database_userN is set."},
    {"reserve_pool_size", pooling, connection_count(&Config::reserve_pool_size), kReload,
     "Number of additional server connections for a full pool, once a client has waited for reserve_pool_timeout."},
    {"reserve_pool_timeout", pooling, seconds(&Config::reserve_pool_timeout, 0ms, kLongest), kReload,
     "How long a client waits before the reserve is used."},
    {"max_db_connections", pooling, connection_count(&Config::max_db_connections), kReload,
     "Maximum number of server connections per database name.",
     "0 means no separate limit."},
    {"max_user_connections", pooling, connection_count(&Config::max_user_connections), kReload,
     "Maximum number of server connections per server user.",
     "0 means no separate limit."},
    {"server_reset_query", pooling, TextType{&Config::server_reset_query, TextKind::plain}, kGuardedReload,
     "Query that cleans a server connection after a client in session mode has left.",
     "Empty means none, so the next client may see what the previous one has left."},
    {"server_reset_query_always", pooling, BoolType{&Config::server_reset_query_always}, kReload,
     "Runs server_reset_query in the other pool modes too, after each transaction."},
    {"server_check_query", pooling, CheckQueryType{&Config::server_check_query}, kGuardedReload,
     "Query that tests a server connection before use, if it was idle for server_check_delay.",
     "Empty means no test. The value '<empty>' sends an empty query."},
    {"server_check_delay", pooling, seconds(&Config::server_check_delay, 0ms, kLongest), kReload,
     "How long a server connection may be idle before server_check_query tests it."},
    {"server_fast_close", pooling, BoolType{&Config::server_fast_close}, kReload,
     "Ends an idle session in session mode when its server connection is to be replaced, as after RECONNECT."},
    {"server_login_retry", pooling, seconds(&Config::server_login_retry, 0ms, kLongest), kReload,
     "Pause after a failed login before min_pool_size opens another connection. Waiting clients cause attempts sooner."},

    // --- Backends ---
    {kBackendHostname, backends, TextType{&BackendConfig::hostname, TextKind::host}, kGuardedReload,
     "Host name or address of the PostgreSQL server that is node N.",
     "Setting this parameter creates the node. A value that starts with '/' is the directory of the server's Unix-domain socket. A "
     "socket uses less CPU time than TCP, and the server applies its local rules from pg_hba.conf. A reload can remove nodes, change "
     "their addresses, and add up to 16 nodes beyond the number at startup."},
    {kBackendPort, backends, PortType{&BackendConfig::port}, kGuardedReload,
     "Port of node N."},
    {"backend_replication_hostname", backends, TextType{&BackendConfig::replication_hostname, TextKind::host}, kGuardedReload,
     "Host name or address at which the other servers reach node N.",
     "Set this parameter if backend_hostnameN works only on this machine. While node N is the primary, follow_primary_command and "
     "recovery_command receive this address as %H. Empty means backend_hostnameN."},
    {"backend_replication_port", backends, IntType{&BackendConfig::replication_port, 0, 65535}, kGuardedReload,
     "Port at which the other servers reach node N.",
     "0 means backend_portN."},
    {"backend_weight", backends, RealType{&BackendConfig::weight, 0, 1000000}, kReload,
     "Share of reads that node N receives, relative to the weights of the other nodes.",
     "With 0, load balancing does not choose the node."},
    {"backend_data_directory", backends, TextType{&BackendConfig::data_directory, TextKind::plain}, kGuardedReload,
     "Data directory of node N, on that node's machine.",
     "Only commands that work on the server's files, such as recovery_command, need this path."},
    {"backend_flag", backends, BackendFlagsType{}, kReload,
     "Failover flags of node N, joined by '|'.",
     "A node with DISALLOW_TO_FAILOVER is promoted only on request, and is not replaced automatically when it is the primary. "
     "ALWAYS_PRIMARY treats the node as the primary, whatever the server reports. Only one node can be ALWAYS_PRIMARY. "
     "MANY_SERVERS says that several standbys answer under the node's host name, and implies DISALLOW_TO_FAILOVER."},
    {"backend_application_name", backends, TextType{&BackendConfig::application_name, TextKind::plain}, kGuardedReload,
     "The application_name in the primary_conninfo of node N.",
     "Empty means 'serverN'."},
    {"backend_tags", backends, TagsType{&BackendConfig::tags}, kReload,
     "Tags of node N, such as 'nofailover, region=eu'.",
     "A tag written without a value has the value true. A node with nofailover is promoted only with --force. The tag noloadbalance "
     "acts like a weight of 0. The tag nosync marks a node that should not be a synchronous standby; also leave that node out of "
     "synchronous_standby_names. The tags nofailover, noloadbalance, nosync and clonefrom must be true or false. clonefrom and all "
     "other tags are only displayed."},
    {"backend_sslmode", backends, choice<&BackendConfig::sslmode>(kSslModes), kGuardedReload,
     "Overrides backend_sslmode for node N."},
    {"backend_ssl_ca_cert", backends, TextType{&BackendConfig::ssl_ca_cert, TextKind::authorities}, kGuardedReload,
     "Overrides backend_ssl_ca_cert for node N."},
    {"backend_ssl_crl_file", backends, TextType{&BackendConfig::ssl_crl_file, TextKind::path}, kGuardedReload,
     "Overrides backend_ssl_crl_file for node N."},
    {"backend_ssl_cert", backends, TextType{&BackendConfig::ssl_cert, TextKind::path}, kGuardedReload,
     "Overrides backend_ssl_cert for node N."},
    {"backend_ssl_key", backends, TextType{&BackendConfig::ssl_key, TextKind::path}, kGuardedReload,
     "Overrides backend_ssl_key for node N."},
    {"health_check_period", backends, seconds(&BackendConfig::health_check_period, 100ms, 1h), kReload,
     "Overrides health_check_period for node N."},
    {"health_check_timeout", backends, seconds(&BackendConfig::health_check_timeout, 100ms, 1h), kReload,
     "Overrides health_check_timeout for node N."},
    {"health_check_max_retries", backends, IntType{&BackendConfig::health_check_max_retries, 0, 1000}, kReload,
     "Overrides health_check_max_retries for node N."},
    {"health_check_retry_delay", backends, seconds(&BackendConfig::health_check_retry_delay, 0ms, 1h), kReload,
     "Overrides health_check_retry_delay for node N."},
    {"health_check_user", backends, TextType{&BackendConfig::health_check_user, TextKind::plain}, kGuardedReload,
     "Overrides health_check_user for node N."},
    {"health_check_password", backends, TextType{&BackendConfig::health_check_password, TextKind::secret}, kGuardedReload,
     "Overrides health_check_password for node N."},
    {"health_check_database", backends, TextType{&BackendConfig::health_check_database, TextKind::plain}, kGuardedReload,
     "Overrides health_check_database for node N."},

    // --- Databases ---
    {kDatabaseName, database_entries, TextType{&DatabaseConfig::name, TextKind::plain}, kGuardedReload,
     "Name under which clients connect to database N.",
     "Setting this parameter creates the entry. The name '*' stands for all other names. Once there is an entry, a name that matches "
     "no entry does not exist."},
    {"database_dbname", database_entries, TextType{&DatabaseConfig::dbname, TextKind::plain}, kGuardedReload,
     "Name of database N on the server.",
     "Empty means the name that the client gave."},
    {"database_hostname", database_entries, ListType{&DatabaseConfig::hostnames, ListKind::hosts}, kGuardedReload,
     "Host names, addresses or socket directories of the servers of database N.",
     "These are plain servers: they get no health checks, no routing of reads and no failover. Empty means the nodes."},
    {"database_port", database_entries, PortType{&DatabaseConfig::port}, kGuardedReload,
     "Port of the servers in database_hostnameN."},
    {"database_load_balance_hosts", database_entries, choice<&DatabaseConfig::load_balance_hosts>(kHostOrders), kReload,
     "Whether new connections go to each host of database_hostnameN in turn, or to the same host until it fails."},
    {"database_user", database_entries, TextType{&DatabaseConfig::user, TextKind::plain}, kGuardedReload,
     "Server user for all clients of database N.",
     "Empty means each client's own user, or the one from server_user_map."},
    {"database_password", database_entries, TextType{&DatabaseConfig::password, TextKind::secret}, kGuardedReload,
     "Password of database_userN, written as in pool_passwd.",
     "Empty means the password in pool_passwd."},
    {"database_pool_mode", database_entries, optional_choice<&DatabaseConfig::pool_mode>(kOptionalPoolModes), kReload,
     "Overrides pool_mode for database N."},
    {"database_pool_size", database_entries, optional_count(&DatabaseConfig::pool_size), kReload,
     "Overrides default_pool_size for database N."},
    {"database_min_pool_size", database_entries, optional_count(&DatabaseConfig::min_pool_size), kReload,
     "Overrides min_pool_size for database N."},
    {"database_reserve_pool_size", database_entries, optional_count(&DatabaseConfig::reserve_pool_size), kReload,
     "Overrides reserve_pool_size for database N."},
    {"database_max_connections", database_entries, connection_count(&DatabaseConfig::max_connections), kReload,
     "Overrides max_db_connections for database N, unless 0."},
    {"database_max_client_connections", database_entries, connection_count(&DatabaseConfig::max_client_connections), kReload,
     "Overrides max_db_client_connections for database N, unless 0."},
    {"database_server_lifetime", database_entries, optional_seconds(&DatabaseConfig::server_lifetime), kReload,
     "Overrides connection_max_age for database N."},
    {"database_query_wait_timeout", database_entries, optional_seconds(&DatabaseConfig::query_wait_timeout), kReload,
     "Overrides query_wait_timeout for database N."},
    {"database_auth_user", database_entries, TextType{&DatabaseConfig::auth_user, TextKind::plain}, kGuardedReload,
     "Overrides auth_user for database N."},
    {"database_auth_query", database_entries, TextType{&DatabaseConfig::auth_query, TextKind::plain}, kGuardedReload,
     "Overrides auth_query for database N."},
    {"database_auth_database", database_entries, TextType{&DatabaseConfig::auth_database, TextKind::plain}, kGuardedReload,
     "Name of the entry in which auth_query runs for the clients of database N."},
    {"database_connect_query", database_entries, TextType{&DatabaseConfig::connect_query, TextKind::plain}, kGuardedReload,
     "Query that runs after each login at the servers of database N.",
     "Errors are only logged."},
    {"database_settings", database_entries, SettingsType{&DatabaseConfig::settings}, kGuardedReload,
     "Settings that are sent with each login at the servers of database N, such as 'timezone=UTC, datestyle=\"ISO, DMY\"'."},

    // --- Users ---
    {kUserName, user_entries, TextType{&UserConfig::name, TextKind::plain}, kReload,
     "Name of user N.",
     "Setting this parameter creates the entry. A user's values override those of the database. Users need no entry to log in."},
    {"user_pool_mode", user_entries, optional_choice<&UserConfig::pool_mode>(kOptionalPoolModes), kReload,
     "Overrides pool_mode for user N."},
    {"user_pool_size", user_entries, optional_count(&UserConfig::pool_size), kReload,
     "Overrides default_pool_size for user N."},
    {"user_reserve_pool_size", user_entries, optional_count(&UserConfig::reserve_pool_size), kReload,
     "Overrides reserve_pool_size for user N."},
    {"user_max_connections", user_entries, connection_count(&UserConfig::max_connections), kReload,
     "Overrides max_user_connections for user N, unless 0."},
    {"user_max_client_connections", user_entries, connection_count(&UserConfig::max_client_connections), kReload,
     "Overrides max_user_client_connections for user N, unless 0."},
    {"user_query_timeout", user_entries, optional_seconds(&UserConfig::query_timeout), kReload,
     "Overrides query_timeout for user N."},
    {"user_query_wait_timeout", user_entries, optional_seconds(&UserConfig::query_wait_timeout), kReload,
     "Overrides query_wait_timeout for user N."},
    {"user_transaction_timeout", user_entries, optional_seconds(&UserConfig::transaction_timeout), kReload,
     "Overrides transaction_timeout for user N."},
    {"user_idle_transaction_timeout", user_entries, optional_seconds(&UserConfig::idle_transaction_timeout), kReload,
     "Overrides idle_transaction_timeout for user N."},
    {"user_client_idle_timeout", user_entries, optional_seconds(&UserConfig::client_idle_timeout), kReload,
     "Overrides client_idle_limit for user N."},

    // --- Console ---
    {"admin_users", console, ListType{&Config::admin_users, ListKind::names}, kGuardedReload,
     "Users who may run every command of the console.",
     "The console is the database pgbouncer. It exists if this list or stats_users is set. See CONSOLE.md."},
    {"stats_users", console, ListType{&Config::stats_users, ListKind::names}, kGuardedReload,
     "Users who may run the console's SHOW commands."},
    {"stats_period", console, seconds(&Config::stats_period, 1s, kLongest), kReload,
     "Period of the averages in SHOW STATS, and of log_stats."},
    {"log_stats", console, BoolType{&Config::log_stats}, kReload,
     "Logs the averages once in each stats_period."},
    {"pool_idle_timeout", console, seconds(&Config::pool_idle_timeout, 0ms, kLongest), kReload,
     "Time after which the console no longer lists an unused pool.",
     "0 means never."},
    {"console_version", console, choice<&Config::console_version>(kConsoleVersions), kReload,
     "Version of pgbouncer whose columns the console shows."},

    // --- Cancel peers ---
    {kCancelPeerHostname, cancel_peers, TextType{&CancelPeerConfig::hostname, TextKind::host}, kGuardedReload,
     "Host name, address or socket directory of the instance whose peer_id is N."},
    {"cancel_peer_port", cancel_peers, PortType{&CancelPeerConfig::port}, kGuardedReload,
     "Port of the instance whose peer_id is N."},
    {"cancel_peer_pool_size", cancel_peers, connection_count(&CancelPeerConfig::pool_size), kReload,
     "Pool size that SHOW PEERS lists for the instance whose peer_id is N."},

    // --- Load balancing ---
    {"load_balance_mode", load_balancing, BoolType{&Config::load_balance_mode}, kReload,
     "Sends reads to the standbys as well as to the primary.",
     "When off, all statements without a routing hint go to the primary. Clients in session mode are not load balanced. See "
     "ROUTING.md."},
    {"load_balance_policy", load_balancing, choice<&Config::load_balance_policy>(kLoadBalancePolicies), kReload,
     "How pgbalancer chooses the node for a read: at random, or by the fewest connections in use.",
     "Both policies respect backend_weightN. With least-connections, each worker counts only its own server connections."},
    {"statement_level_load_balance", load_balancing, BoolType{&Config::statement_level_load_balance}, kReload,
     "Balances each read separately, instead of choosing one node per session.",
     "The reads of one transaction share a node, unless that standby is too far behind."},
    {"disable_load_balance_on_write", load_balancing, choice<&Config::disable_load_balance_on_write>(kDisableOnWrite), kReload,
     "Which reads go to the primary after a session has written.",
     "With transaction or off, the remaining reads of the writing transaction go to the primary. With trans_transaction, reads in "
     "later explicit transactions also go to the primary. With always, all later reads of the session go to the primary."},
    {"read_your_writes", load_balancing, choice<&Config::read_your_writes>(kReadYourWrites), kReload,
     "Which commits a standby must have replayed before it serves a read.",
     "With table, the standby needs all commits that changed the tables being read. With session, the standby needs the commits of "
     "the reading session. With global, the standby needs the commits of all sessions. With off, reads can be stale. If no standby "
     "qualifies, the read goes to the primary. Writes that bypass pgbalancer are not tracked. Only global tracks writes through "
     "other pgbalancers. If replication checks are disabled, a session that has written reads only from the primary."},
    {"read_only_function_list", load_balancing, PatternsType{&Config::read_only_function_list, PatternKind::names}, kReload,
     "Functions that pgbalancer treats as read-only, whatever the catalog says.",
     "Write each name as it appears in your statements, with or without a schema. If this list is set, calls of other user-defined "
     "functions go to the primary."},
    {"write_function_list", load_balancing, PatternsType{&Config::write_function_list, PatternKind::names}, kReload,
     "Functions whose calls always go to the primary.",
     "Calls of volatile functions go to the primary without being listed. This list overrides read_only_function_list."},
    {"primary_routing_query_pattern_list", load_balancing, PatternsType{&Config::primary_routing_query_pattern_list, PatternKind::queries}, kReload,
     "Queries that always go to the primary.",
     "Matching ignores case and a final semicolon. Write a semicolon inside a pattern as '\\;'. Matching costs CPU time for every "
     "read."},
    {"user_redirect_preference_list", load_balancing, RedirectsType{&Config::user_redirect_preference_list}, kReload,
     "Preferred nodes for the reads of certain users, such as 'report.*:standby, batch:1(0.5)'.",
     "The first matching entry applies. A ratio such as 0.5 is the share of reads for the preferred node; the other nodes get the "
     "rest. A change applies only to clients that connect afterwards."},
    {"database_redirect_preference_list", load_balancing, RedirectsType{&Config::database_redirect_preference_list}, kReload,
     "Preferred nodes for the reads in certain databases.",
     "This list overrides user_redirect_preference_list. A change applies only to clients that connect afterwards."},
    {"app_name_redirect_preference_list", load_balancing, RedirectsType{&Config::app_name_redirect_preference_list}, kReload,
     "Preferred nodes for reads, by the application_name that the client sends at login.",
     "This list overrides database_redirect_preference_list. A change applies only to clients that connect afterwards."},
    {"delay_threshold", load_balancing, BytesType{&Config::delay_threshold}, kReload,
     "Maximum replication lag, in bytes of WAL, at which a standby still receives reads.",
     "0 means no limit."},
    {"delay_threshold_by_time", load_balancing, milliseconds(&Config::delay_threshold_by_time, 0ms, kLongest), kReload,
     "Maximum replication lag, as a time, at which a standby still receives reads.",
     "0 means no limit."},
    {"prefer_lower_delay_standby", load_balancing, BoolType{&Config::prefer_lower_delay_standby}, kReload,
     "Prefers the standby with the least lag when the chosen standby lags too much.",
     "The lag limits are delay_threshold and delay_threshold_by_time. When off, the reads for a lagging standby go to the primary."},

    // --- Time-outs ---
    {"connect_timeout", timeouts, milliseconds(&Config::connect_timeout, 0ms, kLongest), kReload,
     "Maximum time to connect and log in to a server.",
     "0 means no limit."},
    {"child_response_timeout", timeouts, seconds(&Config::child_response_timeout, 0ms, 24h), kReload,
     "Maximum time that a pgbalancer process may be unresponsive before it is killed and replaced.",
     "The clients of a killed worker lose their connections. Values below 3s count as 3s. With 0, an unresponsive process is "
     "reported but not killed, which helps debugging."},
    {"authentication_timeout", timeouts, seconds(&Config::authentication_timeout, 0ms, kLongest), kReload,
     "Maximum time for a client to log in.",
     "0 means no limit."},
    {"query_wait_timeout", timeouts, seconds(&Config::query_wait_timeout, 0ms, kLongest), kReload,
     "Maximum time that a client waits for a free server connection before it gets an error.",
     "0 means no limit."},
    {"client_idle_limit", timeouts, seconds(&Config::client_idle_limit, 0ms, kLongest), kReload,
     "Disconnects a client that is idle outside a transaction for longer than this time.",
     "0 means no limit."},
    {"idle_transaction_timeout", timeouts, seconds(&Config::idle_transaction_timeout, 0ms, kLongest), kReload,
     "Disconnects a client that is idle inside a transaction for longer than this time.",
     "The transaction is rolled back. The limit applies even if the transaction has no server connection yet. A client that pauses "
     "during a COPY, batch or protocol message also counts as idle. 0 means no limit."},
    {"query_timeout", timeouts, seconds(&Config::query_timeout, 0ms, kLongest), kReload,
     "Disconnects a client whose statement runs for longer than this time.",
     "To cancel only the statement, use PostgreSQL's statement_timeout. 0 means no limit."},
    {"transaction_timeout", timeouts, seconds(&Config::transaction_timeout, 0ms, kLongest), kReload,
     "Disconnects a client whose transaction lasts longer than this time.",
     "0 means no limit."},
    {"query_wait_notify", timeouts, seconds(&Config::query_wait_notify, 0ms, kLongest), kReload,
     "Sends a NOTICE to a client that has waited this long for a server connection.",
     "0 means never."},
    {"connection_life_time", timeouts, seconds(&Config::connection_life_time, 0ms, kLongest), kReload,
     "Closes a server connection that has been unused for longer than this time.",
     "0 means no limit."},
    {"connection_max_age", timeouts, seconds(&Config::connection_max_age, 0ms, kLongest), kReload,
     "Closes a server connection that is older than this time, once no client uses it.",
     "Connections expire at 75% to 100% of connection_max_age, so they do not all close together. If the primary refuses new logins "
     "for a role, that role's open sessions keep their server connections. 0 means no limit, and 1ms means one use."},
    {"sleep_after_idle", timeouts, seconds(&Config::sleep_after_idle, 0ms, kLongest), kReload,
     "Stops all checks and closes unused server connections when no client has needed a server for this time.",
     "Use it for servers that sleep when unused. The next client waits while the primary wakes, which may take startup_grace. "
     "0 means never."},
    {"tcp_keepalives_idle", timeouts, seconds(&Config::tcp_keepalives_idle, 0ms, kLongestKeepalive), kReload,
     "Time without traffic after which a TCP keepalive is sent to a client or a server.",
     "Keep it below the time after which a firewall or NAT forgets an idle connection. The value is rounded up to whole seconds. "
     "0 means the operating system's default."},
    {"tcp_keepalives_interval", timeouts, seconds(&Config::tcp_keepalives_interval, 0ms, kLongestKeepalive), kReload,
     "Time after which an unanswered TCP keepalive is sent again.",
     "The value is rounded up to whole seconds. 0 means the operating system's default."},
    {"tcp_keepalives_count", timeouts, IntType{&Config::tcp_keepalives_count, 0, 127}, kReload,
     "Number of unanswered TCP keepalives after which an idle connection is closed.",
     "0 means the operating system's default."},
    {"tcp_user_timeout", timeouts, milliseconds(&Config::tcp_user_timeout, 0ms, kLongest), kReload,
     "Closes the connection to a client or a server whose machine leaves data unacknowledged for this time.",
     "Unlike in PostgreSQL, a client or server that is alive but does not read is never disconnected. 0 means the operating "
     "system's default, which is about 15 minutes."},

    // --- Authentication ---
    {"enable_pool_hba", authentication, BoolType{&Config::enable_pool_hba}, kGuardedReload,
     "Uses the rules in pool_hba_file to decide which clients may connect and how they authenticate."},
    {"pool_hba_file", authentication, TextType{&Config::pool_hba_file, TextKind::path}, kGuardedReload,
     "File with the client rules, in the format of pg_hba.conf.",
     "enable_pool_hba requires this file."},
    {"pool_ident_file", authentication, TextType{&Config::pool_ident_file, TextKind::path}, kGuardedReload,
     "File with the user name maps for client rules, in the format of pg_ident.conf.",
     "Empty means pool_ident.conf in the directory of pool_hba_file."},
    {"pool_passwd", authentication, TextType{&Config::pool_passwd, TextKind::path}, kGuardedReload,
     "File with the passwords of users, one 'user:secret' per line.",
     "A secret is a SCRAM-SHA-256 verifier, an md5 hash, or TEXT followed by the password. The user name ends at the first colon. "
     "See 'Authentication' in SECURITY.md."},
    {"auth_user", authentication, TextType{&Config::auth_user, TextKind::plain}, kGuardedReload,
     "User that runs auth_query to look up passwords that are not in pool_passwd.",
     "If empty, pgbalancer does not run auth_query. See 'Passwords from the servers' in SECURITY.md."},
    {"auth_password", authentication, TextType{&Config::auth_password, TextKind::secret}, kGuardedReload,
     "Password of auth_user."},
    {"auth_database", authentication, TextType{&Config::auth_database, TextKind::plain}, kGuardedReload,
     "Database in which auth_query runs.",
     "Empty means the database that the client requests."},
    {"auth_query", authentication, TextType{&Config::auth_query, TextKind::plain}, kGuardedReload,
     "Query that looks up the password of the user $1.",
     "The query returns one row with the user name and the password as stored in pg_authid. A null password means that the user has "
     "no password or that it has expired. An optional third column says whether the user may log in. In the query, tables and "
     "functions outside pg_catalog must be written with their schema."},
    {"login_failure_delay", authentication, milliseconds(&Config::login_failure_delay, 0ms, 60s), kReload,
     "Maximum delay before pgbalancer reports a wrong password to a client.",
     "The first ten failed logins per minute from an address are reported at once. Each further failure adds 100 ms to the delay. "
     "Correct passwords are never delayed. 0 disables the delay."},
    {"client_auth_method", authentication, choice<&Config::client_auth_method>(kClientAuthMethods), kGuardedReload,
     "How clients authenticate when enable_pool_hba is off.",
     "The methods trust and any accept only clients on this machine, unless allow_trust_remote is on. The method any ignores the user "
     "name, and needs database_userN. The method cert needs ssl_ca_cert, ldap needs auth_ldap_options, and pam uses the service "
     "pgbouncer."},
    {"auth_ldap_options", authentication, TextType{&Config::auth_ldap_options, TextKind::secret}, kGuardedReload,
     "Options for client_auth_method = ldap, written as in pool_hba_file."},
    {"pgbouncer_auth", authentication, BoolType{&Config::pgbouncer_auth}, kGuardedReload,
     "Authenticates clients as pgbouncer does.",
     "When on, trust admits only users that pool_passwd or auth_query knows, and auth_query runs with the search_path of auth_user. "
     "Lines of pool_hba_file and pool_ident_file that pgbouncer does not understand are skipped."},
    {"allow_trust_remote", authentication, BoolType{&Config::allow_trust_remote}, kGuardedReload,
     "Lets clients on other machines log in when client_auth_method is trust or any."},
    {"server_user_map", authentication, ServerUsersType{&Config::server_user_map}, kGuardedReload,
     "Maps the user of a client to a different user on the servers.",
     "With 'alice:reports, shop:all:shop_app', alice becomes reports, and all other users of database shop become shop_app. The "
     "first matching entry applies. Double-quote a name that contains a colon or is 'all'. The server user's password comes from "
     "pool_passwd. A change applies only to clients that connect afterwards. See 'Another user at the servers' in SECURITY.md."},

    {"password_command", authentication, TextType{&Config::password_command, TextKind::command}, kGuardedReload,
     "Command that prints the password for a server login, such as a cloud access token.",
     "%u, %h, %p and %d are the user, host, port and database; %% is a percent sign. The command must finish within "
     "connect_timeout. See 'Passwords that expire' in SECURITY.md."},
    {"password_command_users", authentication, ListType{&Config::password_command_users, ListKind::names}, kGuardedReload,
     "Server users whose passwords come from password_command.",
     "Empty means all users. pgbalancer's own logins use a configured password, such as health_check_password, if one is set."},
    {"password_command_lifetime", authentication, seconds(&Config::password_command_lifetime, 0ms, kLongest), kReload,
     "How long pgbalancer reuses a password from password_command.",
     "Choose a time shorter than the password's validity. 0 runs the command for every login."},

    // --- Behaviour ---
    {"application_name_add_host", behaviour, BoolType{&Config::application_name_add_host}, kReload,
     "Appends the client's address and port to its application_name at login, as in 'psql - 192.0.2.7:50123'.",
     "The address appears in pg_stat_activity. A name that the client sets later with SET gets no address. When on, pgbalancer runs "
     "an extra query whenever a server connection passes to another client. In session mode, turning this parameter on makes each "
     "login open a new server connection. A change applies only to clients that connect afterwards."},
    {"ignore_startup_parameters", behaviour, ListType{&Config::ignore_startup_parameters, ListKind::names}, kReload,
     "Settings that pgbalancer drops from a client's login instead of applying them."},
    {"disable_pqexec", behaviour, BoolType{&Config::disable_pqexec}, kGuardedRestart,
     "Refuses the simple query protocol, in which one message can hold several statements."},
    {"login_notify_message", behaviour, TextType{&Config::login_notify_message, TextKind::plain}, kReload,
     "Text of a NOTICE that each client gets at login."},
    {"lazy_begin", behaviour, BoolType{&Config::lazy_begin}, kReload,
     "Answers BEGIN at once, and sends it only when the transaction first needs the primary.",
     "When on, a client that pauses after BEGIN holds no server connection. With lazy_begin, now() returns the time when the "
     "transaction reached the server, which is later than BEGIN."},
    {"sequence_pin", behaviour, BoolType{&Config::sequence_pin}, kReload,
     "Pins a session that has advanced a sequence, if its application uses currval or lastval.",
     "Applications are recognized by their startup settings, such as application_name. If other clients wait for a server "
     "connection, pgbalancer normally saves the session's sequence values and unpins the session. Turn this parameter off if clients "
     "call currval and lastval only in the transaction that advanced the sequence."},
    {"schema_change_wait", behaviour, milliseconds(&Config::schema_change_wait, 0ms, 60s), kReload,
     "How long a schema change waits for its lock before it lets the table's other users pass.",
     "The statement is rolled back, and runs again when the transactions in its way have ended. Its client gets a NOTICE. A session "
     "that has a lock_timeout is left alone. 0 lets every statement wait as in PostgreSQL, and is the default under the name pgbouncer."},
    {"stateless_function_list", behaviour, PatternsType{&Config::stateless_function_list, PatternKind::names}, kReload,
     "Functions that leave no session state, and therefore need no probe.",
     "A probe is an extra query that checks for session state. SHOW POOL_PROBES lists the functions that cause probes, such as "
     "functions with dynamic SQL. Names can include a schema. If a listed function does leave a setting, lock or temporary table, "
     "that state leaks to other sessions. Do not use currval or lastval for sequences that a listed function advances."},
    {"prepared_statement_cache_size", behaviour, IntType{&Config::prepared_statement_cache_size, 1, 65536}, kReload,
     "Maximum number of prepared statements kept on each server connection.",
     "The least recently used statement is dropped first, and is prepared again when needed. A change applies only to new server "
     "connections."},
    {"statement_cache_size", behaviour, IntType{&Config::statement_cache_size, 16, 10000000}, kRestart,
     "Number of analyzed statements that each worker caches."},
    with_default("60s",
    {"relcache_expire", behaviour, seconds(&Config::relcache_expire, 0ms, kLongest), kReload,
     "How long pgbalancer caches system catalog information.",
     "DDL sent through pgbalancer refreshes the cache. DDL that bypasses pgbalancer or runs inside a function may go unnoticed until "
     "the cache expires. Changed functions, triggers, views and policies are always noticed within ten seconds. 0 disables the "
     "expiry."}),

    // --- TLS ---
    {"ssl", encryption, choice<&Config::ssl>(kClientEncryption), kGuardedReload,
     "Whether clients use TLS.",
     "With on, each client chooses. With require, clients must use TLS. With verify-ca, clients also need a certificate signed by "
     "ssl_ca_cert. Unix-domain sockets and cancel requests never need TLS. See 'TLS' in SECURITY.md."},
    {"ssl_cert", encryption, TextType{&Config::ssl_cert, TextKind::path}, kGuardedReload,
     "Certificate that pgbalancer presents to clients, followed by its chain (PEM).",
     "A reload rereads all TLS files. If a TLS file is unusable, its previous contents stay in effect."},
    {"ssl_key", encryption, TextType{&Config::ssl_key, TextKind::path}, kGuardedReload,
     "Private key for ssl_cert (PEM).",
     "Only the key file's owner may have access. If root owns the file, its group may also read it."},
    {"ssl_passphrase_command", encryption, TextType{&Config::ssl_passphrase_command, TextKind::command}, kGuardedRestart,
     "Command that prints the passphrase of ssl_key.",
     "The command runs once at startup, if the key is encrypted. %p is replaced by a prompt."},
    {"ssl_ca_cert", encryption, TextType{&Config::ssl_ca_cert, TextKind::path}, kGuardedReload,
     "Certificate authorities that verify client certificates (PEM).",
     "If empty, pgbalancer does not request client certificates. A client certificate from an unlisted authority is ignored, or "
     "refused if ssl is verify-ca."},
    {"ssl_crl_file", encryption, TextType{&Config::ssl_crl_file, TextKind::path}, kGuardedReload,
     "Revocation lists for client certificates (PEM), one for each authority in ssl_ca_cert."},
    {"ssl_min_protocol_version", encryption, choice<&Config::ssl_min_protocol_version>(kTlsVersions), kGuardedReload,
     "Oldest TLS version that clients may use."},
    {"ssl_ciphers", encryption, TextType{&Config::ssl_ciphers, TextKind::plain}, kGuardedReload,
     "Ciphers for TLS 1.2, in OpenSSL's syntax.",
     "Empty means the system default."},
    {"ssl_tls13_ciphers", encryption, TextType{&Config::ssl_tls13_ciphers, TextKind::plain}, kGuardedReload,
     "Cipher suites for TLS 1.3, separated by colons.",
     "Empty means the system default."},
    {"ssl_ecdh_curve", encryption, TextType{&Config::ssl_ecdh_curve, TextKind::plain}, kGuardedReload,
     "Key exchange groups in order of preference, separated by colons.",
     "The default groups are much faster than P-384. Empty means the system default."},
    {"ssl_dh_params_file", encryption, TextType{&Config::ssl_dh_params_file, TextKind::path}, kGuardedReload,
     "Diffie-Hellman parameters (PEM) for TLS 1.2 clients that do not support elliptic curves.",
     "If empty, TLS 1.2 clients without elliptic curves are refused."},
    {"ssl_prefer_server_ciphers", encryption, BoolType{&Config::ssl_prefer_server_ciphers}, kGuardedReload,
     "Uses pgbalancer's order of cipher preference instead of the client's."},
    {"ssl_ktls", encryption, BoolType{&Config::ssl_ktls}, kGuardedReload,
     "Lets the kernel encrypt client connections.",
     "Kernel TLS saves memory and lets TLS clients move between workers. Kernel TLS needs OpenSSL 3.5.7 or later, the kernel module "
     "tls, and a cipher that the kernel supports. If a requirement is not met, OpenSSL encrypts the connection."},
    {"backend_sslmode", encryption, choice<&Config::backend_sslmode>(kSslModes), kGuardedReload,
     "Whether connections to the servers use TLS, like sslmode in libpq.",
     "With allow, pgbalancer uses TLS only if the server demands it. With prefer, pgbalancer uses TLS if the server offers it. With "
     "require, TLS is mandatory. The mode verify-ca also checks the certificate against backend_ssl_ca_cert. The mode verify-full "
     "also checks that the certificate names backend_hostnameN. The mode applies to sessions, health checks and operations. "
     "Unix-domain sockets are never encrypted."},
    {"backend_ssl_ca_cert", encryption, TextType{&Config::backend_ssl_ca_cert, TextKind::authorities}, kGuardedReload,
     "Certificate authorities that verify the servers' certificates (PEM).",
     "If this file is set, backend_sslmode = require also verifies certificates. The value system selects the operating system's "
     "authorities and needs verify-full."},
    {"backend_ssl_crl_file", encryption, TextType{&Config::backend_ssl_crl_file, TextKind::path}, kGuardedReload,
     "Revocation lists for the servers' certificates (PEM)."},
    {"backend_ssl_cert", encryption, TextType{&Config::backend_ssl_cert, TextKind::path}, kGuardedReload,
     "Client certificate that pgbalancer presents to the servers (PEM)."},
    {"backend_ssl_key", encryption, TextType{&Config::backend_ssl_key, TextKind::path}, kGuardedReload,
     "Private key for backend_ssl_cert (PEM).",
     "The file needs the same permissions as ssl_key."},
    {"backend_ssl_min_protocol_version", encryption, optional_choice<&Config::backend_ssl_min_protocol_version>(kOptionalTlsVersions), kGuardedReload,
     "Lowest TLS version for the server connections of clients.",
     "Empty means the system's default, here and in the next two parameters."},
    {"backend_ssl_ciphers", encryption, TextType{&Config::backend_ssl_ciphers, TextKind::plain}, kGuardedReload,
     "Like ssl_ciphers, for the server connections of clients."},
    {"backend_ssl_tls13_ciphers", encryption, TextType{&Config::backend_ssl_tls13_ciphers, TextKind::plain}, kGuardedReload,
     "Like ssl_tls13_ciphers, for the server connections of clients."},

    // --- Health ---
    {"health_check_period", health, seconds(&Config::health_check_period, 100ms, 1h), kReload,
     "Time between health checks of a node.",
     "Health checks also find the primary, so they cannot be disabled."},
    {"health_check_timeout", health, seconds(&Config::health_check_timeout, 100ms, 1h), kReload,
     "Time after which an unanswered health check fails."},
    {"health_check_max_retries", health, IntType{&Config::health_check_max_retries, 0, 1000}, kReload,
     "Number of times a failed health check is retried before the node is marked down."},
    {"health_check_retry_delay", health, seconds(&Config::health_check_retry_delay, 0ms, 1h), kReload,
     "Delay before the first retry of a failed health check.",
     "The delay doubles with each retry, up to health_check_period."},
    {"health_check_user", health, TextType{&Config::health_check_user, TextKind::plain}, kGuardedReload,
     "User for health checks.",
     "Health checks only need permission to connect. Empty means the name of pgbalancer's operating system account."},
    {"health_check_password", health, TextType{&Config::health_check_password, TextKind::secret}, kGuardedReload,
     "Password of health_check_user."},
    {"health_check_database", health, TextType{&Config::health_check_database, TextKind::plain}, kGuardedReload,
     "Database for health checks."},
    {"sr_check_period", health, seconds(&Config::sr_check_period, 0ms, 1h), kReload,
     "Time between replication checks, which read the WAL position of each node.",
     "Values below 10ms count as 10ms. 0 disables replication checks, so the lag of the standbys is unknown."},
    {"sr_check_user", health, TextType{&Config::sr_check_user, TextKind::plain}, kGuardedReload,
     "User for replication checks and for detecting changed role and database settings.",
     "The user needs pg_monitor to see replication states. Empty means health_check_user with its password. If health_check_user is "
     "empty too, replication checks and the detection of changed settings are disabled."},
    {"sr_check_password", health, TextType{&Config::sr_check_password, TextKind::secret}, kGuardedReload,
     "Password of sr_check_user."},
    {"sr_check_database", health, TextType{&Config::sr_check_database, TextKind::plain}, kGuardedReload,
     "Database for replication checks."},
    {"auto_failback", health, BoolType{&Config::auto_failback}, kReload,
     "Returns a lost standby to service automatically when it answers again.",
     "When off, a returning standby stays detached until you attach it. A returning primary that was not replaced is used even when "
     "auto_failback is off."},
    {"auto_failback_interval", health, seconds(&Config::auto_failback_interval, 0ms, kLongest), kReload,
     "If a standby fails again within this time after its return to service, pgbalancer delays its next return.",
     "The delay starts at 1s and doubles with each failure, up to this value."},

    // --- Failover ---
    {"failover_confirm_time", failover, seconds(&Config::failover_confirm_time, 0ms, 1h), kReload,
     "How long the primary must be continuously down before a standby is promoted.",
     "A primary that is starting up does not count as down until startup_grace ends, so a quick restart causes no failover."},
    {"startup_grace", failover, seconds(&Config::startup_grace, 0ms, 24h), kReload,
     "Maximum time for the primary to start up, or to be found after pgbalancer starts.",
     "After startup_grace, the primary counts as down. Choose a value longer than crash recovery takes."},
    {"failover_hold_timeout", failover, seconds(&Config::failover_hold_timeout, 0ms, kLongest), kReload,
     "Maximum time that a client waits for a primary before it gets an error.",
     "If a failover, switchover or restart ends within this time, waiting clients see no error. 0 means no limit."},
    {"failover_hold_max_clients", failover, IntType{&Config::failover_hold_max_clients, 0, 1000000}, kReload,
     "Maximum number of clients that wait for a primary.",
     "Further clients get an error at once. 0 means no limit."},
    {"failover_hold_max_size", failover, BytesType{&Config::failover_hold_max_size}, kReload,
     "Maximum total data that clients may send while they wait for a primary.",
     "A client that pushes the total over the limit gets an error. 0 means no limit."},
    {"failover_require_lag_below", failover, BytesType{&Config::failover_require_lag_below}, kReload,
     "Maximum amount of WAL that a standby may lack and still be promoted.",
     "0 means no limit. A forced promotion ignores the limit."},
    {"failover_require_stop", failover, BoolType{&Config::failover_require_stop}, kReload,
     "Makes a failover wait until demote_command has stopped an old primary that is still running.",
     "The setting applies when pgbalancer cannot reach the primary, but a standby still replicates from it. When off, failover "
     "proceeds even if demote_command is unset or fails. A forced promotion ignores this setting."},
    {"cluster_admin_user", failover, TextType{&Config::cluster_admin_user, TextKind::plain}, kGuardedReload,
     "Superuser that promotes standbys and points the other standbys to the new primary.",
     "Empty means health_check_user with its password."},
    {"cluster_admin_password", failover, TextType{&Config::cluster_admin_password, TextKind::secret}, kGuardedReload,
     "Password of cluster_admin_user."},
    {"cluster_admin_database", failover, TextType{&Config::cluster_admin_database, TextKind::plain}, kGuardedReload,
     "Database that cluster_admin_user connects to."},
    {"replication_user", failover, TextType{&Config::replication_user, TextKind::plain}, kGuardedReload,
     "Role with REPLICATION that a new standby uses if it has no replication login of its own.",
     "If empty, the new standby uses another standby's replication login, or else cluster_admin_user."},
    {"replication_password", failover, TextType{&Config::replication_password, TextKind::secret}, kGuardedReload,
     "Password of replication_user.",
     "pgbalancer writes this password into the standby's primary_conninfo."},
    {"failover_command", failover, TextType{&Config::failover_command, TextKind::command}, kGuardedReload,
     "Command that promotes a standby in a failover or a switchover.",
     "If empty, pgbalancer promotes the standby through SQL. %m %H %r %R are the standby's number, host, port and data directory. "
     "%d %h %p %D are the same values for the old primary."},
    {"follow_primary_command", failover, TextType{&Config::follow_primary_command, TextKind::command}, kGuardedReload,
     "Command that makes a standby follow a new primary; it runs once per standby.",
     "If empty, pgbalancer changes primary_conninfo through SQL. %d %h %p %D describe the standby, %m %H %r %R the new primary, and "
     "%P %N %S the old primary."},
    {"failover_command_timeout", failover, seconds(&Config::failover_command_timeout, 1000ms, 24h), kReload,
     "Maximum time for a promotion, and for each command that a failover or switchover runs."},
    {"demote_command", failover, TextType{&Config::demote_command, TextKind::command}, kGuardedReload,
     "Command that stops the old primary in a switchover and starts it as a standby.",
     "%a is the action: stop, start or resume. %d %h %p %D describe the old primary. The supplied command is 'pgbalancer-server "
     "%a'."},
    {"switchover_via_sql", failover, BoolType{&Config::switchover_via_sql}, kGuardedReload,
     "Restarts the old primary through COPY TO PROGRAM, so that a switchover needs no demote_command.",
     "Leave switchover_via_sql off if a service manager such as systemd runs the server."},
    {"switchover_drain_timeout", failover, seconds(&Config::switchover_drain_timeout, 0ms, 1h), kReload,
     "Maximum time that a switchover or restart waits for open transactions to end.",
     "New transactions wait until the switchover ends. If transactions are still open after this time, the switchover is canceled."},
    {"recovery_command", failover, TextType{&Config::recovery_command, TextKind::command}, kGuardedReload,
     "Command that turns a server into a standby of the current primary and starts it.",
     "%d %h %p %D describe the server, %A is its backend_application_nameN, and %m %H %r %R describe the primary. The supplied "
     "command is 'pgbalancer-server recover'."},
    {"recovery_timeout", failover, seconds(&Config::recovery_timeout, 0ms, kLongest), kReload,
     "Maximum run time of recovery_command.",
     "0 means no limit."},
    {"auto_recovery", failover, BoolType{&Config::auto_recovery}, kGuardedReload,
     "Runs recovery_command automatically for an old or second primary, or a diverged standby.",
     "Only a running server is recovered automatically. See 'Recovery without a request' in FAILOVER.md."},
    {"restart_command", failover, TextType{&Config::restart_command, TextKind::command}, kGuardedReload,
     "Command that restarts a server.",
     "The placeholders are those of recovery_command. The supplied command is 'pgbalancer-server restart'."},
    {"backend_discovery", failover, TextType{&Config::backend_discovery, TextKind::plain}, kGuardedReload,
     "Lets Patroni or a DNS name supply the nodes.",
     "Write 'patroni:' followed by comma-separated URLs of Patroni's REST API, or 'dns:' followed by comma-separated NAME[:PORT]. "
     "pgbalancer then never promotes a standby. "
     "The parameters of node N apply to the Patroni member, or the address, that is named in backend_application_nameN."},
    {"backend_discovery_user", failover, TextType{&Config::backend_discovery_user, TextKind::plain}, kGuardedReload,
     "User for Patroni's REST API, if it requires a login."},
    {"backend_discovery_password", failover, TextType{&Config::backend_discovery_password, TextKind::secret}, kGuardedReload,
     "Password of backend_discovery_user."},
    {"backend_discovery_ca_file", failover, TextType{&Config::backend_discovery_ca_file, TextKind::path}, kGuardedReload,
     "Certificate authorities that verify Patroni's HTTPS certificates.",
     "Empty means the operating system's authorities."},
    {"backend_discovery_period", failover, seconds(&Config::backend_discovery_period, 100ms, 1h), kReload,
     "Time between the requests or lookups for backend_discovery.",
     "Requests are more frequent while the cluster is changing."},

    // --- Watchdog ---
    {"use_watchdog", watchdog, BoolType{&Config::use_watchdog}, kRestart,
     "Joins several pgbalancers into a cluster that elects a leader and agrees on the state of each node.",
     "See WATCHDOG.md."},
    {"pgbalancer_node_id", watchdog, IntType{&Config::pgbalancer_node_id, -1, kMaxPeers - 1}, kRestart,
     "Number of this pgbalancer: the N of its hostnameN.",
     "With -1, pgbalancer reads the number from a file named pgbalancer_node_id beside the configuration file. Without that file, "
     "pgbalancer picks the hostnameN that matches this machine."},
    {"wd_authkey", watchdog, TextType{&Config::wd_authkey, TextKind::secret}, kGuardedReload,
     "Shared secret with which the pgbalancers authenticate each other.",
     "The secret must have at least 16 bytes."},
    {"wd_former_authkey", watchdog, TextType{&Config::wd_former_authkey, TextKind::secret}, kGuardedReload,
     "Previous wd_authkey, which is still accepted while you change the key.",
     "On each machine in turn, put the new key in wd_authkey and the old key here, then reload. When all machines have the new key, "
     "clear this parameter."},
    {"wd_ssl", watchdog, BoolType{&Config::wd_ssl}, kGuardedReload,
     "Authenticates the pgbalancers with certificates, which must name their hostnameN.",
     "Watchdog traffic is encrypted even when wd_ssl is off. wd_authkey is still accepted until you clear it."},
    {"wd_ssl_cert", watchdog, TextType{&Config::wd_ssl_cert, TextKind::path}, kGuardedReload,
     "Certificate of this pgbalancer, for wd_ssl."},
    {"wd_ssl_key", watchdog, TextType{&Config::wd_ssl_key, TextKind::path}, kGuardedReload,
     "Private key for wd_ssl_cert."},
    {"wd_ssl_ca_cert", watchdog, TextType{&Config::wd_ssl_ca_cert, TextKind::path}, kGuardedReload,
     "Certificate authorities that verify the other pgbalancers' certificates."},
    {"wd_priority", watchdog, IntType{&Config::wd_priority, 0, 1000}, kReload,
     "Default for wd_priorityN, the priority in leader elections."},
    {"wd_election_timeout", watchdog, milliseconds(&Config::wd_election_timeout, 200ms, 10s), kRestart,
     "Time without a message from the leader after which the pgbalancers elect a new leader.",
     "Use the same value on all machines. Raise the timeout if network latency exceeds a few tens of milliseconds."},
    {"failover_when_quorum_exists", watchdog, BoolType{&Config::failover_when_quorum_exists}, kReload,
     "Accepted for compatibility with pgpool-II, and has no effect.",
     "A failover always needs a majority of the pgbalancers."},
    {"failover_require_consensus", watchdog, BoolType{&Config::failover_require_consensus}, kReload,
     "Treats the primary as lost only if a majority of the pgbalancers cannot reach it.",
     "When off, the leader alone decides whether the primary is lost."},
    {"no_quorum_reads", watchdog, BoolType{&Config::no_quorum_reads}, kReload,
     "Lets a pgbalancer serve reads from standbys while it has no quorum.",
     "This parameter does not affect writes. With read_your_writes = global, the default is off, because reads without a "
     "quorum can be stale."},
    {"delegate_ip", watchdog, TextType{&Config::delegate_ip, TextKind::address}, kGuardedRestart,
     "Virtual address: an IP address that moves to the machine of the leader.",
     "Empty means no virtual address."},
    {"delegate_device", watchdog, TextType{&Config::delegate_device, TextKind::plain}, kGuardedRestart,
     "Network interface for the virtual address.",
     "Empty means the interface whose network contains the address."},
    {"if_up_cmd", watchdog, TextType{&Config::if_up_cmd, TextKind::command}, kGuardedReload,
     "Command that adds the virtual address, $_IP_$, to this machine.",
     "If empty, pgbalancer adds the address itself, which needs CAP_NET_ADMIN. If the machine hangs, an address added by this "
     "command does not expire, so two machines may hold it."},
    {"if_down_cmd", watchdog, TextType{&Config::if_down_cmd, TextKind::command}, kGuardedReload,
     "Command that removes the virtual address, $_IP_$.",
     "Set this command together with if_up_cmd."},
    {"arping_cmd", watchdog, TextType{&Config::arping_cmd, TextKind::command}, kGuardedReload,
     "Command that announces the virtual address to the network.",
     "If empty, pgbalancer announces the address itself, which needs CAP_NET_RAW."},
    {"wd_escalation_command", watchdog, TextType{&Config::wd_escalation_command, TextKind::command}, kGuardedReload,
     "Command that runs when this pgbalancer becomes the leader."},
    {"wd_de_escalation_command", watchdog, TextType{&Config::wd_de_escalation_command, TextKind::command}, kGuardedReload,
     "Command that runs when this pgbalancer stops being the leader."},
    {"trusted_servers", watchdog, ListType{&Config::trusted_servers, ListKind::addresses}, kGuardedReload,
     "Hosts, such as the router, that pgbalancer pings to test its network.",
     "A pgbalancer that reaches none of these hosts gives up leadership to a pgbalancer that reaches at least one."},

    // --- Peers ---
    {"hostname", peers, TextType{&PeerConfig::hostname, TextKind::machine}, kGuardedReload,
     "Host name or address at which the other pgbalancers reach pgbalancer N.",
     "List all pgbalancers, including this one, with the same numbers on every machine."},
    {"wd_port", peers, PortType{&PeerConfig::wd_port}, kGuardedReload,
     "Watchdog port of pgbalancer N."},
    {"pgbalancer_port", peers, PortType{&PeerConfig::pgbalancer_port}, kRestart,
     "Port on which pgbalancer N serves clients.", "", "port"},
    {"wd_priority", peers, IntType{&PeerConfig::priority, 0, 1000}, kReload,
     "Priority of pgbalancer N in leader elections; a higher value is preferred."},
    {"wd_witness", peers, BoolType{&PeerConfig::witness}, kRestart,
     "Makes pgbalancer N a witness, which votes but serves no clients and never holds the virtual address.",
     "A cluster of two pgbalancers and a witness keeps its quorum when any one member fails."},

    // --- REST API ---
    {"enable_rest_api", rest_api, BoolType{&Config::enable_rest_api}, kRestart,
     "Serves the REST API, the Prometheus metrics and the dashboard over HTTP."},
    {"rest_api_port", rest_api, PortType{&Config::rest_api_port}, kGuardedRestart,
     "Port of the REST API."},
    {"rest_api_hostname", rest_api, TextType{&Config::rest_api_hostname, TextKind::plain}, kGuardedRestart,
     "Host name or address on which the REST API listens.",
     "'0.0.0.0' means all IPv4 addresses, and '*' means all addresses."},
    {"rest_api_helios_port", rest_api, IntType{&Config::rest_api_helios_port, 0, 65535}, kGuardedReload,
     "Port for the HeliosProxy-compatible admin API, usually 9090.",
     "0 disables this API. The address, TLS settings, users and limits of the REST API apply."},
    {"rest_api_patroni_port", rest_api, IntType{&Config::rest_api_patroni_port, 0, 65535 - (kMaxNodes - 1)}, kGuardedReload,
     "Base port of the Patroni-compatible API, which has one port per node; usually 8008.",
     "Node N uses this port plus N. 0 disables this API. The REST API's settings apply, but reading needs no credentials."},
    {"rest_api_patroni_scope", rest_api, TextType{&Config::rest_api_patroni_scope, TextKind::plain}, kReload,
     "Cluster name that the Patroni-compatible API reports as its scope."},
    {"rest_api_timeout", rest_api, seconds(&Config::rest_api_timeout, 100ms, 1h), kReload,
     "Maximum time for an HTTP client to send a request, read a response, or stay idle."},
    {"rest_api_max_connections", rest_api, IntType{&Config::rest_api_max_connections, 1, 100000}, kReload,
     "Maximum number of connections to the REST API.",
     "At the limit, connections without a complete request are closed first. Event streams may use half of the connections, up to "
     "100."},
    {"rest_api_max_body_size", rest_api, BytesType{&Config::rest_api_max_body_size}, kReload,
     "Maximum size of a request body.",
     "Without credentials, and always with rest_api_auth = off, a body is limited to 16 kB."},
    {"rest_api_rate_limit", rest_api, IntType{&Config::rest_api_rate_limit, 0, 1000000}, kReload,
     "Maximum number of requests per second from one address.",
     "A client may send twice this many requests in one burst. Requests to the health endpoints are not counted. 0 means no limit."},
    {"rest_api_auth", rest_api, BoolType{&Config::rest_api_auth}, kGuardedReload,
     "Requires a token or an API key, except for the health endpoints, login and dashboard files.",
     "When off, only callers on this machine can make changes by default; see rest_api_local_changes."},
    {"rest_api_secret_key", rest_api, TextType{&Config::rest_api_secret_key, TextKind::secret}, kGuardedReload,
     "Secret that signs tokens (HMAC-SHA256).",
     "Use at least 16 bytes, preferably 32. Changing the secret invalidates all tokens."},
    {"rest_api_token_expiry", rest_api, seconds(&Config::rest_api_token_expiry, 1s, kLongest), kGuardedReload,
     "How long a token is valid."},
    {"rest_api_users_file", rest_api, TextType{&Config::rest_api_users_file, TextKind::path}, kGuardedReload,
     "File with the REST API users, one name:role:verifier per line.",
     "The role is viewer, operator or admin. The verifier uses SCRAM-SHA-256."},
    {"rest_api_keys_file", rest_api, TextType{&Config::rest_api_keys_file, TextKind::path}, kGuardedReload,
     "File with the API keys, one name:role:hash per line, as written by `bctl apikey create`."},
    {"rest_api_local_changes", rest_api, choice<&Config::rest_api_local_changes>(kLocalChanges), kGuardedReload,
     "Which local accounts may make changes when rest_api_auth is off.",
     "With owner, only root and pgbalancer's own account may make changes, through the API's Unix-domain socket. The socket is "
     ".s.PGBALANCER.PORT in unix_socket_directories, where PORT is rest_api_port. bctl finds that socket automatically; the "
     "dashboard becomes read-only."},
    {"rest_api_allow_unauthenticated_changes", rest_api, BoolType{&Config::rest_api_allow_unauthenticated_changes}, kGuardedReload,
     "Accepts changes from other machines when rest_api_auth is off."},
    {"rest_api_allowlist", rest_api, ListType{&Config::rest_api_allowlist, ListKind::networks}, kGuardedReload,
     "Addresses and networks that may use the REST API, such as '127.0.0.1, 10.0.0.0/8'.",
     "An empty list allows all addresses."},
    {"rest_api_cors_enabled", rest_api, BoolType{&Config::rest_api_cors_enabled}, kGuardedReload,
     "Lets web pages from rest_api_cors_origins call the REST API."},
    {"rest_api_cors_origins", rest_api, TextType{&Config::rest_api_cors_origins, TextKind::plain}, kGuardedReload,
     "Comma-separated origins that may call the REST API, such as 'https://admin.example.com'.",
     "'*' allows all origins, but their changes need a token or API key."},
    {"metrics_max_pools", rest_api, IntType{&Config::metrics_max_pools, 0, 1000}, kRestart,
     "Number of pairs of database and user that have their own series in the metrics.",
     "Pairs count in the order of their first use. Later pairs are added up under the name (other)."},
    {"rest_api_log_requests", rest_api, BoolType{&Config::rest_api_log_requests}, kReload,
     "Logs requests to the REST API.",
     "Requests that make changes are always logged."},
    {"rest_api_log_level", rest_api, choice<&Config::rest_api_log_level>(kRequestLogLevels), kReload,
     "Which requests rest_api_log_requests logs.",
     "The level info logs all requests, and debug adds the user agent and sizes. The level warn logs HTTP status 400 and above; "
     "error logs 500 and above."},
    {"rest_api_ssl_cert", rest_api, TextType{&Config::rest_api_ssl_cert, TextKind::path}, kGuardedReload,
     "Certificate for HTTPS, followed by its chain (PEM).",
     "Empty means plain HTTP. A reload rereads the file."},
    {"rest_api_ssl_key", rest_api, TextType{&Config::rest_api_ssl_key, TextKind::path}, kGuardedReload,
     "Private key for rest_api_ssl_cert (PEM, without a passphrase)."},
    {"rest_api_ssl_ca_cert", rest_api, TextType{&Config::rest_api_ssl_ca_cert, TextKind::path}, kGuardedReload,
     "Certificate authorities that verify the certificates of HTTPS clients (PEM).",
     "If empty, clients need no certificate."},
    {"rest_api_ssl_verify_client", rest_api, choice<&Config::rest_api_ssl_verify_client>(kVerifyClient), kGuardedReload,
     "Which requests need a client certificate if rest_api_ssl_ca_cert is set.",
     "With required, all requests need a certificate. With optional, only requests that make changes need a certificate."},
    {"rest_api_sql_user", rest_api, TextType{&Config::rest_api_sql_user, TextKind::plain}, kGuardedReload,
     "Database user for SQL over HTTP (POST /api/sql on rest_api_helios_port).",
     "Every REST API user with the role operator or admin gets all privileges of this database user. Empty disables SQL over HTTP."},
    {"rest_api_sql_password", rest_api, TextType{&Config::rest_api_sql_password, TextKind::secret}, kGuardedReload,
     "Password of rest_api_sql_user."},
    {"rest_api_sql_database", rest_api, TextType{&Config::rest_api_sql_database, TextKind::plain}, kGuardedReload,
     "Database for SQL over HTTP.",
     "Empty means the database named like rest_api_sql_user."},
    {"rest_api_sql_max_connections", rest_api, IntType{&Config::rest_api_sql_max_connections, 1, 1000}, kReload,
     "Maximum number of concurrent statements for SQL over HTTP.",
     "Further requests get status 503. Each running statement counts toward max_client_conn."},
    {"rest_api_sql_max_rows", rest_api, IntType{&Config::rest_api_sql_max_rows, 1, 100000000}, kReload,
     "Cancels a statement sent over HTTP if its result exceeds this many rows."},
    {"rest_api_sql_max_size", rest_api, BytesType{&Config::rest_api_sql_max_size}, kReload,
     "Cancels a statement sent over HTTP if its JSON result exceeds this size.",
     "Each running statement can use a few times this size in memory."},
    {"rest_api_sql_timeout", rest_api, seconds(&Config::rest_api_sql_timeout, 100ms, 24h), kReload,
     "Cancels a statement sent over HTTP if it runs longer than this time."},

    // --- Files and log ---
    with_default("/var/run/pgbalancer/pgbalancer.pid",
    {"pid_file_name", files_and_log, TextType{&Config::pid_file_name, TextKind::path}, kGuardedRestart,
     "File that holds the process ID of pgbalancer.",
     "The file's directory must exist and be writable."}),
    {"pgbalancer_user", files_and_log, TextType{&Config::pgbalancer_user, TextKind::plain}, kGuardedRestart,
     "Account that pgbalancer switches to when root starts it.",
     "Before switching accounts, pgbalancer creates work_dir and the directory of pid_file_name. pgbalancer can still listen on any "
     "port and read private keys that root owns. All other files must be accessible to this account. If empty, pgbalancer keeps "
     "running as the account that started it."},
    with_default("/var/lib/pgbalancer",
    {"work_dir", files_and_log, TextType{&Config::work_dir, TextKind::path}, kGuardedRestart,
     "Directory for the state that must survive a restart."}),
    {"log_destination", files_and_log, choice<&Config::log_destination>(kLogDestinations), kGuardedReload,
     "Where log messages go.",
     "When pgbalancer runs in the background, stderr means pgbalancer.log in work_dir. With the option -n, messages always go to "
     "standard error."},
    {"log_file", files_and_log, TextType{&Config::log_file, TextKind::path}, kGuardedReload,
     "Log file to use when log_destination is file.",
     "For log rotation, SIGUSR1 reopens this file or pgbalancer.log."},
    {"syslog_ident", files_and_log, TextType{&Config::syslog_ident, TextKind::plain}, kGuardedReload,
     "Program name in syslog."},
    {"syslog_facility", files_and_log, TextType{&Config::syslog_facility, TextKind::plain}, kGuardedReload,
     "Facility in syslog: auth, authpriv, daemon, user, or local0 to local7."},
    {"log_format", files_and_log, choice<&Config::log_format>(kLogFormats), kReload,
     "Form of the log's lines.",
     "With json, each line is one object, with the keys timestamp, pid, backend_type, error_severity and message."},
    {"log_min_messages", files_and_log, choice<&Config::log_min_messages>(kLogLevels), kReload,
     "Lowest severity that is logged.",
     "The severities have the same order as in PostgreSQL. Messages from log_connections and similar parameters have the severity "
     "log. The values debug1 to debug5 mean debug, and panic means fatal."},
    {"log_per_node_statement", files_and_log, BoolType{&Config::log_per_node_statement}, kReload,
     "Logs each statement as it was written, with the node that receives it and the reason for that choice.",
     "If a statement mentions a password, a secret or encryption, the log hides everything from its first string constant onward."},
    {"log_min_duration_statement", files_and_log, milliseconds(&Config::log_min_duration_statement, -1ms, kLongest), kReload,
     "Logs each statement that took at least this long, including its wait for a server connection.",
     "0 logs all statements, and -1 none. The line has the time waited, the time executed, the node and the reason for that node."},
    {"log_statement_constants", files_and_log, BoolType{&Config::log_statement_constants}, kGuardedReload,
     "Makes log_min_duration_statement show statements as log_per_node_statement does, with their constants.",
     "Otherwise each constant becomes ?, and comments are left out. The values of bind parameters are never logged."},
    {"notice_per_node_statement", files_and_log, BoolType{&Config::notice_per_node_statement}, kReload,
     "Sends the client a NOTICE for each statement, with the node that receives it and the reason for that choice."},
    {"log_connections", files_and_log, BoolType{&Config::log_connections}, kReload,
     "Logs each successful client login."},
    {"log_disconnections", files_and_log, BoolType{&Config::log_disconnections}, kReload,
     "Logs each client disconnection."},
    {"log_pooler_errors", files_and_log, BoolType{&Config::log_pooler_errors}, kReload,
     "Logs the errors with which pgbalancer itself ends a session."},
};
// clang-format on

constexpr std::string_view kSectionTitles[] = {
    "Connections",  "Pooling",        "Backends",  "Databases",      "Users",     "Console",
    "Cancel peers", "Load balancing", "Time-outs", "Authentication", "Behaviour", "TLS",
    "Health",       "Failover",       "Watchdog",  "Pgbalancers",    "REST API",  "Files and log",
};

} // namespace parameters

std::span<const Parameter> parameter_table() { return parameters::kTable; }

std::string_view section_title(Section section) { return parameters::kSectionTitles[static_cast<size_t>(section)]; }

} // namespace pgbalancer
