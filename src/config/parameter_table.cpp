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
        const auto value = Field(Member).get(part);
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

constexpr EnumWord kOptionalSessionStates[] = {
    {"keep", SessionState::keep}, {"share", SessionState::share}, {"", EnumWord::kUnset}};
constexpr std::span kSessionStates = std::span(kOptionalSessionStates).first<2>();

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

constexpr EnumWord kSynchronousModes[] = {{"auto", SynchronousMode::automatic}, {"off", SynchronousMode::off},
                                          {"on", SynchronousMode::on},          {"strict", SynchronousMode::strict},
                                          {"false", SynchronousMode::off},      {"true", SynchronousMode::on}};

// The synonyms are those of a boolean.
constexpr EnumWord kSequencePins[] = {
    {"on", SequencePin::on},     {"auto", SequencePin::automatic}, {"off", SequencePin::off}, {"true", SequencePin::on},
    {"yes", SequencePin::on},    {"1", SequencePin::on},           {"t", SequencePin::on},    {"y", SequencePin::on},
    {"false", SequencePin::off}, {"no", SequencePin::off},         {"0", SequencePin::off},   {"f", SequencePin::off},
    {"n", SequencePin::off}};

constexpr EnumWord kIoUringModes[] = {{"auto", IoUringMode::automatic}, {"off", IoUringMode::off}};

constexpr EnumWord kDisableOnWrite[] = {{"off", DisableOnWrite::off},
                                        {"transaction", DisableOnWrite::transaction},
                                        {"trans_transaction", DisableOnWrite::trans_transaction},
                                        {"always", DisableOnWrite::always}};

constexpr EnumWord kReadYourWrites[] = {{"off", ReadYourWrites::off},
                                        {"session", ReadYourWrites::session},
                                        {"table", ReadYourWrites::table},
                                        {"global", ReadYourWrites::global},
                                        {"strict", ReadYourWrites::strict}};
constexpr EnumWord kStrictOrOff[] = {
    {"strict", ReadYourWrites::strict}, {"off", ReadYourWrites::off}, {"", EnumWord::kUnset}};
constexpr EnumWord kSessionTargets[] = {{"primary", SessionTarget::primary},
                                        {"standby", SessionTarget::standby},
                                        {"prefer-standby", SessionTarget::prefer_standby},
                                        {"", EnumWord::kUnset}};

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

