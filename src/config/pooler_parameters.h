// pooler_parameters.h: rows of the parameter table about clients, nodes and pooled server connections.
#pragma once

#include "common/cpu_count.h"
#include "config/parameter_row.h"
#include "config/parameter_table.h"

namespace pgbalancer::parameters {

inline constexpr Word kPoolModes[] = {
    {"transaction", value_of(PoolMode::transaction)},
    {"session", value_of(PoolMode::session)},
};

inline constexpr Word kClientAuthMethods[] = {
    {"scram-sha-256", value_of(ClientAuthMethod::scram_sha_256)},
    {"md5", value_of(ClientAuthMethod::md5)},
    {"password", value_of(ClientAuthMethod::password)},
    {"trust", value_of(ClientAuthMethod::trust)},
};

inline constexpr Word kLoadBalancePolicies[] = {
    {"random", value_of(LoadBalancePolicy::random)},
    {"least-connections", value_of(LoadBalancePolicy::least_connections)},
};

inline constexpr Word kUseOfRing[] = {
    {"auto", value_of(UseOfRing::automatic)},
    {"off", value_of(UseOfRing::off)},
};
inline constexpr Word kDisableOnWrite[] = {
    {"off", value_of(DisableOnWrite::off)},
    {"transaction", value_of(DisableOnWrite::transaction)},
    {"trans_transaction", value_of(DisableOnWrite::trans_transaction)},
    {"always", value_of(DisableOnWrite::always)},
};

inline constexpr Word kReadYourWrites[] = {
    {"off", value_of(ReadYourWrites::off)},
    {"session", value_of(ReadYourWrites::session)},
    {"table", value_of(ReadYourWrites::table)},
    {"global", value_of(ReadYourWrites::global)},
};

inline constexpr Word kSslModes[] = {
    {"disable", value_of(SslMode::disable)},     {"allow", value_of(SslMode::allow)},
    {"prefer", value_of(SslMode::prefer)},       {"require", value_of(SslMode::require)},
    {"verify-ca", value_of(SslMode::verify_ca)}, {"verify-full", value_of(SslMode::verify_full)},
};

inline constexpr FlagWord kBackendFlags[] = {
    {"ALLOW_TO_FAILOVER", &BackendConfig::allow_to_failover, true},
    {"DISALLOW_TO_FAILOVER", &BackendConfig::allow_to_failover, false},
    {"ALWAYS_PRIMARY", &BackendConfig::always_primary, true},
};

// clang-format off
inline constexpr Parameter kPooler[] = {
    // --- Connections ---
    {"listen_addresses", connections, ListType{&Config::listen_addresses, ListKind::addresses}, "localhost", kGuardedRestart,
     "Host names or addresses on which pgbalancer accepts TCP connections.",
     "'*' means all IPv4 and IPv6 addresses. An empty list disables TCP."},
    {"port", connections, PortType{&Config::port}, "9999", kGuardedRestart,
     "Port on which pgbalancer accepts clients, for TCP and Unix-domain sockets."},
    {"unix_socket_directories", connections, ListType{&Config::unix_socket_directories, ListKind::directories}, "/tmp", kGuardedRestart,
     "Directories in which pgbalancer creates a Unix-domain socket.",
     "An empty list disables these sockets. A missing directory is skipped if another listed directory exists."},
    {"unix_socket_permissions", connections, PermissionsType{&Config::unix_socket_permissions}, "0777", kGuardedRestart,
     "Access permissions of the Unix-domain sockets.",
     "Connecting needs write permission on the socket."},
    {"unix_socket_group", connections, TextType{&Config::unix_socket_group, TextKind::plain}, "", kGuardedRestart,
     "Group that owns the Unix-domain sockets.",
     "Empty means pgbalancer's own group."},
    {"max_client_conn", connections, IntType{&Config::max_client_conn, 1, 1000000}, "10000", kRestart,
     "Maximum number of client connections, across all workers.",
     "Further clients are refused with SQLSTATE 53300. At startup, pgbalancer raises its open-file limit to allow this many "
     "clients."},
    {"max_user_client_connections", connections, IntType{&Config::max_user_client_connections, 0, 1000000}, "0", kReload,
     "Maximum number of client connections per user.",
     "0 means no separate limit."},
    {"max_db_client_connections", connections, IntType{&Config::max_db_client_connections, 0, 1000000}, "0", kReload,
     "Maximum number of client connections per database.",
     "0 means no separate limit."},
    {"max_login_connections", connections, IntType{&Config::max_login_connections, 0, 1000000}, "0", kReload,
     "Maximum number of clients that are still logging in, across all workers.",
     "At the limit, a new client replaces a client that has been logging in for at least a second. If all logins are younger than a "
     "second, the new client is refused with SQLSTATE 53300. 0 means the value of max_client_conn."},
    {"max_login_connections_per_address", connections, IntType{&Config::max_login_connections_per_address, 0, 1000000}, "0", kReload,
     "Maximum number of clients that are still logging in, per IPv4 address or IPv6 /64 network.",
     "Further clients from that address are refused until a login ends. Clients behind a NAT or proxy share one address, so set the "
     "limit high enough for all of them to reconnect at once. 0 means no separate limit."},
    {"proxy_protocol_networks", connections, ListType{&Config::proxy_protocol_networks, ListKind::networks}, "", kGuardedReload,
     "Addresses and networks of trusted proxies, such as '10.0.0.5, 10.1.0.0/24'.",
     "Connections from these proxies must begin with a PROXY protocol header (version 1 or 2), which gives the client's address. "
     "See 'Behind a proxy' in SECURITY.md."},

    // --- Pooling ---
    {"num_init_children", pooling, IntType{&Config::num_init_children, 1, 1024, available_cpus}, "auto", kRestart,
     "Number of worker processes.",
     "Unlike in pgpool-II, each worker serves many clients. 'auto' starts one worker per available CPU core."},
    {"max_pool", pooling, IntType{&Config::max_pool, 1, 10000}, "32", kRestart,
     "Maximum number of server connections per worker, for all nodes together.",
     "Keep num_init_children x max_pool below the servers' max_connections, and leave room for pgbalancer's health and login checks."},
    {"io_uring", pooling, choice<&Config::io_uring>(kUseOfRing), "auto", kReload,
     "Whether workers use io_uring, which saves CPU time by batching reads and writes.",
     "With auto, workers use io_uring if the kernel allows it; many containers do not. The startup log shows whether io_uring is "
     "used."},
    {"pool_mode", pooling, choice<&Config::pool_mode>(kPoolModes), "transaction", kReload,
     "When a server connection returns to the pool: after each transaction, or at the end of the session.",
     "In transaction mode, a session stays pinned to its connection while it uses LISTEN, temporary tables, advisory locks or "
     "similar state. A change applies only to clients that connect afterwards."},
    {"database_pool_mode", pooling, PoolModesType{&Config::database_pool_mode, kPoolModes}, "", kReload,
     "Pool mode for individual databases, such as 'reports:session, shop:transaction'.",
     "Database names must match exactly."},
    {"user_pool_mode", pooling, PoolModesType{&Config::user_pool_mode, kPoolModes}, "", kReload,
     "Pool mode for individual users, such as 'batch:session'.",
     "This list overrides database_pool_mode."},

    // --- Backends ---
    {kBackendHostname, backends, TextType{&BackendConfig::hostname, TextKind::host}, "", kGuardedReload,
     "Host name or address of the PostgreSQL server that is node N.",
     "Setting this parameter creates the node. A value that starts with '/' is the directory of the server's Unix-domain socket. A "
     "socket uses less CPU time than TCP, and the server applies its local rules from pg_hba.conf. A reload can remove nodes, change "
     "their addresses, and add up to 16 nodes beyond the number at startup."},
    {kBackendPort, backends, PortType{&BackendConfig::port}, "5432", kGuardedReload,
     "Port of node N."},
    {"backend_replication_hostname", backends, TextType{&BackendConfig::replication_hostname, TextKind::host}, "", kGuardedReload,
     "Host name or address at which the other servers reach node N.",
     "Set this parameter if backend_hostnameN works only on this machine. While node N is the primary, follow_primary_command and "
     "recovery_command receive this address as %H. Empty means backend_hostnameN."},
    {"backend_replication_port", backends, IntType{&BackendConfig::replication_port, 0, 65535}, "0", kGuardedReload,
     "Port at which the other servers reach node N.",
     "0 means backend_portN."},
    {"backend_weight", backends, RealType{&BackendConfig::weight, 0, 1000000}, "1", kReload,
     "Share of reads that node N receives, relative to the weights of the other nodes.",
     "With 0, load balancing does not choose the node."},
    {"backend_data_directory", backends, TextType{&BackendConfig::data_directory, TextKind::plain}, "", kGuardedReload,
     "Data directory of node N, on that node's machine.",
     "Only commands that work on the server's files, such as recovery_command, need this path."},
    {"backend_flag", backends, BackendFlagsType{kBackendFlags}, "ALLOW_TO_FAILOVER", kReload,
     "Failover flags of node N, joined by '|'.",
     "A node with DISALLOW_TO_FAILOVER is promoted only on request, and is not replaced automatically when it is the primary. "
     "ALWAYS_PRIMARY treats the node as the primary, whatever the server reports. Only one node can be ALWAYS_PRIMARY."},
    {"backend_application_name", backends, TextType{&BackendConfig::application_name, TextKind::plain}, "", kGuardedReload,
     "The application_name in the primary_conninfo of node N.",
     "Empty means 'serverN'."},
    {"backend_tags", backends, TagsType{&BackendConfig::tags}, "", kReload,
     "Tags of node N, such as 'nofailover, region=eu'.",
     "A tag written without a value has the value true. A node with nofailover is promoted only with --force. The tag noloadbalance "
     "acts like a weight of 0. The tag nosync marks a node that should not be a synchronous standby; also leave that node out of "
     "synchronous_standby_names. The tags nofailover, noloadbalance, nosync and clonefrom must be true or false. clonefrom and all "
     "other tags are only displayed."},
    {"backend_sslmode", backends, choice<&BackendConfig::sslmode>(kSslModes), "allow", kGuardedReload,
     "Overrides backend_sslmode for node N."},
    {"backend_ssl_ca_cert", backends, TextType{&BackendConfig::ssl_ca_cert, TextKind::authorities}, "", kGuardedReload,
     "Overrides backend_ssl_ca_cert for node N."},
    {"backend_ssl_crl_file", backends, TextType{&BackendConfig::ssl_crl_file, TextKind::path}, "", kGuardedReload,
     "Overrides backend_ssl_crl_file for node N."},
    {"backend_ssl_cert", backends, TextType{&BackendConfig::ssl_cert, TextKind::path}, "", kGuardedReload,
     "Overrides backend_ssl_cert for node N."},
    {"backend_ssl_key", backends, TextType{&BackendConfig::ssl_key, TextKind::path}, "", kGuardedReload,
     "Overrides backend_ssl_key for node N."},
    {"health_check_period", backends, seconds(&BackendConfig::health_check_period, 100ms, 1h), "2s", kReload,
     "Overrides health_check_period for node N."},
    {"health_check_timeout", backends, seconds(&BackendConfig::health_check_timeout, 100ms, 1h), "5s", kReload,
     "Overrides health_check_timeout for node N."},
    {"health_check_max_retries", backends, IntType{&BackendConfig::health_check_max_retries, 0, 1000}, "0", kReload,
     "Overrides health_check_max_retries for node N."},
    {"health_check_retry_delay", backends, seconds(&BackendConfig::health_check_retry_delay, 0ms, 1h), "1s", kReload,
     "Overrides health_check_retry_delay for node N."},
    {"health_check_user", backends, TextType{&BackendConfig::health_check_user, TextKind::plain}, "", kGuardedReload,
     "Overrides health_check_user for node N."},
    {"health_check_password", backends, TextType{&BackendConfig::health_check_password, TextKind::secret}, "", kGuardedReload,
     "Overrides health_check_password for node N."},
    {"health_check_database", backends, TextType{&BackendConfig::health_check_database, TextKind::plain}, "postgres", kGuardedReload,
     "Overrides health_check_database for node N."},

    // --- Load balancing ---
    {"load_balance_mode", load_balancing, BoolType{&Config::load_balance_mode}, "on", kReload,
     "Sends reads to the standbys as well as to the primary.",
     "When off, all statements without a routing hint go to the primary. Clients in session mode are not load balanced. See "
     "ROUTING.md."},
    {"load_balance_policy", load_balancing, choice<&Config::load_balance_policy>(kLoadBalancePolicies), "random", kReload,
     "How pgbalancer chooses the node for a read: at random, or by the fewest connections in use.",
     "Both policies respect backend_weightN. With least-connections, each worker counts only its own server connections."},
    {"statement_level_load_balance", load_balancing, BoolType{&Config::statement_level_load_balance}, "off", kReload,
     "Balances each read separately, instead of choosing one node per session.",
     "The reads of one transaction share a node, unless that standby is too far behind."},
    {"disable_load_balance_on_write", load_balancing, choice<&Config::disable_load_balance_on_write>(kDisableOnWrite), "transaction", kReload,
     "Which reads go to the primary after a session has written.",
     "With transaction or off, the remaining reads of the writing transaction go to the primary. With trans_transaction, reads in "
     "later explicit transactions also go to the primary. With always, all later reads of the session go to the primary."},
    {"read_your_writes", load_balancing, choice<&Config::read_your_writes>(kReadYourWrites), "table", kReload,
     "Which commits a standby must have replayed before it serves a read.",
     "With table, the standby needs all commits that changed the tables being read. With session, the standby needs the commits of "
     "the reading session. With global, the standby needs the commits of all sessions. With off, reads can be stale. If no standby "
     "qualifies, the read goes to the primary. Writes that bypass pgbalancer are not tracked. Only global tracks writes through "
     "other pgbalancers. If replication checks are disabled, a session that has written reads only from the primary."},
    {"read_only_function_list", load_balancing, PatternsType{&Config::read_only_function_list, PatternKind::names}, "", kReload,
     "Functions that pgbalancer treats as read-only, whatever the catalog says.",
     "Write each name as it appears in your statements, with or without a schema. If this list is set, calls of other user-defined "
     "functions go to the primary."},
    {"write_function_list", load_balancing, PatternsType{&Config::write_function_list, PatternKind::names}, "", kReload,
     "Functions whose calls always go to the primary.",
     "Calls of volatile functions go to the primary without being listed. This list overrides read_only_function_list."},
    {"primary_routing_query_pattern_list", load_balancing, PatternsType{&Config::primary_routing_query_pattern_list, PatternKind::queries}, "", kReload,
     "Queries that always go to the primary.",
     "Matching ignores case and a final semicolon. Write a semicolon inside a pattern as '\\;'. Matching costs CPU time for every "
     "read."},
    {"user_redirect_preference_list", load_balancing, RedirectsType{&Config::user_redirect_preference_list}, "", kReload,
     "Preferred nodes for the reads of certain users, such as 'report.*:standby, batch:1(0.5)'.",
     "The first matching entry applies. A ratio such as 0.5 is the share of reads for the preferred node; the other nodes get the "
     "rest. A change applies only to clients that connect afterwards."},
    {"database_redirect_preference_list", load_balancing, RedirectsType{&Config::database_redirect_preference_list}, "", kReload,
     "Preferred nodes for the reads in certain databases.",
     "This list overrides user_redirect_preference_list. A change applies only to clients that connect afterwards."},
    {"app_name_redirect_preference_list", load_balancing, RedirectsType{&Config::app_name_redirect_preference_list}, "", kReload,
     "Preferred nodes for reads, by the application_name that the client sends at login.",
     "This list overrides database_redirect_preference_list. A change applies only to clients that connect afterwards."},
    {"delay_threshold", load_balancing, BytesType{&Config::delay_threshold}, "0", kReload,
     "Maximum replication lag, in bytes of WAL, at which a standby still receives reads.",
     "0 means no limit."},
    {"delay_threshold_by_time", load_balancing, milliseconds(&Config::delay_threshold_by_time, 0ms, kLongest), "0", kReload,
     "Maximum replication lag, as a time, at which a standby still receives reads.",
     "0 means no limit."},
    {"prefer_lower_delay_standby", load_balancing, BoolType{&Config::prefer_lower_delay_standby}, "off", kReload,
     "Prefers the standby with the least lag when the chosen standby lags too much.",
     "The lag limits are delay_threshold and delay_threshold_by_time. When off, the reads for a lagging standby go to the primary."},

    // --- Time-outs ---
    {"connect_timeout", timeouts, milliseconds(&Config::connect_timeout, 0ms, kLongest), "10s", kReload,
     "Maximum time to connect and log in to a server.",
     "0 means no limit."},
    {"child_response_timeout", timeouts, seconds(&Config::child_response_timeout, 0ms, 24h), "10s", kReload,
     "Maximum time that a pgbalancer process may be unresponsive before it is killed and replaced.",
     "The clients of a killed worker lose their connections. Values below 3s count as 3s. With 0, an unresponsive process is "
     "reported but not killed, which helps debugging."},
    {"authentication_timeout", timeouts, seconds(&Config::authentication_timeout, 0ms, kLongest), "1min", kReload,
     "Maximum time for a client to log in.",
     "0 means no limit."},
    {"query_wait_timeout", timeouts, seconds(&Config::query_wait_timeout, 0ms, kLongest), "2min", kReload,
     "Maximum time that a client waits for a free server connection before it gets an error.",
     "0 means no limit."},
    {"client_idle_limit", timeouts, seconds(&Config::client_idle_limit, 0ms, kLongest), "0", kReload,
     "Disconnects a client that is idle outside a transaction for longer than this time.",
     "0 means no limit."},
    {"idle_transaction_timeout", timeouts, seconds(&Config::idle_transaction_timeout, 0ms, kLongest), "0", kReload,
     "Disconnects a client that is idle inside a transaction for longer than this time.",
     "The transaction is rolled back. The limit applies even if the transaction has no server connection yet. A client that pauses "
     "during a COPY, batch or protocol message also counts as idle. 0 means no limit."},
    {"connection_life_time", timeouts, seconds(&Config::connection_life_time, 0ms, kLongest), "0", kReload,
     "Closes a server connection that has been unused for longer than this time.",
     "0 means no limit."},
    {"connection_max_age", timeouts, seconds(&Config::connection_max_age, 0ms, kLongest), "0", kReload,
     "Closes a server connection that is older than this time, once no client uses it.",
     "Connections expire at 75% to 100% of connection_max_age, so they do not all close together. If the primary refuses new logins "
     "for a role, that role's open sessions keep their server connections. 0 means no limit."},

    // --- Authentication ---
    {"enable_pool_hba", authentication, BoolType{&Config::enable_pool_hba}, "off", kGuardedReload,
     "Uses the rules in pool_hba_file to decide which clients may connect and how they authenticate."},
    {"pool_hba_file", authentication, TextType{&Config::pool_hba_file, TextKind::path}, "", kGuardedReload,
     "File with the client rules, in the format of pg_hba.conf.",
     "enable_pool_hba requires this file."},
    {"pool_ident_file", authentication, TextType{&Config::pool_ident_file, TextKind::path}, "", kGuardedReload,
     "File with the user name maps for client rules, in the format of pg_ident.conf.",
     "Empty means pool_ident.conf in the directory of pool_hba_file."},
    {"pool_passwd", authentication, TextType{&Config::pool_passwd, TextKind::path}, "", kGuardedReload,
     "File with the passwords of users, one 'user:secret' per line.",
     "A secret is a SCRAM-SHA-256 verifier, an md5 hash, or TEXT followed by the password. The user name ends at the first colon. "
     "See 'Authentication' in SECURITY.md."},
    {"auth_user", authentication, TextType{&Config::auth_user, TextKind::plain}, "", kGuardedReload,
     "User that runs auth_query to look up passwords that are not in pool_passwd.",
     "If empty, pgbalancer does not run auth_query. See 'Passwords from the servers' in SECURITY.md."},
    {"auth_password", authentication, TextType{&Config::auth_password, TextKind::secret}, "", kGuardedReload,
     "Password of auth_user."},
    {"auth_database", authentication, TextType{&Config::auth_database, TextKind::plain}, "postgres", kGuardedReload,
     "Database in which auth_query runs.",
     "Empty means the database that the client requests."},
    {"auth_query", authentication, TextType{&Config::auth_query, TextKind::plain},
     "SELECT rolname, CASE WHEN rolvaliduntil < pg_catalog.now() THEN NULL ELSE rolpassword END, rolcanlogin "
     "FROM pg_catalog.pg_authid WHERE rolname = $1", kGuardedReload,
     "Query that looks up the password of the user $1.",
     "The query returns one row with the user name and the password as stored in pg_authid. A null password means that the user has "
     "no password or that it has expired. An optional third column says whether the user may log in. In the query, tables and "
     "functions outside pg_catalog must be written with their schema."},
    {"login_failure_delay", authentication, milliseconds(&Config::login_failure_delay, 0ms, 60s), "2s", kReload,
     "Maximum delay before pgbalancer reports a wrong password to a client.",
     "The first ten failed logins per minute from an address are reported at once. Each further failure adds 100 ms to the delay. "
     "Correct passwords are never delayed. 0 disables the delay."},
    {"client_auth_method", authentication, choice<&Config::client_auth_method>(kClientAuthMethods), "scram-sha-256", kGuardedReload,
     "How clients authenticate when enable_pool_hba is off.",
     "The method trust accepts only clients on this machine, unless allow_trust_remote is on."},
    {"allow_trust_remote", authentication, BoolType{&Config::allow_trust_remote}, "off", kGuardedReload,
     "Lets clients on other machines log in when client_auth_method is trust."},
    {"server_user_map", authentication, ServerUsersType{&Config::server_user_map}, "", kGuardedReload,
     "Maps the user of a client to a different user on the servers.",
     "With 'alice:reports, shop:all:shop_app', alice becomes reports, and all other users of database shop become shop_app. The "
     "first matching entry applies. Double-quote a name that contains a colon or is 'all'. The server user's password comes from "
     "pool_passwd. A change applies only to clients that connect afterwards. See 'Another user at the servers' in SECURITY.md."},

    {"password_command", authentication, TextType{&Config::password_command, TextKind::command}, "", kGuardedReload,
     "Command that prints the password for a server login, such as a cloud access token.",
     "%u, %h, %p and %d are the user, host, port and database; %% is a percent sign. The command must finish within "
     "connect_timeout. See 'Passwords that expire' in SECURITY.md."},
    {"password_command_users", authentication, ListType{&Config::password_command_users, ListKind::names}, "", kGuardedReload,
     "Server users whose passwords come from password_command.",
     "Empty means all users. pgbalancer's own logins use a configured password, such as health_check_password, if one is set."},
    {"password_command_lifetime", authentication, seconds(&Config::password_command_lifetime, 0ms, kLongest), "10min", kReload,
     "How long pgbalancer reuses a password from password_command.",
     "Choose a time shorter than the password's validity. 0 runs the command for every login."},

    // --- Behaviour ---
    {"application_name_add_host", behaviour, BoolType{&Config::application_name_add_host}, "off", kReload,
     "Appends the client's address and port to its application_name at login, as in 'psql - 192.0.2.7:50123'.",
     "The address appears in pg_stat_activity. A name that the client sets later with SET gets no address. When on, pgbalancer runs "
     "an extra query whenever a server connection passes to another client. In session mode, turning this parameter on makes each "
     "login open a new server connection. A change applies only to clients that connect afterwards."},
    {"lazy_begin", behaviour, BoolType{&Config::lazy_begin}, "on", kReload,
     "Answers BEGIN at once, and sends it only when the transaction first needs the primary.",
     "When on, a client that pauses after BEGIN holds no server connection. With lazy_begin, now() returns the time when the "
     "transaction reached the server, which is later than BEGIN."},
    {"sequence_pin", behaviour, BoolType{&Config::sequence_pin}, "on", kReload,
     "Pins a session that has advanced a sequence, if its application uses currval or lastval.",
     "Applications are recognized by their startup settings, such as application_name. If other clients wait for a server "
     "connection, pgbalancer normally saves the session's sequence values and unpins the session. Turn this parameter off if clients "
     "call currval and lastval only in the transaction that advanced the sequence."},
    {"stateless_function_list", behaviour, PatternsType{&Config::stateless_function_list, PatternKind::names}, "", kReload,
     "Functions that leave no session state, and therefore need no probe.",
     "A probe is an extra query that checks for session state. SHOW POOL_PROBES lists the functions that cause probes, such as "
     "functions with dynamic SQL. Names can include a schema. If a listed function does leave a setting, lock or temporary table, "
     "that state leaks to other sessions. Do not use currval or lastval for sequences that a listed function advances."},
    {"prepared_statement_cache_size", behaviour, IntType{&Config::prepared_statement_cache_size, 1, 65536}, "256", kReload,
     "Maximum number of prepared statements kept on each server connection.",
     "The least recently used statement is dropped first, and is prepared again when needed. A change applies only to new server "
     "connections."},
    {"statement_cache_size", behaviour, IntType{&Config::statement_cache_size, 16, 10000000}, "10000", kRestart,
     "Number of analyzed statements that each worker caches."},
    {"relcache_expire", behaviour, seconds(&Config::relcache_expire, 0ms, kLongest), "60s", kReload,
     "How long pgbalancer caches system catalog information.",
     "DDL sent through pgbalancer refreshes the cache. DDL that bypasses pgbalancer or runs inside a function may go unnoticed until "
     "the cache expires. Changed functions, triggers, views and policies are always noticed within ten seconds. 0 disables the "
     "expiry."},
};
// clang-format on

} // namespace pgbalancer::parameters