constexpr EnumWord kLogFormats[] = {
    {"text", LogFormat::text}, {"json", LogFormat::json}, {"pgbouncer", LogFormat::pgbouncer}};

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
     "'*' means all IPv4 and IPv6 addresses. Empty disables TCP."}),
    {"port", connections, PortType{&Config::port}, kGuardedRestart,
     "Port on which pgbalancer accepts clients, for TCP and Unix-domain sockets."},
    with_default("/tmp",
    {"unix_socket_directories", connections, ListType{&Config::unix_socket_directories, ListKind::directories}, kGuardedRestart,
     "Directories in which pgbalancer creates a Unix-domain socket.",
     "Empty disables these sockets. A missing directory is skipped, but at least one must exist."}),
    {"unix_socket_permissions", connections, PermissionsType{&Config::unix_socket_permissions}, kGuardedRestart,
     "Access permissions of the Unix-domain sockets.",
     "A client needs write permission to connect."},
    {"unix_socket_group", connections, TextType{&Config::unix_socket_group, TextKind::plain}, kGuardedRestart,
     "Group that owns the Unix-domain sockets.",
     "Empty means pgbalancer's own group."},
    {"max_client_conn", connections, IntType{&Config::max_client_conn, 1, 1000000}, kReload,
     "Maximum number of clients, across all workers.",
     "Further clients get SQLSTATE 53300; a lower value disconnects no client. At startup, pgbalancer raises its "
     "open-file limit to fit this number. A reload can double the value of the start, or add 10000, within that limit."},
    {"max_user_client_connections", connections, IntType{&Config::max_user_client_connections, 0, 1000000}, kReload,
     "Maximum number of clients per user.",
     "0 means no separate limit."},
    {"max_db_client_connections", connections, IntType{&Config::max_db_client_connections, 0, 1000000}, kReload,
     "Maximum number of clients per database.",
     "0 means no separate limit."},
    {"max_login_connections", connections, IntType{&Config::max_login_connections, 0, 1000000}, kReload,
     "Maximum number of logins in progress, across all workers.",
     "At the limit, pgbalancer makes room by ending a login older than one second. If no login is that old, the new client gets "
     "SQLSTATE 53300. With 0, the limit is max_client_conn."},
    {"max_login_connections_per_address", connections, IntType{&Config::max_login_connections_per_address, 0, 1000000}, kReload,
     "Maximum number of logins in progress, per IPv4 address or IPv6 /64 network.",
     "Choose a limit that lets all clients behind a NAT or proxy reconnect at once. 0 means no separate limit."},
    {"proxy_protocol_networks", connections, ListType{&Config::proxy_protocol_networks, ListKind::networks}, kGuardedReload,
     "Addresses and networks of trusted proxies, such as '10.0.0.5, 10.1.0.0/24'.",
     "Connections from these proxies must begin with a PROXY header (version 1 or 2), which gives the client's address. See SECURITY.md."},
    {"so_reuseport", connections, BoolType{&Config::so_reuseport}, kGuardedRestart,
     "Lets several pgbalancers listen on the same TCP port."},
    {"peer_id", connections, IntType{&Config::peer_id, 0, 16383}, kReload,
     "ID of this pgbalancer, for forwarding cancel requests between pgbalancers.",
     "If a cancel request belongs to the pgbalancer with ID N, it is forwarded to cancel_peer_hostnameN. 0 means no ID."},
    {"peers_via_database", connections, BoolType{&Config::peers_via_database}, kGuardedReload,
     "Lets pgbalancers tell each other about cancel requests and DDL, using NOTIFY on the primary.",
     "All pgbalancers must use the same sr_check_database and sr_check_user. Do not let applications log in as sr_check_user: they "
     "could pose as a pgbalancer. See SEVERAL_INSTANCES.md."},

    // --- Pooling ---
    with_default("auto",
    {"num_init_children", pooling, IntType{&Config::num_init_children, 1, 1024, available_cpus}, kRestart,
     "Number of worker processes.",
     "Unlike in pgpool-II, one worker serves many clients. 'auto' starts one worker per available CPU core, or fewer if the pools are "
     "small. See dev/PROCESS_MODEL.md."}),
    {"max_pool", pooling, IntType{&Config::max_pool, 1, 10000}, kReload,
     "Maximum number of pooled server connections per worker, for all nodes together.",
     "POOLING.md explains how to choose the value. A reload can add up to 256 to the value of the start."},
    {"io_uring", pooling, choice<&Config::io_uring>(kIoUringModes), kReload,
     "Whether workers use io_uring, which saves CPU time by batching reads and writes.",
     "'auto' uses io_uring if the kernel allows it. Many containers forbid io_uring; check the startup log."},
    {"pool_mode", pooling, choice<&Config::pool_mode>(kPoolModes), kReload,
     "Whether a client keeps its server connection for one transaction or for the whole session.",
     "Statement mode is like transaction mode, but forbids transaction blocks. A change affects only new clients."},
    {"database_pool_mode", pooling, PoolModesType{&Config::database_pool_mode, kPoolModes}, kReload,
     "Pool mode for individual databases, such as 'reports:session, shop:transaction'.",
     "Database names must match exactly."},
    {"user_pool_mode", pooling, PoolModesType{&Config::user_pool_mode, kPoolModes}, kReload,
     "Pool mode for individual users, such as 'batch:session'.",
     "Overrides database_pool_mode."},
    {"session_state", pooling, choice<&Config::session_state>(kSessionStates), kReload,
     "Whether transaction mode hides a session's state, such as temporary tables, from other clients.",
     "With share, the state stays on the server connection, as in pgbouncer. Another client of the same user and database can then "
     "inherit roles, settings, temporary tables, locks and lastval. See DIFFERENCES.md."},
    {"default_pool_size", pooling, connection_count(&Config::default_pool_size), kReload,
     "Maximum number of server connections per pool, across all workers and nodes.",
     "There is one pool for each database name and PostgreSQL user. 0 means that only max_pool applies."},
    {"min_pool_size", pooling, connection_count(&Config::min_pool_size), kReload,
     "Number of server connections that a pool keeps open.",
     "A pool without clients keeps these connections only if database_userN is set for its database."},
    {"server_round_robin", pooling, BoolType{&Config::server_round_robin}, kReload,
     "Gives a session the server connection that has been idle longest, instead of the most recently used one.",
     "This spreads the load if several servers answer at one address. Each worker chooses only among its own server connections."},
    {"reserve_pool_size", pooling, connection_count(&Config::reserve_pool_size), kReload,
     "Number of extra server connections that a full pool can open for clients that have waited longer than reserve_pool_timeout."},
    {"reserve_pool_timeout", pooling, seconds(&Config::reserve_pool_timeout, 0ms, kLongest), kReload,
     "How long a client waits before a full pool opens extra connections (reserve_pool_size)."},
    {"max_db_connections", pooling, connection_count(&Config::max_db_connections), kReload,
     "Maximum number of server connections per database name.",
     "0 means no separate limit."},
    {"max_user_connections", pooling, connection_count(&Config::max_user_connections), kReload,
     "Maximum number of server connections that log in as the same user.",
     "0 means no separate limit."},
    {"server_reset_query", pooling, TextType{&Config::server_reset_query, TextKind::plain}, kGuardedReload,
     "Query that cleans a server connection after a client in session mode has left.",
     "If empty, the next client might see the previous client's session state."},
    {"server_reset_query_always", pooling, BoolType{&Config::server_reset_query_always}, kReload,
     "Runs server_reset_query in the other pool modes too, after each transaction."},
    {"server_check_query", pooling, CheckQueryType{&Config::server_check_query}, kGuardedReload,
     "Query that tests a server connection before use, if it was idle longer than server_check_delay.",
     "Empty means no test. The value '<empty>' sends an empty query."},
    {"server_check_delay", pooling, seconds(&Config::server_check_delay, 0ms, kLongest), kReload,
     "How long a server connection may be idle before server_check_query tests it."},
    {"server_fast_close", pooling, BoolType{&Config::server_fast_close}, kReload,
     "In session mode, disconnects an idle client whose server connection must be replaced, for example after RECONNECT."},
    {"server_login_retry", pooling, seconds(&Config::server_login_retry, 0ms, kLongest), kReload,
     "After a failed server login, pgbalancer stops refilling the pool to min_pool_size for this long.",
     "If clients are waiting for a connection, pgbalancer retries the login sooner."},
    {"dns_max_ttl", pooling, seconds(&Config::dns_max_ttl, 0ms, kLongest), kReload,
     "How long pgbalancer caches the DNS addresses of database_hostnameN.",
     "pgbalancer replaces server connections whose address is no longer in DNS. backend_hostnameN is looked up every second."},
    {"resolv_conf", pooling, TextType{&Config::resolv_conf, TextKind::path}, kGuardedRestart,
     "File that pgbalancer reads instead of /etc/resolv.conf.",
     "pgbalancer reads up to three name servers, six search domains, and the options ndots, timeout and attempts. /etc/hosts is still "
     "searched first. The file applies only to the host names of servers and those in pool_hba_file."},

    // --- Backends ---
    {kBackendHostname, backends, TextType{&BackendConfig::hostname, TextKind::host}, kGuardedReload,
     "Host name or address of the PostgreSQL server that is node N.",
     "Setting this parameter creates the node. A value that starts with '/' is a Unix-domain socket directory. Unix-domain sockets use "
     "less CPU time than TCP. A reload can add, change and remove nodes. After adding 16 nodes by reload, you must restart pgbalancer "
     "to add more. A server that gets another node number keeps its state, such as being the primary or detached, unless "
     "backend_discovery is set. Scheduled operations do not follow it."},
    {kBackendPort, backends, PortType{&BackendConfig::port}, kGuardedReload,
     "Port of node N."},
    {"backend_replication_hostname", backends, TextType{&BackendConfig::replication_hostname, TextKind::host}, kGuardedReload,
     "Host name or address at which the other servers reach node N.",
     "Empty means backend_hostnameN. Set this parameter if backend_hostnameN is 'localhost' or a socket directory. In "
     "follow_primary_command and recovery_command, %H is the primary's backend_replication_hostnameN."},
    {"backend_replication_port", backends, IntType{&BackendConfig::replication_port, 0, 65535}, kGuardedReload,
     "Port at which the other servers reach node N.",
     "0 means backend_portN."},
    {"backend_weight", backends, RealType{&BackendConfig::weight, 0, 1000000}, kReload,
     "Share of reads that node N receives, relative to the weights of the other nodes.",
     "With 0, load balancing does not choose the node."},
    {"backend_data_directory", backends, TextType{&BackendConfig::data_directory, TextKind::plain}, kGuardedReload,
     "Data directory of node N, on that node's machine.",
     "pgbalancer passes this path to commands such as recovery_command."},
    {"backend_member", backends, IntType{&BackendConfig::member, -1, kMaxPeers - 1}, kGuardedReload,
     "Number of the watchdog member that runs on node N's machine.",
     "That member stops, starts and recovers the server, so pgbalancer-server needs neither ssh nor sudo. -1 means none."},
    {"backend_flag", backends, BackendFlagsType{}, kReload,
     "Failover flags of node N, joined by '|'.",
     "With DISALLOW_TO_FAILOVER, pgbalancer never promotes this node automatically. If this node is the primary, its failure starts no "
     "failover. With ALWAYS_PRIMARY, pgbalancer treats the node as the primary, whatever the server reports. MANY_SERVERS means that "
     "backend_hostnameN leads to several standbys. MANY_SERVERS implies DISALLOW_TO_FAILOVER."},
    {"backend_application_name", backends, TextType{&BackendConfig::application_name, TextKind::plain}, kGuardedReload,
     "The application_name in the primary_conninfo of node N.",
     "Empty means 'serverN'."},
    {"backend_tags", backends, TagsType{&BackendConfig::tags}, kReload,
     "Tags of node N, such as 'nofailover, region=eu'.",
     "A node tagged nofailover is promoted only with --force. The tag noloadbalance acts like backend_weightN = 0. The tag nosync marks "
     "a standby as asynchronous, but does not change synchronous_standby_names. Other tags are only displayed. The tags nofailover, "
     "noloadbalance, nosync and clonefrom take the value true (the default) or false. Among standbys with the same WAL, the one with "
     "the highest failover_priority is promoted. That tag takes an integer, and defaults to 1."},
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
     "'*' matches every name that no other database_nameN has. If any database_nameN is set, clients can connect only to the listed "
     "names."},
    {"database_dbname", database_entries, TextType{&DatabaseConfig::dbname, TextKind::plain}, kGuardedReload,
     "Name of database N on the server.",
     "Empty means the name that the client gave."},
    {"database_hostname", database_entries, ListType{&DatabaseConfig::hostnames, ListKind::hosts}, kGuardedReload,
     "Host names, addresses or socket directories of the servers of database N.",
     "These servers get no health checks, read balancing or failover; see 'plain servers' in POOLING.md. If empty, the database uses "
     "the nodes (backend_hostnameN)."},
    {"database_port", database_entries, PortType{&DatabaseConfig::port}, kGuardedReload,
     "Port of the servers in database_hostnameN."},
    {"database_load_balance_hosts", database_entries, choice<&DatabaseConfig::load_balance_hosts>(kHostOrders), kReload,
     "Whether new connections use the hosts of database_hostnameN in turn ('round-robin'), or one host until it fails ('disable')."},
    {"database_user", database_entries, TextType{&DatabaseConfig::user, TextKind::plain}, kGuardedReload,
     "User name that pgbalancer uses on the server for all clients of database N.",
     "If empty, each client keeps its user name, unless server_user_map changes it."},
    {"database_password", database_entries, TextType{&DatabaseConfig::password, TextKind::secret}, kGuardedReload,
     "Password of database_userN, written as in pool_passwd.",
     "Empty means the password in pool_passwd."},
    {"database_pool_mode", database_entries, optional_choice<&DatabaseConfig::pool_mode>(kOptionalPoolModes), kReload,
     "Overrides pool_mode for database N."},
    {"database_session_state", database_entries, optional_choice<&DatabaseConfig::session_state>(kOptionalSessionStates), kReload,
     "Overrides session_state for database N."},
    {"database_pool_size", database_entries, optional_count(&DatabaseConfig::pool_size), kReload,
     "Overrides default_pool_size for database N."},
    {"database_min_pool_size", database_entries, optional_count(&DatabaseConfig::min_pool_size), kReload,
     "Overrides min_pool_size for database N."},
    {"database_reserve_pool_size", database_entries, optional_count(&DatabaseConfig::reserve_pool_size), kReload,
     "Overrides reserve_pool_size for database N."},
    {"database_max_connections", database_entries, connection_count(&DatabaseConfig::max_connections), kReload,
     "Overrides max_db_connections for database N; 0 means no override."},
    {"database_max_client_connections", database_entries, connection_count(&DatabaseConfig::max_client_connections), kReload,
     "Overrides max_db_client_connections for database N; 0 means no override."},
    {"database_server_lifetime", database_entries, optional_seconds(&DatabaseConfig::server_lifetime), kReload,
     "Overrides connection_max_age for database N."},
    {"database_query_wait_timeout", database_entries, optional_seconds(&DatabaseConfig::query_wait_timeout), kReload,
     "Overrides query_wait_timeout for database N."},
    {"database_read_your_writes", database_entries, optional_choice<&DatabaseConfig::read_your_writes>(kStrictOrOff), kReload,
     "Applies read_your_writes = strict or off to database N."},
    {"database_target", database_entries, optional_choice<&DatabaseConfig::target>(kSessionTargets), kReload,
     "The server on which new sessions of database N run their transactions.",
     "With 'standby', sessions never use the primary. With 'prefer-standby', they use it read-only if no standby is usable. Empty means "
     "'primary': only single reads go to standbys. It has no effect with database_hostnameN. See ROUTING.md."},
    {"database_auth_user", database_entries, TextType{&DatabaseConfig::auth_user, TextKind::plain}, kGuardedReload,
     "Overrides auth_user for database N."},
    {"database_auth_query", database_entries, TextType{&DatabaseConfig::auth_query, TextKind::plain}, kGuardedReload,
     "Overrides auth_query for database N."},
    {"database_auth_database", database_entries, TextType{&DatabaseConfig::auth_database, TextKind::plain}, kGuardedReload,
     "Database in which auth_query runs for the clients of database N.",
     "Define that database with database_nameN too."},
    {"database_connect_query", database_entries, TextType{&DatabaseConfig::connect_query, TextKind::plain}, kGuardedReload,
     "Query that runs on each new server connection of database N.",
     "If the query fails, pgbalancer only logs the error."},
    {"database_settings", database_entries, SettingsType{&DatabaseConfig::settings}, kGuardedReload,
     "Settings for each new server connection of database N, such as 'timezone=UTC, datestyle=\"ISO, DMY\"'."},

    // --- Users ---
    {kUserName, user_entries, TextType{&UserConfig::name, TextKind::plain}, kReload,
     "Name of user N.",
     "User parameters override database parameters: for example, user_pool_modeN overrides database_pool_modeN. Users without a "
     "user_nameN can still log in."},
    {"user_pool_mode", user_entries, optional_choice<&UserConfig::pool_mode>(kOptionalPoolModes), kReload,
     "Overrides pool_mode for user N."},
    {"user_session_state", user_entries, optional_choice<&UserConfig::session_state>(kOptionalSessionStates), kReload,
     "Overrides session_state for server connections that log in as user_nameN."},
    {"user_pool_size", user_entries, optional_count(&UserConfig::pool_size), kReload,
     "Overrides default_pool_size for user N."},
    {"user_reserve_pool_size", user_entries, optional_count(&UserConfig::reserve_pool_size), kReload,
     "Overrides reserve_pool_size for user N."},
    {"user_max_connections", user_entries, connection_count(&UserConfig::max_connections), kReload,
     "Overrides max_user_connections for user N; 0 means no override."},
    {"user_max_client_connections", user_entries, connection_count(&UserConfig::max_client_connections), kReload,
     "Overrides max_user_client_connections for user N; 0 means no override."},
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
    {"user_read_your_writes", user_entries, optional_choice<&UserConfig::read_your_writes>(kStrictOrOff), kReload,
     "Applies read_your_writes = strict or off to user N, in every database."},
    {"user_target", user_entries, optional_choice<&UserConfig::target>(kSessionTargets), kReload,
     "Like database_targetN, for user N. It takes precedence over the database's target."},

    // --- Console ---
    {"admin_users", console, ListType{&Config::admin_users, ListKind::names}, kGuardedReload,
     "Users who may run every command of the console.",
     "To open the console, these users connect to the database 'pgbouncer'. See CONSOLE.md."},
    {"stats_users", console, ListType{&Config::stats_users, ListKind::names}, kGuardedReload,
     "Users who may run the console's SHOW commands."},
    {"stats_period", console, seconds(&Config::stats_period, 1s, kLongest), kReload,
     "Period over which SHOW STATS and log_stats compute averages."},
    {"log_stats", console, BoolType{&Config::log_stats}, kReload,
     "Logs the averages of SHOW STATS once per stats_period."},
    {"pool_idle_timeout", console, seconds(&Config::pool_idle_timeout, 0ms, kLongest), kReload,
     "Time after which the console hides an unused pool.",
     "0 means never."},
    {"autodb_idle_timeout", console, seconds(&Config::autodb_idle_timeout, 0ms, kLongest), kReload,
     "Time after which the console hides an unused database, unless database_nameN lists it.",
     "0 means never."},
    {"console_version", console, choice<&Config::console_version>(kConsoleVersions), kReload,
     "The console's SHOW commands return the same columns as this pgbouncer version."},

    // --- Cancel peers ---
    {kCancelPeerHostname, cancel_peers, TextType{&CancelPeerConfig::hostname, TextKind::host}, kGuardedReload,
     "Host name, address or socket directory of the pgbalancer whose peer_id is N."},
    {"cancel_peer_port", cancel_peers, PortType{&CancelPeerConfig::port}, kGuardedReload,
     "Port of the pgbalancer whose peer_id is N."},
    {"cancel_peer_pool_size", cancel_peers, connection_count(&CancelPeerConfig::pool_size), kReload,
     "Value that SHOW PEERS displays as pool_size; it limits nothing."},

    // --- Load balancing ---
    {"load_balance_mode", load_balancing, BoolType{&Config::load_balance_mode}, kReload,
     "Sends reads to the standbys as well as to the primary.",
     "When off, statements go to the primary, unless a hint comment chooses another node. Clients in session mode are not load "
     "balanced. See ROUTING.md."},
    {"load_balance_policy", load_balancing, choice<&Config::load_balance_policy>(kLoadBalancePolicies), kReload,
     "How pgbalancer chooses the node for a read: at random, or by the fewest connections in use.",
     "Both policies respect backend_weightN. With least-connections, each worker counts only its own server connections."},
    {"statement_level_load_balance", load_balancing, BoolType{&Config::statement_level_load_balance}, kReload,
     "Balances each read separately, instead of choosing one node per session.",
     "The reads of one transaction use the same node, unless that node lags too much."},
    {"disable_load_balance_on_write", load_balancing, choice<&Config::disable_load_balance_on_write>(kDisableOnWrite), kReload,
     "Which reads go to the primary after a session has written.",
     "'transaction' and 'off' mean the remaining reads of the same transaction. 'trans_transaction' also includes all later transaction "
     "blocks. 'always' means all later reads."},
    {"read_your_writes", load_balancing, choice<&Config::read_your_writes>(kReadYourWrites), kReload,
     "Which commits a standby must have replayed before it serves a read.",
     "'table' requires the commits that changed the tables being read. 'session' requires the session's own commits. 'global' requires "
     "the commits of all pgbalancer clients. 'strict' requires every commit on the primary, even if it bypassed pgbalancer. With 'off', "
     "reads can be stale. If no standby has replayed the required commits, the primary serves the read. See ROUTING.md."},
    {"read_your_writes_wait", load_balancing, milliseconds(&Config::read_your_writes_wait, 0ms, 10s), kReload,
     "Maximum time that a read waits for a standby to replay a commit.",
     "After this time, the primary serves the read. With read_your_writes = strict, choose at least twice the round-trip time to the "
     "servers. In other modes, reads wait only if the primary's backend_weightN is 0. A session then spends at most 25% of its time "
     "waiting. 0 disables waiting."},
    {"standby_wait_timeout", load_balancing, seconds(&Config::standby_wait_timeout, 0ms, kLongest), kReload,
     "Maximum time that a transaction waits for a standby with all earlier commits; see database_targetN.",
     "After this time, the statement fails, or runs on the primary with 'prefer-standby'. 0 means no limit."},
    {"read_only_function_list", load_balancing, PatternsType{&Config::read_only_function_list, PatternKind::names}, kReload,
     "Functions that pgbalancer treats as read-only, even if they are declared volatile.",
     "If your statements call a function with its schema, include the schema. If this list is set, calls of other user-defined "
     "functions go to the primary."},
    {"write_function_list", load_balancing, PatternsType{&Config::write_function_list, PatternKind::names}, kReload,
     "Functions whose calls always go to the primary.",
     "Volatile functions go there by default. Overrides read_only_function_list."},
    {"primary_routing_query_pattern_list", load_balancing, PatternsType{&Config::primary_routing_query_pattern_list, PatternKind::queries}, kReload,
     "Queries that always go to the primary.",
     "Matching ignores case and a final semicolon. Inside a pattern, write a semicolon as '\\;'. Testing these patterns costs CPU time "
     "for every read. If the list is not empty, a statement above 64 KiB counts as matching."},
    {"user_redirect_preference_list", load_balancing, RedirectsType{&Config::user_redirect_preference_list}, kReload,
     "Preferred nodes for the reads of certain users, such as 'report.*:standby, batch:1(0.5)'.",
     "The first match applies. With 'batch:1(0.5)', node 1 gets half of the reads of user batch. A change affects only new clients."},
    {"database_redirect_preference_list", load_balancing, RedirectsType{&Config::database_redirect_preference_list}, kReload,
     "Preferred nodes for the reads in certain databases.",
     "Overrides user_redirect_preference_list. A change affects only new clients."},
    {"app_name_redirect_preference_list", load_balancing, RedirectsType{&Config::app_name_redirect_preference_list}, kReload,
     "Preferred nodes for reads, by the application_name that the client sends at login.",
     "Overrides database_redirect_preference_list. A change affects only new clients."},
    {"delay_threshold", load_balancing, BytesType{&Config::delay_threshold}, kReload,
     "A standby receives no reads while it lags by more than this amount of WAL.",
     "0 means no limit."},
    {"delay_threshold_by_time", load_balancing, milliseconds(&Config::delay_threshold_by_time, 0ms, kLongest), kReload,
     "A standby receives no reads while it lags by more than this time.",
     "0 means no limit."},
    {"prefer_lower_delay_standby", load_balancing, BoolType{&Config::prefer_lower_delay_standby}, kReload,
     "If a standby lags too much, its reads go to the standby with the least lag.",
     "The lag limits are delay_threshold and delay_threshold_by_time. When off, such reads go to the primary."},

    // --- Time-outs ---
    {"connect_timeout", timeouts, milliseconds(&Config::connect_timeout, 0ms, kLongest), kReload,
     "Maximum time to connect and log in to a server.",
     "0 means no limit."},
    {"child_response_timeout", timeouts, seconds(&Config::child_response_timeout, 0ms, 24h), kReload,
     "Kills and replaces a pgbalancer process that is unresponsive for this long.",
     "A killed worker's clients lose their connections. Values below 3s are treated as 3s. With 0, pgbalancer only logs the problem."},
    {"authentication_timeout", timeouts, seconds(&Config::authentication_timeout, 0ms, kLongest), kReload,
     "Maximum time for a client to log in.",
     "0 means no limit."},
    {"query_wait_timeout", timeouts, seconds(&Config::query_wait_timeout, 0ms, kLongest), kReload,
     "How long a client waits for a free server connection before it gets an error.",
     "0 means no limit."},
    {"client_idle_limit", timeouts, seconds(&Config::client_idle_limit, 0ms, kLongest), kReload,
     "Disconnects a client that is idle outside a transaction for this long.",
     "0 means no limit."},
    {"idle_transaction_timeout", timeouts, seconds(&Config::idle_transaction_timeout, 0ms, kLongest), kReload,
     "Disconnects a client that is idle inside a transaction for this long.",
     "The transaction is rolled back. A transaction starts at BEGIN, even if lazy_begin delays that BEGIN. A pause inside a COPY, "
     "pipeline or protocol message counts as idle. 0 means no limit."},
    {"query_timeout", timeouts, seconds(&Config::query_timeout, 0ms, kLongest), kReload,
     "Disconnects a client whose statement runs or waits for this long.",
     "To cancel only the statement, use PostgreSQL's statement_timeout. 0 means no limit."},
    {"transaction_timeout", timeouts, seconds(&Config::transaction_timeout, 0ms, kLongest), kReload,
     "Disconnects a client whose transaction lasts this long.",
     "0 means no limit."},
    with_default("-1",
    {"shutdown_delay", timeouts, seconds(&Config::shutdown_delay, -1s, kLongest), kReload,
     "How long pgbalancer still accepts and serves clients after a smart shutdown (SIGTERM) begins.",
     "Meanwhile, /api/v1/health/ready returns 503, so that your load balancer stops sending clients. -1 normally means no delay. If "
     "pgbalancer detects other pgbalancers and has no delegate_ip, -1 means 5s."}),
    with_default("-1",
    {"shutdown_spread", timeouts, seconds(&Config::shutdown_spread, -1s, kLongest), kReload,
     "After shutdown_delay, a smart shutdown disconnects clients gradually over this period, to spread their reconnects.",
     "No transaction is interrupted. -1 normally means 0. If pgbalancer detects other pgbalancers and has no delegate_ip, -1 means 10ms "
     "per client, up to 10s in total."}),
    {"query_wait_notify", timeouts, seconds(&Config::query_wait_notify, 0ms, kLongest), kReload,
     "Sends a NOTICE to a client that has waited this long for a server connection.",
     "0 means never."},
    {"connection_life_time", timeouts, seconds(&Config::connection_life_time, 0ms, kLongest), kReload,
     "Closes a server connection that has been unused for this long.",
     "0 means no limit."},
    {"connection_max_age", timeouts, seconds(&Config::connection_max_age, 0ms, kLongest), kReload,
     "Closes a server connection at this age, once no client uses it.",
     "Each connection can close up to 25% earlier, so that connections do not all close together. 0 means no limit. With 1ms, each "
     "connection is used only once."},
    {"sleep_after_idle", timeouts, seconds(&Config::sleep_after_idle, 0ms, kLongest), kReload,
     "If no client has needed a server for this long, pgbalancer stops health checks and closes unused server connections.",
     "This lets cloud servers sleep. The next client waits while the primary wakes. 0 means never."},
    {"tcp_keepalives_idle", timeouts, seconds(&Config::tcp_keepalives_idle, 0ms, kLongestKeepalive), kReload,
     "Time without traffic after which a TCP keepalive is sent to a client or a server.",
     "Keep this time below the idle timeout of your firewall or NAT. Rounded up to whole seconds. 0 means the system default."},
    {"tcp_keepalives_interval", timeouts, seconds(&Config::tcp_keepalives_interval, 0ms, kLongestKeepalive), kReload,
     "Time after which an unanswered TCP keepalive is sent again.",
     "Rounded up to whole seconds. 0 means the system default."},
    {"tcp_keepalives_count", timeouts, IntType{&Config::tcp_keepalives_count, 0, 127}, kReload,
     "Number of unanswered TCP keepalives after which an idle connection is closed.",
     "0 means the system default."},
    {"tcp_user_timeout", timeouts, milliseconds(&Config::tcp_user_timeout, 0ms, kLongest), kReload,
     "Closes a client or server connection if sent data remains unacknowledged for this long.",
     "Unlike PostgreSQL, pgbalancer keeps the connection if the receiver is reachable but does not read. 0 means the system default, "
     "about 15 minutes."},

    // --- Authentication ---
    {"enable_pool_hba", authentication, BoolType{&Config::enable_pool_hba}, kGuardedReload,
     "Lets pool_hba_file decide which clients may connect, and how they authenticate."},
    {"pool_hba_file", authentication, TextType{&Config::pool_hba_file, TextKind::path}, kGuardedReload,
     "File with the client authentication rules, in the format of pg_hba.conf."},
    {"pool_ident_file", authentication, TextType{&Config::pool_ident_file, TextKind::path}, kGuardedReload,
     "File with the user name maps for pool_hba_file, in the format of pg_ident.conf.",
     "Empty means pool_ident.conf in the directory of pool_hba_file."},
    {"pool_passwd", authentication, TextType{&Config::pool_passwd, TextKind::path}, kGuardedReload,
     "File with the passwords of users, one 'user:secret' per line.",
     "A secret is a SCRAM-SHA-256 verifier, an md5 hash, or the prefix 'TEXT' followed by the password. User names cannot contain a "
     "colon. See 'Authentication' in SECURITY.md."},
    {"auth_user", authentication, TextType{&Config::auth_user, TextKind::plain}, kGuardedReload,
     "User that runs auth_query to look up passwords that are not in pool_passwd.",
     "Empty disables auth_query. See 'Passwords from the servers' in SECURITY.md."},
    {"auth_password", authentication, TextType{&Config::auth_password, TextKind::secret}, kGuardedReload,
     "Password of auth_user."},
    {"auth_database", authentication, TextType{&Config::auth_database, TextKind::plain}, kGuardedReload,
     "Database in which auth_query runs.",
     "Empty means the client's database."},
    {"auth_query", authentication, TextType{&Config::auth_query, TextKind::plain}, kGuardedReload,
     "Query that looks up the password of the user $1.",
     "The query must return one row: the user name, and the password in the format of pg_authid.rolpassword. If the password is missing "
     "or expired, return NULL instead. An optional third column says whether the user may log in. Schema-qualify all names outside "
     "pg_catalog."},
    {"login_failure_delay", authentication, milliseconds(&Config::login_failure_delay, 0ms, 60s), kReload,
     "Maximum delay before pgbalancer reports a wrong password to a client.",
     "After ten wrong passwords from one address within a minute, the delay grows by 100 ms per failure. Correct passwords are never "
     "delayed. 0 disables the delay."},
    {"client_auth_method", authentication, choice<&Config::client_auth_method>(kClientAuthMethods), kGuardedReload,
     "How clients authenticate when enable_pool_hba is off.",
     "Unless allow_trust_remote is on, 'trust' and 'any' accept only clients on this machine. 'any' ignores the client's user name, and "
     "logs in as database_userN. 'cert' needs ssl_ca_cert, and 'ldap' needs auth_ldap_options. 'pam' uses the PAM service 'pgbouncer'."},
    {"auth_ldap_options", authentication, TextType{&Config::auth_ldap_options, TextKind::secret}, kGuardedReload,
     "Options for client_auth_method = ldap, written as in pool_hba_file."},
    {"pgbouncer_auth", authentication, BoolType{&Config::pgbouncer_auth}, kGuardedReload,
     "Authenticates clients as pgbouncer does.",
     "When on, the method 'trust' admits only users found in pool_passwd or by auth_query. auth_query runs with the search_path of "
     "auth_user. Lines of pool_hba_file and pool_ident_file that pgbouncer does not understand are skipped."},
    {"allow_trust_remote", authentication, BoolType{&Config::allow_trust_remote}, kGuardedReload,
     "Lets clients on other machines log in when client_auth_method is trust or any."},
    {"server_user_map", authentication, ServerUsersType{&Config::server_user_map}, kGuardedReload,
     "Makes pgbalancer log in to the servers under a different user name than the client's.",
     "With 'alice:reports, shop:all:shop_app', alice becomes reports, and other users of database shop become shop_app. The first match "
     "applies. Double-quote a name if it contains a colon or is literally 'all'. The server user's password comes from pool_passwd. A "
     "change affects only new clients. See SECURITY.md."},

    {"password_command", authentication, TextType{&Config::password_command, TextKind::command}, kGuardedReload,
     "Command that prints the password for a server login, such as a cloud access token.",
     "%u, %h, %p and %d are the user, host, port and database; %% is a percent sign. The command must finish within "
     "connect_timeout. See 'Passwords that expire' in SECURITY.md."},
    {"password_command_users", authentication, ListType{&Config::password_command_users, ListKind::names}, kGuardedReload,
     "Server users whose passwords come from password_command.",
     "Empty means all users. For health checks and pgbalancer's other logins, a configured password such as health_check_password "
     "overrides password_command."},
    {"password_command_lifetime", authentication, seconds(&Config::password_command_lifetime, 0ms, kLongest), kReload,
     "How long pgbalancer reuses a password from password_command.",
     "Choose a time shorter than the password's lifetime. 0 runs the command for every login."},

    // --- Behaviour ---
    {"application_name_add_host", behaviour, BoolType{&Config::application_name_add_host}, kReload,
     "Appends the client's address and port to its application_name at login, as in 'psql - 192.0.2.7:50123'.",
     "A later SET application_name removes the address. pgbalancer runs an extra query whenever a server connection passes to another "
     "client. In session mode, each login opens a new server connection, except with pgbouncer_pools. A change affects only new clients."},
    {"ignore_startup_parameters", behaviour, ListType{&Config::ignore_startup_parameters, ListKind::names}, kReload,
     "Settings that pgbalancer ignores if a client sends them at login.",
     "The name options stands for all settings in that startup parameter, except application_name, client_encoding, DateStyle, "
     "standard_conforming_strings, TimeZone and those in track_extra_parameters."},
    {"track_extra_parameters", behaviour, ListType{&Config::track_extra_parameters, ListKind::names}, kReload,
     "Further settings in a client's startup parameter options that apply even if ignore_startup_parameters lists options."},
    {"disable_pqexec", behaviour, BoolType{&Config::disable_pqexec}, kGuardedRestart,
     "Refuses the simple query protocol, in which one message can hold several statements."},
    {"max_packet_size", behaviour, IntType{&Config::max_packet_size, 1, INT32_MAX}, kReload,
     "Maximum size in bytes of one protocol message, such as a query or a result row.",
     "A larger message ends the session. The limit does not apply to logins, the console and replication connections."},
    {"login_notify_message", behaviour, TextType{&Config::login_notify_message, TextKind::plain}, kReload,
     "Text of a NOTICE that each client gets at login."},
    {"lazy_begin", behaviour, BoolType{&Config::lazy_begin}, kReload,
     "Confirms BEGIN to the client at once, but delays the real BEGIN until a statement needs the primary.",
     "now() returns the time when BEGIN reached the primary. With a pgbouncer.ini and no standbys, the default is off."},
    {"share_listeners", behaviour, BoolType{&Config::share_listeners}, kReload,
     "Lets idle sessions that have used LISTEN share one server connection per pool and worker.",
     "When off, each listening session keeps its own server connection. After you turn this off, each listening session gets its own "
     "connection at its next statement."},
    {"listener_buffer_size", behaviour, BytesType{&Config::listener_buffer_size}, kReload,
     "Amount of unread notifications that each client may always have.",
     "If a worker's unread notifications exceed 32 times this size, it disconnects the client that is furthest behind. This applies only "
     "in transaction mode with share_listeners."},
    {"sequence_pin", behaviour, choice<&Config::sequence_pin>(kSequencePins), kReload,
     "When pgbalancer saves a session's values for currval and lastval, before another session gets its server connection.",
     "With on, it always does, which costs the server an extra query. With auto, it does not for frequent statements, until a client "
     "of the same user and database calls one of these functions. off means auto. pgbalancer init writes auto. "
     "See DIFFERENCES.md."},
    {"schema_change_wait", behaviour, milliseconds(&Config::schema_change_wait, 0ms, 60s), kReload,
     "Maximum time that DDL, such as ALTER TABLE, blocks other queries while waiting for its lock.",
     "After this time, pgbalancer rolls the DDL back, and retries later; see MIGRATIONS.md. 0 means no limit. With a pgbouncer.ini, the "
     "default is 0."},
    {"stateless_function_list", behaviour, PatternsType{&Config::stateless_function_list, PatternKind::names}, kReload,
     "Functions that leave no session state, such as settings or temporary tables.",
     "This saves a probe after each call; see SHOW POOL_PROBES. Names can include a schema. If a listed function does leave state, other "
     "sessions can inherit that state. If a listed function calls nextval, do not use currval or lastval for that sequence."},
    {"prepared_statement_cache_size", behaviour, IntType{&Config::prepared_statement_cache_size, 1, 65536}, kReload,
     "Maximum number of prepared statements kept on each server connection.",
     "At the limit, pgbalancer drops the least recently used statement, and prepares it again when needed. A change affects only new "
     "server connections."},
    {"statement_cache_size", behaviour, IntType{&Config::statement_cache_size, 16, 10000000}, kRestart,
     "Number of analyzed statements that each worker caches."},
    {"top_statements", behaviour, IntType{&Config::top_statements, 0, 20000}, kReload,
     "Maximum number of different statements that each worker tracks for bctl top and bctl advise.",
     "Each statement takes 1 to 2 kB of memory. At the limit, the statements with the least total time are merged into one row. 0 "
     "disables tracking."},
    with_default("60s",
    {"relcache_expire", behaviour, seconds(&Config::relcache_expire, 0ms, kLongest), kReload,
     "Longest time between two checks for DDL that was run directly on the server.",
     "A database in use is checked once a second, and less often if it has many thousands of tables. The system catalogs are read "
     "again only if they have changed. 0 sets no limit."}),

    // --- pgbouncer's behaviour; see kIniDefaults ---
    {"pgbouncer_messages", pgbouncer_behaviour, BoolType{&Config::pgbouncer_messages}, kReload,
     "Makes errors, SQLSTATEs and connection log messages the same as pgbouncer's."},
    {"pgbouncer_pools", pgbouncer_behaviour, BoolType{&Config::pgbouncer_pools}, kGuardedRestart,
     "Admits and limits clients as pgbouncer does.",
     "Clients can connect only to the console and the databases in database_nameN. Even in session mode, logging in does not reserve a "
     "server connection. user_pool_mode matches the user name used on the server, which can differ from the client's. A client that "
     "exceeds query_wait_timeout is disconnected. Idle limits spare COPY and "
     "session mode, and query_timeout counts from the client's last message."},
    {"pgbouncer_process", pgbouncer_behaviour, BoolType{&Config::pgbouncer_process}, kGuardedRestart,
     "Makes pgbalancer start and handle signals as pgbouncer does.",
     "When on, SIGUSR1 acts like the console command PAUSE. Socket activation by systemd is supported. Standard error is never "
     "redirected to pgbalancer.log. A low open-file limit causes only a warning. pgbalancer starts if at least one of listen_addresses "
     "is usable."},
    {"pgbouncer_files", pgbouncer_behaviour, BoolType{&Config::pgbouncer_files}, kGuardedReload,
     "Checks pool_passwd, pool_hba_file and TLS files as pgbouncer does.",
     "pool_passwd must have the format of userlist.txt. A missing pool_passwd or pool_hba_file causes only a warning. Permissions of "
     "key files are not checked. If a TLS file is unusable, pgbalancer does not start."},
    {"lend_pinned_connections", pgbouncer_behaviour, BoolType{&Config::lend_pinned_connections}, kReload,
     "Lets a waiting client borrow a server connection that holds another session's locks or temporary tables.",
     "A client borrows a connection only after waiting two seconds. See 'Session state' in PGBOUNCER.md for the risks."},

    // --- TLS ---
    {"ssl", encryption, choice<&Config::ssl>(kClientEncryption), kGuardedReload,
     "Whether clients use TLS.",
     "With 'on', each client chooses. With 'require', clients must use TLS. With 'verify-ca', clients also need a certificate signed by "
     "ssl_ca_cert. Unix-domain sockets and cancel requests never need TLS. See SECURITY.md."},
    {"ssl_cert", encryption, TextType{&Config::ssl_cert, TextKind::path}, kGuardedReload,
     "Certificate that pgbalancer presents to clients, followed by its chain (PEM).",
     "A reload rereads all TLS files. If a file is unusable, pgbalancer keeps using the previous version."},
    {"ssl_key", encryption, TextType{&Config::ssl_key, TextKind::path}, kGuardedReload,
     "Private key for ssl_cert (PEM).",
     "The file needs mode 0600 or stricter. If root owns the file, 0640 is allowed too."},
    {"ssl_passphrase_command", encryption, TextType{&Config::ssl_passphrase_command, TextKind::command}, kGuardedRestart,
     "Command that prints the passphrase of ssl_key.",
     "If the key is encrypted, the command runs once at startup. %p is replaced by a password prompt."},
    {"ssl_ca_cert", encryption, TextType{&Config::ssl_ca_cert, TextKind::path}, kGuardedReload,
     "Certificate authorities that verify client certificates (PEM).",
     "If empty, pgbalancer requests no client certificates. A certificate from any other authority is normally ignored. With ssl = "
     "verify-ca or pgbouncer_auth = on, such a certificate is refused."},
    {"ssl_crl_file", encryption, TextType{&Config::ssl_crl_file, TextKind::path}, kGuardedReload,
     "Revocation lists for client certificates (PEM), one for each authority in ssl_ca_cert."},
    {"ssl_min_protocol_version", encryption, choice<&Config::ssl_min_protocol_version>(kTlsVersions), kGuardedReload,
     "Oldest TLS version that clients may use."},
    {"ssl_max_protocol_version", encryption, optional_choice<&Config::ssl_max_protocol_version>(kOptionalTlsVersions), kGuardedReload,
     "Newest TLS version that clients may use.",
     "Empty means no limit."},
    {"ssl_ciphers", encryption, TextType{&Config::ssl_ciphers, TextKind::plain}, kGuardedReload,
     "Ciphers for TLS 1.2, in OpenSSL's syntax.",
     "Empty means the system default."},
    {"ssl_tls13_ciphers", encryption, TextType{&Config::ssl_tls13_ciphers, TextKind::plain}, kGuardedReload,
     "Cipher suites for TLS 1.3, separated by colons.",
     "Empty means the system default."},
    {"ssl_ecdh_curve", encryption, TextType{&Config::ssl_ecdh_curve, TextKind::plain}, kGuardedReload,
     "Key exchange groups in order of preference, separated by colons.",
     "P-384 makes handshakes much slower. Empty means the system default."},
    {"ssl_dh_params_file", encryption, TextType{&Config::ssl_dh_params_file, TextKind::path}, kGuardedReload,
     "Diffie-Hellman parameters (PEM) for TLS 1.2 clients that do not support elliptic curves.",
     "If empty, such clients are refused."},
    {"ssl_prefer_server_ciphers", encryption, BoolType{&Config::ssl_prefer_server_ciphers}, kGuardedReload,
     "Uses pgbalancer's cipher order instead of the client's."},
    {"ssl_ktls", encryption, BoolType{&Config::ssl_ktls}, kGuardedReload,
     "Lets the kernel encrypt client connections.",
     "This saves memory, and lets pgbalancer move TLS clients between workers. It takes effect only with OpenSSL 3.5.7 or later, the "
     "kernel module tls, and a cipher that the kernel supports."},
    {"backend_sslmode", encryption, choice<&Config::backend_sslmode>(kSslModes), kGuardedReload,
     "Whether connections to the servers use TLS, like sslmode in libpq.",
     "'verify-ca' checks the server's certificate against backend_ssl_ca_cert. 'verify-full' also checks that the certificate names "
     "backend_hostnameN. The mode applies to all TCP connections to the servers, including health checks."},
    {"backend_ssl_ca_cert", encryption, TextType{&Config::backend_ssl_ca_cert, TextKind::authorities}, kGuardedReload,
     "Certificate authorities that verify the servers' certificates (PEM).",
     "If set, certificates are verified even with backend_sslmode = require. 'system' selects the operating system's authorities, and "
     "needs verify-full."},
    {"backend_ssl_crl_file", encryption, TextType{&Config::backend_ssl_crl_file, TextKind::path}, kGuardedReload,
     "Revocation lists for the servers' certificates (PEM)."},
    {"backend_ssl_cert", encryption, TextType{&Config::backend_ssl_cert, TextKind::path}, kGuardedReload,
     "Client certificate that pgbalancer presents to the servers (PEM)."},
    {"backend_ssl_key", encryption, TextType{&Config::backend_ssl_key, TextKind::path}, kGuardedReload,
     "Private key for backend_ssl_cert (PEM).",
     "The file needs the same permissions as ssl_key."},
    {"backend_ssl_min_protocol_version", encryption, optional_choice<&Config::backend_ssl_min_protocol_version>(kOptionalTlsVersions), kGuardedReload,
     "Oldest TLS version for pooled server connections.",
     "Empty means the system default."},
    {"backend_ssl_ciphers", encryption, TextType{&Config::backend_ssl_ciphers, TextKind::plain}, kGuardedReload,
     "Like ssl_ciphers, but for pooled server connections."},
    {"backend_ssl_tls13_ciphers", encryption, TextType{&Config::backend_ssl_tls13_ciphers, TextKind::plain}, kGuardedReload,
     "Like ssl_tls13_ciphers, but for pooled server connections."},
    {"backend_ssl_max_protocol_version", encryption, optional_choice<&Config::backend_ssl_max_protocol_version>(kOptionalTlsVersions), kGuardedReload,
     "Newest TLS version for pooled server connections.",
     "Empty means no limit."},

    // --- Health ---
    {"health_check_period", health, seconds(&Config::health_check_period, 100ms, 1h), kReload,
     "Time between health checks of a node.",
     "Health checks cannot be disabled, because pgbalancer uses them to find the primary."},
    {"health_check_timeout", health, seconds(&Config::health_check_timeout, 100ms, 1h), kReload,
     "Time after which an unanswered health check fails."},
    {"health_check_max_retries", health, IntType{&Config::health_check_max_retries, 0, 1000}, kReload,
     "How many times a failed health check is retried before the node is marked down."},
    {"health_check_retry_delay", health, seconds(&Config::health_check_retry_delay, 0ms, 1h), kReload,
     "Delay before the first retry of a failed health check.",
     "The delay doubles with each retry, up to health_check_period."},
    {"health_check_user", health, TextType{&Config::health_check_user, TextKind::plain}, kGuardedReload,
     "User for health checks.",
     "It only needs permission to connect. Empty means the name of pgbalancer's operating system account."},
    {"health_check_password", health, TextType{&Config::health_check_password, TextKind::secret}, kGuardedReload,
     "Password of health_check_user."},
    {"health_check_database", health, TextType{&Config::health_check_database, TextKind::plain}, kGuardedReload,
     "Database for health checks."},
    {"sr_check_period", health, seconds(&Config::sr_check_period, 0ms, 1h), kReload,
     "Time between replication checks, which read the WAL position of each node.",
     "Values below 10ms are treated as 10ms. 0 disables replication checks, so the lag of the standbys is unknown."},
    {"sr_check_user", health, TextType{&Config::sr_check_user, TextKind::plain}, kGuardedReload,
     "User for replication checks.",
     "To read pg_stat_replication, this user needs the role pg_monitor. Empty means health_check_user with its password. If "
     "health_check_user is empty too, no replication checks run."},
    {"sr_check_password", health, TextType{&Config::sr_check_password, TextKind::secret}, kGuardedReload,
     "Password of sr_check_user."},
    {"sr_check_database", health, TextType{&Config::sr_check_database, TextKind::plain}, kGuardedReload,
     "Database for replication checks."},
    {"auto_failback", health, BoolType{&Config::auto_failback}, kReload,
     "Attaches a failed standby automatically when it passes a health check again.",
     "When off, the standby stays detached until you attach it. Even when off, pgbalancer reattaches a failed primary, unless a standby "
     "has replaced it."},
    {"auto_failback_interval", health, seconds(&Config::auto_failback_interval, 0ms, kLongest), kReload,
     "If a reattached standby fails again within this time, pgbalancer waits before attaching it again.",
     "The wait starts at 1s and doubles with each failure, up to auto_failback_interval."},

    // --- Failover ---
    {"failover_confirm_time", failover, seconds(&Config::failover_confirm_time, 0ms, 1h), kReload,
     "How long the primary must be continuously down before a standby is promoted.",
     "A primary that is starting up is considered down only after startup_grace."},
    {"startup_grace", failover, seconds(&Config::startup_grace, 0ms, 24h), kReload,
     "How long pgbalancer waits for a primary that is starting up.",
     "After this time, the primary is considered down. At its own startup, pgbalancer also waits this long for a primary. Choose a "
     "value longer than crash recovery takes."},
    {"shutdown_grace", failover, seconds(&Config::shutdown_grace, 0ms, 24h), kReload,
     "How long pgbalancer waits for a primary that was shut down cleanly, as by a package update.",
     "Clients wait meanwhile, so keep it below failover_hold_timeout. 0 treats a shutdown like a crash."},
    {"failover_hold_timeout", failover, seconds(&Config::failover_hold_timeout, 0ms, kLongest), kReload,
     "How long a client waits for a primary before it gets an error.",
     "0 means no limit."},
    {"failover_hold_max_clients", failover, IntType{&Config::failover_hold_max_clients, 0, 1000000}, kReload,
     "Maximum number of clients that wait for a primary.",
     "Further clients get an error at once. 0 means no limit."},
    {"failover_hold_max_size", failover, BytesType{&Config::failover_hold_max_size}, kReload,
     "Maximum amount of data from all clients that are waiting for a primary.",
     "If a client's data would exceed the limit, that client gets an error. 0 means no limit."},
    {"failover_require_lag_below", failover, BytesType{&Config::failover_require_lag_below}, kReload,
     "Refuses a failover that would lose more than this amount of WAL.",
     "0 means no limit. A forced promotion ignores the limit, and so does one that synchronous_mode has proven to lose no commit."},
    {"synchronous_mode", failover, choice<&Config::synchronous_mode>(kSynchronousModes), kReload,
     "Lets pgbalancer manage synchronous_standby_names, so that no automatic failover loses an acknowledged commit.",
     "With on, the primary commits alone while it has no standby, and no automatic failover is possible then. With strict, "
     "commits wait for a standby. auto means on wherever pgbalancer may promote a standby, but yields to a list of your own and to "
     "another pgbalancer. With off, a failover can lose commits. See DATA_LOSS.md."},
    {"synchronous_node_count", failover, IntType{&Config::synchronous_node_count, 1, 15}, kReload,
     "Number of standbys that confirm each commit with synchronous_mode.",
     "If fewer standbys are available, commits wait only for those."},
    {"failover_require_stop", failover, BoolType{&Config::failover_require_stop}, kReload,
     "Keeps a failover from replacing a primary that is still running, unless pgbalancer can stop that server.",
     "A primary is considered running if a standby still hears from it. demote_command stops it, or its member with guard_primary. "
     "When off, both servers can take writes. A forced promotion ignores this parameter."},
    {"failover_require_writable", failover, BoolType{&Config::failover_require_writable}, kReload,
     "Keeps a failover from promoting a standby on which clients could not commit.",
     "This concerns two servers with synchronous replication: the promoted standby would have no synchronous standby. "
     "bctl nodes promote ignores this parameter. pgbalancer init turns it on."},
    {"cluster_admin_user", failover, TextType{&Config::cluster_admin_user, TextKind::plain}, kGuardedReload,
     "Superuser with which pgbalancer promotes a standby and reconfigures the other standbys.",
     "Empty means health_check_user with its password."},
    {"cluster_admin_password", failover, TextType{&Config::cluster_admin_password, TextKind::secret}, kGuardedReload,
     "Password of cluster_admin_user."},
    {"cluster_admin_database", failover, TextType{&Config::cluster_admin_database, TextKind::plain}, kGuardedReload,
     "Database that cluster_admin_user connects to."},
    {"replication_user", failover, TextType{&Config::replication_user, TextKind::plain}, kGuardedReload,
     "Replication user for a new standby whose primary_conninfo is not set.",
     "If empty, pgbalancer copies another standby's replication user. If there is none, it uses cluster_admin_user."},
    {"replication_password", failover, TextType{&Config::replication_password, TextKind::secret}, kGuardedReload,
     "Password of replication_user.",
     "pgbalancer writes this password into a new standby's primary_conninfo. Once the role has this password, it also replaces "
     "another password in each primary_conninfo with that user. This needs automatic failover without follow_primary_command, "
     "and a superuser as cluster_admin_user."},
    {"use_slots", failover, BoolType{&Config::use_slots}, kReload,
     "Keeps WAL for each node in a replication slot, which follows promotions.",
     "A server gets slots only if its max_slot_wal_keep_size sets a limit. cluster_admin_user must be a superuser. "
     "The parameter has no effect with backend_discovery."},
    {"server_parameters", failover, TextType{&Config::server_parameters, TextKind::secret}, kGuardedReload,
     "PostgreSQL's parameters that every server gets with ALTER SYSTEM, as a JSON object of strings.",
     "'bctl parameters set' and 'bctl parameters reset' change this parameter. The configuration file cannot set it."},
    {"standby_cluster", failover, TextType{&Config::standby_cluster, TextKind::items}, kGuardedReload,
     "The servers of another site, whose primary this cluster follows as a standby cluster.",
     "Write HOST or HOST:PORT for each server, separated by commas. A standby cluster takes no writes. "
     "'bctl site follow' and 'bctl site take-over' change this parameter."},
    {"standby_cluster_slot", failover, TextType{&Config::standby_cluster_slot, TextKind::plain}, kReload,
     "The replication slot at the other site through which the standby leader streams.",
     "If empty, the name is pgbalancer_site, but no slot is used unless that site sets max_slot_wal_keep_size. pgbalancer creates the "
     "slot if it is missing."},
    {"standby_cluster_max_lag", failover, seconds(&Config::standby_cluster_max_lag, 0ms, kLongest), kReload,
     "A node of a standby cluster serves no reads while it lags behind the other site by more than this time.",
     "0 means no limit."},
    {"failover_command", failover, TextType{&Config::failover_command, TextKind::command}, kGuardedReload,
     "Command that promotes a standby in a failover or a switchover.",
     "If empty, pgbalancer promotes through SQL. %m %H %r %R are the standby's node number, host, port and data directory. %d %h %p %D "
     "are the old primary's node number, host, port and data directory."},
    {"follow_primary_command", failover, TextType{&Config::follow_primary_command, TextKind::command}, kGuardedReload,
     "Command that makes a standby follow a new primary; it runs once per standby.",
     "If empty, pgbalancer changes primary_conninfo through SQL. %d %h %p %D are the standby's node number, host, port and data "
     "directory. %m %H %r %R give these four values for the new primary. %P %N %S are the old primary's number, host and port."},
    {"event_command", failover, TextType{&Config::event_command, TextKind::command}, kGuardedReload,
     "Command that runs after a failover, switchover, takeover or follow, and the loss or return of a node.",
     "It has no placeholders, but gets PGBALANCER_EVENT, PGBALANCER_EVENT_MESSAGE and the nodes in its environment. Nothing waits for "
     "the command. It is ended after failover_command_timeout."},
    {"failover_command_timeout", failover, seconds(&Config::failover_command_timeout, 1000ms, 24h), kReload,
     "Maximum time for a promotion, and for each command that a failover or switchover runs."},
    {"demote_command", failover, TextType{&Config::demote_command, TextKind::command}, kGuardedReload,
     "Command that stops the old primary in a switchover and starts it as a standby.",
     "%a is the action: stop, start (as a standby) or resume (as the primary). %d %h %p %D are the old primary's node number, host, "
     "port and data directory. Example: 'pgbalancer-server %a'."},
    {"switchover_via_sql", failover, BoolType{&Config::switchover_via_sql}, kGuardedReload,
     "Lets a switchover restart the old primary with COPY TO PROGRAM instead of demote_command.",
     "Leave it off if a service manager such as systemd runs the server."},
    {"switchover_drain_timeout", failover, seconds(&Config::switchover_drain_timeout, 0ms, 1h), kReload,
     "How long a switchover or server restart waits for open transactions to end.",
     "If a transaction stays open longer, the switchover or restart is canceled, unless you give --terminate. With --force, a restart is "
     "not canceled."},
    {"recovery_command", failover, TextType{&Config::recovery_command, TextKind::command}, kGuardedReload,
     "Command that turns a server into a standby of the current primary and starts it.",
     "%d %h %p %D are the server's node number, host, port and data directory. %m %H %r %R give these four values for the primary. %A "
     "is the server's backend_application_nameN. Example: 'pgbalancer-server recover'."},
    {"recovery_timeout", failover, seconds(&Config::recovery_timeout, 0ms, kLongest), kReload,
     "Maximum run time of recovery_command.",
     "0 means no limit."},
    {"auto_recovery", failover, BoolType{&Config::auto_recovery}, kGuardedReload,
     "After a failover, runs recovery_command automatically for the old primary and for standbys whose WAL has diverged.",
     "Stopped servers are not recovered. See 'Recovery without a request' in FAILOVER.md."},
    {"auto_recovery_lossless", failover, BoolType{&Config::auto_recovery_lossless}, kGuardedReload,
     "Limits auto_recovery to servers that have no commit that the primary lacks.",
     "When off, auto_recovery also overwrites the commits that the failover has lost. "
     "If synchronous_mode has proven the promoted standby, commits from before the failover do not count: no client was told of them."},
    {"restart_command", failover, TextType{&Config::restart_command, TextKind::command}, kGuardedReload,
     "Command that restarts a server.",
     "The placeholders are those of recovery_command. Example: 'pgbalancer-server restart'."},
    {"backend_discovery", failover, TextType{&Config::backend_discovery, TextKind::plain}, kGuardedReload,
     "Gets the list of nodes from Patroni or from DNS.",
     "Write 'patroni:URL,...' with the URLs of Patroni's REST API, or 'dns:NAME[:PORT],...'. With discovery, pgbalancer never promotes "
     "a standby. To give a server the node number N, set backend_application_nameN to its address or Patroni name."},
    {"backend_discovery_user", failover, TextType{&Config::backend_discovery_user, TextKind::plain}, kGuardedReload,
     "User for Patroni's REST API, if it requires a login."},
    {"backend_discovery_password", failover, TextType{&Config::backend_discovery_password, TextKind::secret}, kGuardedReload,
     "Password of backend_discovery_user."},
    {"backend_discovery_ca_file", failover, TextType{&Config::backend_discovery_ca_file, TextKind::path}, kGuardedReload,
     "Certificate authorities that verify Patroni's HTTPS certificates.",
     "Empty means the operating system's authorities."},
    {"backend_discovery_period", failover, seconds(&Config::backend_discovery_period, 100ms, 1h), kReload,
     "Time between Patroni requests or DNS lookups.",
     "While the cluster is changing, pgbalancer asks more often."},

    // --- Watchdog ---
    {"use_watchdog", watchdog, BoolType{&Config::use_watchdog}, kRestart,
     "Joins several pgbalancers into a cluster that elects a leader and agrees on the state of each node.",
     "See WATCHDOG.md."},
    {"pgbalancer_node_id", watchdog, IntType{&Config::pgbalancer_node_id, -1, kMaxPeers - 1}, kRestart,
     "This pgbalancer's own number: the N in its hostnameN.",
     "With -1, the number is read from the file pgbalancer_node_id beside the configuration file. Without that file, pgbalancer looks "
     "for the hostnameN that matches this machine."},
    {"wd_authkey", watchdog, TextType{&Config::wd_authkey, TextKind::secret}, kGuardedReload,
     "Shared secret with which the pgbalancers authenticate each other.",
     "Use at least 16 bytes."},
    {"wd_former_authkey", watchdog, TextType{&Config::wd_former_authkey, TextKind::secret}, kGuardedReload,
     "Previous wd_authkey, which is still accepted while you change the key.",
     "On each machine in turn, put the new key in wd_authkey and the old key here, then reload. When all machines have the new key, "
     "remove wd_former_authkey."},
    {"wd_ssl", watchdog, BoolType{&Config::wd_ssl}, kGuardedReload,
     "Makes the pgbalancers authenticate each other with certificates.",
     "The certificate of pgbalancer N must contain hostnameN. Until you remove wd_authkey, a pgbalancer can authenticate with that key "
     "instead. Watchdog traffic is encrypted even without wd_ssl."},
    {"wd_ssl_cert", watchdog, TextType{&Config::wd_ssl_cert, TextKind::path}, kGuardedReload,
     "Certificate of this pgbalancer, for wd_ssl."},
    {"wd_ssl_key", watchdog, TextType{&Config::wd_ssl_key, TextKind::path}, kGuardedReload,
     "Private key for wd_ssl_cert."},
    {"wd_ssl_ca_cert", watchdog, TextType{&Config::wd_ssl_ca_cert, TextKind::path}, kGuardedReload,
     "Certificate authorities that verify the other pgbalancers' certificates."},
    {"wd_service_port", watchdog, PortType{&Config::wd_service_port}, kGuardedReload,
     "Port at which each member accepts joining machines, and requests for its own server.",
     "It must be the port of pgbalancer-member.socket on every machine."},
    {"guard_primary", watchdog, BoolType{&Config::guard_primary}, kGuardedReload,
     "Lets this member's own server run as a primary only while the members agree that it is the primary.",
     "The own server is the node whose backend_memberN names this member. See 'Guarding the primary' in FAILOVER.md."},
    {"wd_priority", watchdog, IntType{&Config::wd_priority, 0, 1000}, kReload,
     "Default for wd_priorityN, the priority in leader elections."},
    {"wd_election_timeout", watchdog, milliseconds(&Config::wd_election_timeout, 200ms, 10s), kRestart,
     "How long the leader may be silent before a new leader is elected.",
     "Use the same value on all machines. Raise it if network latency exceeds a few tens of milliseconds."},
    {"failover_when_quorum_exists", watchdog, BoolType{&Config::failover_when_quorum_exists}, kReload,
     "Has no effect; it exists for compatibility with pgpool-II.",
     "A failover always needs a majority of the pgbalancers."},
    {"failover_require_consensus", watchdog, BoolType{&Config::failover_require_consensus}, kReload,
     "Treats the primary as down only if a majority of the pgbalancers cannot reach it.",
     "When off, the leader alone decides."},
    {"no_quorum_reads", watchdog, BoolType{&Config::no_quorum_reads}, kReload,
     "Lets this pgbalancer serve reads from standbys while it cannot reach a majority of the pgbalancers.",
     "Such reads can be stale. With read_your_writes = global, the default is off."},
    {"delegate_ip", watchdog, TextType{&Config::delegate_ip, TextKind::address}, kGuardedRestart,
     "Virtual address: an IP address that moves to the machine of the leader."},
    {"delegate_device", watchdog, TextType{&Config::delegate_device, TextKind::plain}, kGuardedRestart,
     "Network interface for the virtual address.",
     "Empty means the interface whose network contains the address."},
    {"if_up_cmd", watchdog, TextType{&Config::if_up_cmd, TextKind::command}, kGuardedReload,
     "Command that adds the virtual address (delegate_ip) to this machine.",
     "$_IP_$ stands for the address. If empty, pgbalancer adds the address itself, which needs CAP_NET_ADMIN. If pgbalancer hangs, an "
     "address added by if_up_cmd is not removed, so two machines might have it."},
    {"if_down_cmd", watchdog, TextType{&Config::if_down_cmd, TextKind::command}, kGuardedReload,
     "Command that removes the virtual address (delegate_ip).",
     "$_IP_$ stands for the address. Set if_up_cmd too."},
    {"arping_cmd", watchdog, TextType{&Config::arping_cmd, TextKind::command}, kGuardedReload,
     "Command that announces the virtual address to the network.",
     "If empty, pgbalancer announces the address itself, which needs CAP_NET_RAW."},
    {"wd_escalation_command", watchdog, TextType{&Config::wd_escalation_command, TextKind::command}, kGuardedReload,
     "Command that runs when this pgbalancer becomes the leader."},
    {"wd_de_escalation_command", watchdog, TextType{&Config::wd_de_escalation_command, TextKind::command}, kGuardedReload,
     "Command that runs when this pgbalancer stops being the leader."},
    {"trusted_servers", watchdog, ListType{&Config::trusted_servers, ListKind::addresses}, kGuardedReload,
     "Hosts, such as the router, that pgbalancer pings to test its network.",
     "If the leader gets no ping replies, a pgbalancer that gets replies becomes the leader."},

    // --- Peers ---
    {"hostname", peers, TextType{&PeerConfig::hostname, TextKind::machine}, kGuardedReload,
     "Host name or address at which the other pgbalancers reach pgbalancer N.",
     "List all pgbalancers, including this one, with the same numbers on every machine. Changing this pgbalancer's own hostnameN or "
     "wd_portN needs a restart."},
    {"wd_port", peers, PortType{&PeerConfig::wd_port}, kGuardedReload,
     "Watchdog port of pgbalancer N."},
    {"pgbalancer_port", peers, PortType{&PeerConfig::pgbalancer_port}, kRestart,
     "Port on which pgbalancer N serves clients.", "", "port"},
    {"wd_priority", peers, IntType{&PeerConfig::priority, 0, 1000}, kReload,
     "Priority of pgbalancer N in leader elections; a higher value is preferred."},
    {"wd_witness", peers, BoolType{&PeerConfig::witness}, kRestart,
     "Makes pgbalancer N a witness, which votes but serves no clients and never holds the virtual address."},

    // --- REST API ---
    {"enable_rest_api", rest_api, BoolType{&Config::enable_rest_api}, kRestart,
     "Serves the REST API, the Prometheus metrics and the dashboard over HTTP.",
     "When off, bctl works only on this machine, as root or pgbalancer's account. bctl top and bctl advise then fail."},
    {"rest_api_port", rest_api, PortType{&Config::rest_api_port}, kGuardedRestart,
     "Port of the REST API."},
    {"rest_api_hostname", rest_api, TextType{&Config::rest_api_hostname, TextKind::plain}, kGuardedRestart,
     "Host name or address on which the REST API listens.",
     "'0.0.0.0' means all IPv4 addresses, and '*' means all addresses."},
    {"rest_api_helios_port", rest_api, IntType{&Config::rest_api_helios_port, 0, 65535}, kGuardedReload,
     "Port for the HeliosProxy-compatible admin API, usually 9090.",
     "0 disables this API. This API shares the REST API's address, TLS settings, users and limits."},
    {"rest_api_patroni_port", rest_api, IntType{&Config::rest_api_patroni_port, 0, 65535 - (kMaxNodes - 1)}, kGuardedReload,
     "First port of the Patroni-compatible API, usually 8008.",
     "The port for node N is this value plus N. 0 disables this API. This API shares the REST API's settings, but GET requests need no "
     "credentials."},
    {"rest_api_patroni_scope", rest_api, TextType{&Config::rest_api_patroni_scope, TextKind::plain}, kReload,
     "Cluster name that the Patroni-compatible API reports as its scope."},
    {"rest_api_timeout", rest_api, seconds(&Config::rest_api_timeout, 100ms, 1h), kReload,
     "Maximum time for an HTTP client to send a request, read a response, or stay idle."},
    {"rest_api_max_connections", rest_api, IntType{&Config::rest_api_max_connections, 1, 100000}, kReload,
     "Maximum number of connections to the REST API.",
     "At the limit, a new connection replaces one that has sent no complete request. At most half of these connections, and never more "
     "than 100, can be event streams."},
    {"rest_api_max_body_size", rest_api, BytesType{&Config::rest_api_max_body_size}, kReload,
     "Maximum size of a request body.",
     "If a request has no credentials, or rest_api_auth is off, the limit is 16 kB."},
    {"rest_api_rate_limit", rest_api, IntType{&Config::rest_api_rate_limit, 0, 1000000}, kReload,
     "Maximum number of requests per second from one address.",
     "Short bursts of twice this number are allowed. The health endpoints are exempt. 0 means no limit."},
    {"rest_api_auth", rest_api, BoolType{&Config::rest_api_auth}, kGuardedReload,
     "Requires a token or an API key for the REST API.",
     "The health endpoints, the login endpoint and the dashboard's files need no credentials. When off, rest_api_local_changes and "
     "rest_api_allow_unauthenticated_changes decide who can make changes."},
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
     "With 'owner', the dashboard is read-only, and only root and pgbalancer's account may make changes. These accounts must use the "
     "API's Unix-domain socket; see REST_API.md."},
    {"rest_api_allow_unauthenticated_changes", rest_api, BoolType{&Config::rest_api_allow_unauthenticated_changes}, kGuardedReload,
     "Lets callers on other machines make changes when rest_api_auth is off."},
    {"rest_api_allowlist", rest_api, ListType{&Config::rest_api_allowlist, ListKind::networks}, kGuardedReload,
     "Addresses and networks that may use the REST API, such as '127.0.0.1, 10.0.0.0/8'.",
     "Empty allows all."},
    {"rest_api_cors_enabled", rest_api, BoolType{&Config::rest_api_cors_enabled}, kGuardedReload,
     "Lets web pages from rest_api_cors_origins call the REST API."},
    {"rest_api_cors_origins", rest_api, TextType{&Config::rest_api_cors_origins, TextKind::items}, kGuardedReload,
     "Comma-separated origins that may call the REST API, such as 'https://admin.example.com'.",
     "'*' allows all origins, but requests that make changes then need a token or API key."},
    {"metrics_max_pools", rest_api, IntType{&Config::metrics_max_pools, 0, 1000}, kRestart,
     "Maximum number of pools (database and user) with their own metrics.",
     "Metrics of further pools are summed under the name '(other)'."},
    {"rest_api_log_requests", rest_api, BoolType{&Config::rest_api_log_requests}, kReload,
     "Logs requests to the REST API.",
     "Requests that make changes are always logged."},
    {"rest_api_log_level", rest_api, choice<&Config::rest_api_log_level>(kRequestLogLevels), kReload,
     "Which requests rest_api_log_requests logs.",
     "'info' logs all requests, and 'debug' adds the user agent and message sizes. 'warn' logs HTTP status 400 and above; 'error' logs "
     "500 and above."},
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
     "'required' means all requests. 'optional' means only requests that make changes."},
    {"rest_api_sql_user", rest_api, TextType{&Config::rest_api_sql_user, TextKind::plain}, kGuardedReload,
     "Database user for SQL over HTTP (POST /api/sql on rest_api_helios_port).",
     "API callers with the role operator or admin run SQL as this user. Empty disables SQL over HTTP."},
    {"rest_api_sql_password", rest_api, TextType{&Config::rest_api_sql_password, TextKind::secret}, kGuardedReload,
     "Password of rest_api_sql_user."},
    {"rest_api_sql_database", rest_api, TextType{&Config::rest_api_sql_database, TextKind::plain}, kGuardedReload,
     "Database for SQL over HTTP.",
     "Empty means the same name as rest_api_sql_user."},
    {"rest_api_sql_max_connections", rest_api, IntType{&Config::rest_api_sql_max_connections, 1, 1000}, kReload,
     "Maximum number of concurrent statements for SQL over HTTP.",
     "Further requests get status 503. Each running statement counts toward max_client_conn."},
    {"rest_api_sql_max_rows", rest_api, IntType{&Config::rest_api_sql_max_rows, 1, 100000000}, kReload,
     "Cancels a statement sent over HTTP if its result exceeds this many rows."},
    {"rest_api_sql_max_size", rest_api, BytesType{&Config::rest_api_sql_max_size}, kReload,
     "Cancels a statement sent over HTTP if its JSON result exceeds this size.",
     "A statement's memory use can be several times this size."},
    {"rest_api_sql_timeout", rest_api, seconds(&Config::rest_api_sql_timeout, 100ms, 24h), kReload,
     "Cancels a statement sent over HTTP if it runs this long."},

    // --- Files and log ---
    with_default("/var/run/pgbalancer/pgbalancer.pid",
    {"pid_file_name", files_and_log, TextType{&Config::pid_file_name, TextKind::path}, kGuardedRestart,
     "File that holds the process ID of pgbalancer.",
     "Its directory must exist and be writable."}),
    {"reload_changed_secrets", files_and_log, BoolType{&Config::reload_changed_secrets}, kGuardedReload,
     "Applies changed certificates, keys, password files, client rules and files of _FILE variables within 10 seconds.",
     "The configuration file is not read again. A file keeps its old contents while it is malformed or empty, or has a changed "
     "password that the server refuses. Then the health is 'degraded', and the log has the reason."},
    {"pgbalancer_user", files_and_log, TextType{&Config::pgbalancer_user, TextKind::plain}, kGuardedRestart,
     "Account that pgbalancer switches to when root starts it.",
     "Before switching, pgbalancer creates work_dir and the directory of pid_file_name. After switching, pgbalancer can still listen on "
     "any port, and read private keys that root owns. All other files must be accessible to pgbalancer_user."},
    with_default("/var/lib/pgbalancer",
    {"work_dir", files_and_log, TextType{&Config::work_dir, TextKind::path}, kGuardedRestart,
     "Directory for the state that must survive a restart.",
     "Empty means that nothing is stored, which suits a single pgbalancer that never promotes a standby. 'pgbalancer ctl' and "
     "'pgbalancer upgrade' then do not work."}),
    {"log_destination", files_and_log, choice<&Config::log_destination>(kLogDestinations), kGuardedReload,
     "Where log messages go.",
     "When pgbalancer runs in the background, standard error goes to pgbalancer.log in work_dir. With 'pgbalancer -n', messages always "
     "go to standard error."},
    {"log_file", files_and_log, TextType{&Config::log_file, TextKind::path}, kGuardedReload,
     "Log file to use when log_destination is file.",
     "For log rotation, SIGUSR1 reopens the current log file."},
    {"syslog_ident", files_and_log, TextType{&Config::syslog_ident, TextKind::plain}, kGuardedReload,
     "Program name in syslog."},
    {"syslog_facility", files_and_log, TextType{&Config::syslog_facility, TextKind::plain}, kGuardedReload,
     "Facility in syslog: auth, authpriv, daemon, user, or local0 to local7."},
    {"log_format", files_and_log, choice<&Config::log_format>(kLogFormats), kReload,
     "Format of log lines.",
     "With json, each line is one object, with the keys timestamp, pid, backend_type, error_severity and message. If the executable is "
     "named pgbouncer, the default format is 'pgbouncer'."},
    {"log_min_messages", files_and_log, choice<&Config::log_min_messages>(kLogLevels), kReload,
     "Lowest severity that is logged.",
     "Messages from log_connections and similar parameters have the severity 'log'. The values debug1 to debug5 mean debug, and panic "
     "means fatal."},
    {"log_per_node_statement", files_and_log, BoolType{&Config::log_per_node_statement}, kReload,
     "Logs each statement as written, with its node and why that node was chosen.",
     "If a statement mentions a password, a secret or encryption, the logged text stops at the first string constant."},
    {"log_min_duration_statement", files_and_log, milliseconds(&Config::log_min_duration_statement, -1ms, kLongest), kReload,
     "Logs each statement that took at least this long, including its wait for a server connection.",
     "0 logs all statements, and -1 logs none. Each line shows the waiting time, the execution time, the node, and why that node was "
     "chosen."},
    {"log_statement_constants", files_and_log, BoolType{&Config::log_statement_constants}, kGuardedReload,
     "Shows constants in the statements that log_min_duration_statement logs.",
     "Passwords and secrets stay hidden; see log_per_node_statement. When off, each constant becomes '?', and comments are omitted. The "
     "values of bind parameters are never logged."},
    {"notice_per_node_statement", files_and_log, BoolType{&Config::notice_per_node_statement}, kReload,
     "Sends the client a NOTICE for each statement, with its node and why that node was chosen."},
    {"log_connections", files_and_log, BoolType{&Config::log_connections}, kReload,
     "Logs each successful client login."},
    {"log_disconnections", files_and_log, BoolType{&Config::log_disconnections}, kReload,
     "Logs each client disconnection."},
    {"log_pooler_errors", files_and_log, BoolType{&Config::log_pooler_errors}, kReload,
     "Logs the error whenever pgbalancer itself ends a session."},
};
// clang-format on

constexpr std::string_view kSectionTitles[] = {
    "Connections",   "Pooling",        "Backends",  "Databases",      "Users",       "Console",
    "Cancel peers",  "Load balancing", "Time-outs", "Authentication", "Behaviour",   "pgbouncer's behaviour",
    "TLS",           "Health",         "Failover",  "Watchdog",       "Pgbalancers", "REST API",
    "Files and log",
};

} // namespace parameters

std::span<const Parameter> parameter_table() { return parameters::kTable; }

std::string_view section_title(Section section) { return parameters::kSectionTitles[static_cast<size_t>(section)]; }

} // namespace pgbalancer
