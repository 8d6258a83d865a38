// pooler_parameters.h: rows of the parameter table about clients and the connections that are lent to them.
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
     "Host names or addresses to accept TCP connections on.",
     "'*' stands for every IPv4 and IPv6 address, an empty list for no TCP at all."},
    {"port", connections, PortType{&Config::port}, "9999", kGuardedRestart,
     "Port to accept connections on; also part of the Unix-domain socket's name."},
    {"unix_socket_directories", connections, ListType{&Config::unix_socket_directories, ListKind::directories}, "/tmp", kGuardedRestart,
     "Directories to make a Unix-domain socket in.",
     "An empty list means no Unix-domain sockets. A directory that is missing is done without if there is another."},
    {"unix_socket_permissions", connections, PermissionsType{&Config::unix_socket_permissions}, "0777", kGuardedRestart,
     "Access permissions of the Unix-domain sockets.",
     "Always read as an octal number. Connecting takes write permission."},
    {"unix_socket_group", connections, TextType{&Config::unix_socket_group, TextKind::plain}, "", kGuardedRestart,
     "Group that owns the Unix-domain sockets.",
     "Empty leaves them with the group pgbalancer runs as."},
    {"max_client_conn", connections, IntType{&Config::max_client_conn, 1, 1000000}, "10000", kRestart,
     "Clients that may be connected at a time, over all workers.",
     "Further ones are refused with SQLSTATE 53300. The limit on open files is raised to fit and checked at start."},
    {"max_user_client_connections", connections, IntType{&Config::max_user_client_connections, 0, 1000000}, "0", kReload,
     "Clients that may be connected at a time as the same user.",
     "0 means no limit but max_client_conn."},
    {"max_db_client_connections", connections, IntType{&Config::max_db_client_connections, 0, 1000000}, "0", kReload,
     "Clients that may be connected at a time to the same database.",
     "0 means no limit but max_client_conn."},
    {"max_login_connections", connections, IntType{&Config::max_login_connections, 0, 1000000}, "0", kReload,
     "Clients that may be connected at a time without having logged in, over all workers.",
     "One more takes the place of one that has been there for a second; if there is none, it is refused with SQLSTATE 53300. 0 "
     "means as many as max_client_conn."},
    {"max_login_connections_per_address", connections, IntType{&Config::max_login_connections_per_address, 0, 1000000}, "0", kReload,
     "Those of them that may come from the same address, or the same /64 network of IPv6.",
     "0 means no limit of its own. To others, all who are behind a proxy or a NAT have one address: it has to do for all of them when "
     "they come back at once. Nobody gives way to another here: a place is free when its client has logged in or gone, or after "
     "authentication_timeout."},
    {"proxy_protocol_networks", connections, ListType{&Config::proxy_protocol_networks, ListKind::networks}, "", kGuardedReload,
     "Addresses and networks of the proxies that say whose connection they pass on, such as '10.0.0.5, 10.1.0.0/24'.",
     "Whoever connects from there has to begin with a PROXY protocol header, version 1 or 2, and is then a client from the address in it. "
     "See 'Behind a proxy' in CLIENT_RULES.md."},

    // --- Pooling ---
    {"num_init_children", pooling, IntType{&Config::num_init_children, 1, 1024, available_cpus}, "auto", kRestart,
     "Worker processes.",
     "A worker serves any number of clients, unlike one of pgpool-II's, so this is about processor cores: 'auto' is one per "
     "core pgbalancer may use. "
     "All workers together hold at most num_init_children x max_pool server connections."},
    {"max_pool", pooling, IntType{&Config::max_pool, 1, 10000}, "32", kRestart,
     "Server connections one worker may hold, over all nodes together.",
     "Keep num_init_children x max_pool below the servers' max_connections."},
    {"io_uring", pooling, choice<&Config::io_uring>(kUseOfRing), "auto", kReload,
     "Whether a worker reads from many clients and servers in one system call, and sends to them in one.",
     "With auto it does where the kernel allows that, which many containers forbid; the log says at the start which it is. It saves "
     "processor time and changes nothing else."},
    {"pool_mode", pooling, choice<&Config::pool_mode>(kPoolModes), "transaction", kReload,
     "When a client's server connection goes back to the pool: after each transaction, or when the client leaves.",
     "In transaction mode, what would tie a client to its server connection (LISTEN, temporary tables, advisory locks...) is "
     "noticed and keeps the connection with that client for as long as needed. A change applies to new clients."},
    {"database_pool_mode", pooling, PoolModesType{&Config::database_pool_mode, kPoolModes}, "", kReload,
     "Pool mode of single databases, such as 'reports:session, shop:transaction'.",
     "Names are compared exactly. One that holds a comma or a double quote is written in double quotes."},
    {"user_pool_mode", pooling, PoolModesType{&Config::user_pool_mode, kPoolModes}, "", kReload,
     "Pool mode of single users, such as 'batch:session'.",
     "Takes precedence over database_pool_mode."},

    // --- Backends ---
    {kBackendHostname, backends, TextType{&BackendConfig::hostname, TextKind::host}, "", kGuardedReload,
     "Host name or address of PostgreSQL server N.",
     "A value that starts with '/' is the directory of the server's Unix-domain socket, the cheapest way to a server on this "
     "machine: it saves a tenth of pgbalancer's processor time. The rules for \"local\" in pg_hba.conf apply there. A node exists when this is set. A reload can add, remove and move nodes: 16 more than at the start."},
    {kBackendPort, backends, PortType{&BackendConfig::port}, "5432", kGuardedReload,
     "Port of server N."},
    {"backend_replication_hostname", backends, TextType{&BackendConfig::replication_hostname, TextKind::host}, "", kGuardedReload,
     "Host name or address of server N for the other servers, where backend_hostnameN leads there from this machine only.",
     "Standbys receive from it, and follow_primary_command and recovery_command get it as %H. Empty: backend_hostnameN."},
    {"backend_replication_port", backends, IntType{&BackendConfig::replication_port, 0, 65535}, "0", kGuardedReload,
     "Port of server N for the other servers.",
     "0 means backend_portN."},
    {"backend_weight", backends, RealType{&BackendConfig::weight, 0, 1000000}, "1", kReload,
     "Share of the reads that server N gets, relative to the other servers' weights.",
     "0 means none."},
    {"backend_data_directory", backends, TextType{&BackendConfig::data_directory, TextKind::plain}, "", kGuardedReload,
     "Data directory of server N, on that server's machine.",
     "Only needed by what works on the server's files."},
    {"backend_flag", backends, BackendFlagsType{kBackendFlags}, "ALLOW_TO_FAILOVER", kReload,
     "What may be done with server N: ALLOW_TO_FAILOVER or DISALLOW_TO_FAILOVER, and ALWAYS_PRIMARY, joined by '|'.",
     "ALWAYS_PRIMARY names the primary whatever the server says about itself; only one node may have it."},
    {"backend_application_name", backends, TextType{&BackendConfig::application_name, TextKind::plain}, "", kGuardedReload,
     "Name server N uses in its primary_conninfo when it is a standby.",
     "Empty means 'serverN'."},
    {"backend_tags", backends, TagsType{&BackendConfig::tags}, "", kReload,
     "Notes on server N, as in 'nofailover, region=eu': a name alone means true.",
     "nofailover: it is not promoted, unless by name and force. noloadbalance: reads go to others, as with a weight of 0. "
     "nosync: it is not to be a synchronous standby; while commits wait for it all the same, none of them is given up for this. "
     "These and clonefrom are true or false; they and all others are shown to who asks."},
    {"backend_sslmode", backends, choice<&BackendConfig::sslmode>(kSslModes), "allow", kGuardedReload,
     "How connections to server N are encrypted.",
     "This and the next four are as the parameters without a number say, unless set."},
    {"backend_ssl_ca_cert", backends, TextType{&BackendConfig::ssl_ca_cert, TextKind::authorities}, "", kGuardedReload,
     "File with the certificates that vouch for server N's."},
    {"backend_ssl_crl_file", backends, TextType{&BackendConfig::ssl_crl_file, TextKind::path}, "", kGuardedReload,
     "File with certificates that are revoked, one of which server N may have."},
    {"backend_ssl_cert", backends, TextType{&BackendConfig::ssl_cert, TextKind::path}, "", kGuardedReload,
     "File with the certificate that is shown to server N."},
    {"backend_ssl_key", backends, TextType{&BackendConfig::ssl_key, TextKind::path}, "", kGuardedReload,
     "File with the key of backend_ssl_certN."},
    {"health_check_period", backends, seconds(&BackendConfig::health_check_period, 100ms, 1h), "2s", kReload,
     "Pause between two checks of server N.",
     "This and the next six are as the parameters without a number say, unless set."},
    {"health_check_timeout", backends, seconds(&BackendConfig::health_check_timeout, 100ms, 1h), "5s", kReload,
     "A check of server N that takes longer has failed."},
    {"health_check_max_retries", backends, IntType{&BackendConfig::health_check_max_retries, 0, 1000}, "0", kReload,
     "Failed checks that are repeated before server N is considered down."},
    {"health_check_retry_delay", backends, seconds(&BackendConfig::health_check_retry_delay, 0ms, 1h), "1s", kReload,
     "Pause before a failed check of server N is repeated for the first time."},
    {"health_check_user", backends, TextType{&BackendConfig::health_check_user, TextKind::plain}, "", kGuardedReload,
     "User the checks of server N log in as."},
    {"health_check_password", backends, TextType{&BackendConfig::health_check_password, TextKind::secret}, "", kGuardedReload,
     "Password of health_check_userN."},
    {"health_check_database", backends, TextType{&BackendConfig::health_check_database, TextKind::plain}, "postgres", kGuardedReload,
     "Database the checks of server N connect to."},

    // --- Load balancing ---
    {"load_balance_mode", load_balancing, BoolType{&Config::load_balance_mode}, "on", kReload,
     "Send reads to standbys too.",
     "A read is a statement that is proven to change nothing and to be answered alike by every node. Off sends everything to "
     "the primary, hints in statements aside. Clients in session mode are not balanced."},
    {"load_balance_policy", load_balancing, choice<&Config::load_balance_policy>(kLoadBalancePolicies), "random", kReload,
     "How a node is chosen among those that may serve a read: by chance, or the one with the fewest connections in use.",
     "Both go by backend_weightN. Connections in use are counted per worker."},
    {"statement_level_load_balance", load_balancing, BoolType{&Config::statement_level_load_balance}, "off", kReload,
     "Choose a node for every statement instead of once per session.",
     "A transaction's reads stay on one node either way."},
    {"disable_load_balance_on_write", load_balancing, choice<&Config::disable_load_balance_on_write>(kDisableOnWrite), "transaction", kReload,
     "Which reads of a session that has written go to the primary: those in the same transaction, those in all further "
     "transactions it begins (trans_transaction), or all (always).",
     "off is the same as transaction: what is not committed yet is on no standby."},
    {"read_your_writes", load_balancing, choice<&Config::read_your_writes>(kReadYourWrites), "table", kReload,
     "What a standby must show before it serves a read: the last commit of each table that the read uses, by any session of this "
     "pgbalancer (table); every commit of this session (session); every commit of any session (global); or nothing (off).",
     "A standby is used when it is known to have replayed that much, else the primary is. That takes sr_check_period and "
     "sr_check_user; without them a session that has written reads from the primary. Writes that bypass pgbalancer are not seen."},
    {"read_only_function_list", load_balancing, PatternsType{&Config::read_only_function_list, PatternKind::names}, "", kReload,
     "Functions that write nothing, whatever the catalog says: a statement that calls no others of the users' own may go to a standby.",
     "Names as statements write them, with or without schema. Once it is set, statements that call other users' functions go "
     "to the primary. Of PostgreSQL's own functions it is known what they do."},
    {"write_function_list", load_balancing, PatternsType{&Config::write_function_list, PatternKind::names}, "", kReload,
     "Functions that write: what calls them goes to the primary.",
     "Volatile functions need not be listed; the catalog tells. This list is stronger than read_only_function_list."},
    {"primary_routing_query_pattern_list", load_balancing, PatternsType{&Config::primary_routing_query_pattern_list, PatternKind::queries}, "", kReload,
     "Queries that go to the primary.",
     "Without regard to case. A semicolon inside a pattern is written '\\;'; whether a query ends in one does not matter. Costs "
     "time for every read."},
    {"user_redirect_preference_list", load_balancing, RedirectsType{&Config::user_redirect_preference_list}, "", kReload,
     "Where the reads of some users go, such as 'postgres:primary, report.*:standby, batch:1(0.5)'.",
     "The ratio says how many of the choices are made so, the rest falls to the other nodes. The first that matches counts. "
     "A change applies to new clients."},
    {"database_redirect_preference_list", load_balancing, RedirectsType{&Config::database_redirect_preference_list}, "", kReload,
     "Where reads in some databases go.",
     "Takes precedence over user_redirect_preference_list. A change applies to new clients."},
    {"app_name_redirect_preference_list", load_balancing, RedirectsType{&Config::app_name_redirect_preference_list}, "", kReload,
     "Where the reads of some applications go, by the application_name they connect with.",
     "Takes precedence over database_redirect_preference_list. A name that is set later does not count. A change applies to new "
     "clients."},
    {"delay_threshold", load_balancing, BytesType{&Config::delay_threshold}, "0", kReload,
     "A standby that is further behind the primary gets no reads.",
     "In bytes of write-ahead log, or with a unit of kB, MB, GB or TB. 0 means any distance will do."},
    {"delay_threshold_by_time", load_balancing, milliseconds(&Config::delay_threshold_by_time, 0ms, kLongest), "0", kReload,
     "A standby that is further behind the primary gets no reads.",
     "0 means any delay will do."},
    {"prefer_lower_delay_standby", load_balancing, BoolType{&Config::prefer_lower_delay_standby}, "off", kReload,
     "Where the chosen standby is behind by more than a delay_threshold, take the one that is least behind instead of the "
     "primary."},

    // --- Time-outs ---
    {"connect_timeout", timeouts, milliseconds(&Config::connect_timeout, 0ms, kLongest), "10s", kReload,
     "How long connecting to a server may take, login included.",
     "0 means no limit."},
    {"child_response_timeout", timeouts, seconds(&Config::child_response_timeout, 0ms, 24h), "10s", kReload,
     "How long a process of pgbalancer may stand still before the supervisor kills and replaces it.",
     "The clients of a worker that is killed lose their connections. Less than 3 s counts as 3 s. 0 means never, for a "
     "debugger; the log and health still name the process."},
    {"authentication_timeout", timeouts, seconds(&Config::authentication_timeout, 0ms, kLongest), "1min", kReload,
     "How long a client may take to log in.",
     "0 means no limit."},
    {"query_wait_timeout", timeouts, seconds(&Config::query_wait_timeout, 0ms, kLongest), "2min", kReload,
     "How long a client waits for a server connection to become free before it gets an error.",
     "0 means no limit."},
    {"client_idle_limit", timeouts, seconds(&Config::client_idle_limit, 0ms, kLongest), "0", kReload,
     "A client that is idle outside a transaction for longer is disconnected.",
     "0 means never."},
    {"idle_transaction_timeout", timeouts, seconds(&Config::idle_transaction_timeout, 0ms, kLongest), "0", kReload,
     "A client that is idle inside a transaction for longer is disconnected and the transaction rolled back.",
     "0 means never. A transaction counts from its BEGIN, even when no server has been asked yet. So does a COPY, a batch without "
     "its Sync, or a message of which only the beginning has come."},
    {"connection_life_time", timeouts, seconds(&Config::connection_life_time, 0ms, kLongest), "0", kReload,
     "A server connection that no client has used for longer is closed.",
     "0 means never."},
    {"connection_max_age", timeouts, seconds(&Config::connection_max_age, 0ms, kLongest), "0", kReload,
     "A server connection that was opened longer ago is closed as soon as no client uses it.",
     "0 means never. Each has an age of its own, between three quarters of this and all of it, so that those that were opened "
     "together do not end together. While the primary refuses new connections for a role, those that its open sessions need stay."},

    // --- Authentication ---
    {"enable_pool_hba", authentication, BoolType{&Config::enable_pool_hba}, "off", kGuardedReload,
     "Decide by the rules of pool_hba_file who may connect and how.",
     "When off, client_auth_method holds for everyone."},
    {"pool_hba_file", authentication, TextType{&Config::pool_hba_file, TextKind::path}, "", kGuardedReload,
     "File with the rules for clients, in the format of pg_hba.conf.",
     "Required with enable_pool_hba."},
    {"pool_ident_file", authentication, TextType{&Config::pool_ident_file, TextKind::path}, "", kGuardedReload,
     "File with the maps that rules name by map=, in the format of pg_ident.conf.",
     "When empty, pool_ident.conf beside pool_hba_file."},
    {"pool_passwd", authentication, TextType{&Config::pool_passwd, TextKind::path}, "", kGuardedReload,
     "File with the users' secrets, one 'user:secret' per line.",
     "A secret is a password written TEXTpassword, an md5 hash, or a SCRAM-SHA-256 verifier as in pg_authid. Nobody without a "
     "line gets in, except by trust and by auth_query. A user's name ends at the first colon."},
    {"auth_user", authentication, TextType{&Config::auth_user, TextKind::plain}, "", kGuardedReload,
     "User that asks the servers for the passwords of clients whose users have no line in pool_passwd.",
     "Empty: nobody asks. See 'Passwords from the servers' in LOGINS.md for what it needs to be allowed."},
    {"auth_password", authentication, TextType{&Config::auth_password, TextKind::secret}, "", kGuardedReload,
     "Password of auth_user."},
    {"auth_database", authentication, TextType{&Config::auth_database, TextKind::plain}, "postgres", kGuardedReload,
     "Database that auth_user connects to.",
     "Empty: the one that the client wants to connect to, which may then have users of its own."},
    {"auth_query", authentication, TextType{&Config::auth_query, TextKind::plain},
     "SELECT rolname, CASE WHEN rolvaliduntil < pg_catalog.now() THEN NULL ELSE rolpassword END, rolcanlogin "
     "FROM pg_catalog.pg_authid WHERE rolname = $1", kGuardedReload,
     "What auth_user asks; $1 is the client's user.",
     "The answer is one row: the user's name, its password as in pg_authid (null: there is none, or it has expired), and, if "
     "there is a third column, whether it may log in. Names outside pg_catalog must be written with their schema."},
    {"login_failure_delay", authentication, milliseconds(&Config::login_failure_delay, 0ms, 60s), "2s", kReload,
     "How late a client may be told that its password is wrong.",
     "Up to ten such failures in a minute from one address are told at once, each further one 100 ms later. Who has the right "
     "password does not wait. 0 means always at once."},
    {"client_auth_method", authentication, choice<&Config::client_auth_method>(kClientAuthMethods), "scram-sha-256", kGuardedReload,
     "How clients prove who they are when enable_pool_hba is off.",
     "With trust, clients are believed if they come from this machine (loopback or Unix-domain socket); others only if "
     "allow_trust_remote is on."},
    {"allow_trust_remote", authentication, BoolType{&Config::allow_trust_remote}, "off", kGuardedReload,
     "Let client_auth_method = trust also believe clients from other machines."},
    {"server_user_map", authentication, ServerUsersType{&Config::server_user_map}, "", kGuardedReload,
     "Whom clients are at the servers, where that is not the user they log in as: 'alice:reports, shop:all:shop_app' is "
     "alice as reports, and everybody else in the database shop as shop_app.",
     "Each is user:server_user or database:user:server_user; the first that fits counts. A name that holds a comma, a colon or a "
     "double quote, or is 'all', is written in double quotes. The server user's password is the one in pool_passwd. A change "
     "applies to new clients. See 'Another user at the servers' in LOGINS.md."},

    {"password_command", authentication, TextType{&Config::password_command, TextKind::command}, "", kGuardedReload,
     "Command that prints the password for logins at the servers, such as a token of a cloud's identity service.",
     "%u, %h, %p and %d stand for the user, the server's host and port, and the database; write %% for a percent sign. It may take "
     "as long as connect_timeout. Empty: none is run. See 'Passwords that expire' in LOGINS.md."},
    {"password_command_users", authentication, ListType{&Config::password_command_users, ListKind::names}, "", kGuardedReload,
     "Server users whose passwords password_command prints; those of others are in pool_passwd.",
     "Empty: all, except pgbalancer's own where a parameter such as health_check_password is set."},
    {"password_command_lifetime", authentication, seconds(&Config::password_command_lifetime, 0ms, kLongest), "10min", kReload,
     "How long new server connections use what password_command has printed before it is run again.",
     "Less than the password is valid. 0: it is run for each login."},

    // --- Behaviour ---
    {"application_name_add_host", behaviour, BoolType{&Config::application_name_add_host}, "off", kReload,
     "Put the client's address and port behind the application_name that it logs in with, as in 'psql - 192.0.2.7:50123'.",
     "So that pg_stat_activity and the server's log tell who it is. What SET makes of it later stays as it is. Costs a short query "
     "whenever a server connection goes to another client, and in session mode one connection for each login. See 'Who is seen at "
     "the server' in DIFFERENCES.md. A change applies to new clients."},
    {"lazy_begin", behaviour, BoolType{&Config::lazy_begin}, "on", kReload,
     "Answer BEGIN at once and send it with the transaction's first statement.",
     "A client that thinks after BEGIN then occupies no server connection. The one difference: now() in that transaction is "
     "the time of its first statement."},
    {"sequence_pin", behaviour, BoolType{&Config::sequence_pin}, "on", kReload,
     "Keep the server connection with a client that has moved a sequence, once its application has asked for currval or "
     "lastval.",
     "An application is who starts with the same settings, such as application_name. If others wait, the connection is given "
     "up, and pgbalancer remembers the numbers. Turn it off if none asks for them in a later transaction than the one that "
     "moved the sequence."},
    {"stateless_function_list", behaviour, PatternsType{&Config::stateless_function_list, PatternKind::names}, "", kReload,
     "Functions that leave nothing in a session, although their texts do not show it. No probe follows their calls.",
     "Names with or without schema. This is for functions with dynamic SQL, or in other languages than SQL and PL/pgSQL; SHOW "
     "POOL_PROBES names them. If a listed function does change a setting, take a session lock or create a temporary table, other "
     "sessions meet that. Clients must not ask currval() or lastval() for the values that a listed function draws."},
    {"prepared_statement_cache_size", behaviour, IntType{&Config::prepared_statement_cache_size, 1, 65536}, "256", kReload,
     "Prepared statements kept on one server connection; the least recently used goes first.",
     "Clients may prepare any number: what is not on the connection they get is prepared again there. A change applies to "
     "new server connections."},
    {"statement_cache_size", behaviour, IntType{&Config::statement_cache_size, 16, 10000000}, "10000", kRestart,
     "Statements a worker remembers the analysis of."},
    {"relcache_expire", behaviour, seconds(&Config::relcache_expire, 0ms, kLongest), "60s", kReload,
     "What was read from the system catalogs is read again after this time, if the database is in use.",
     "After DDL through pgbalancer, that database's catalog is read again without waiting for this time. This parameter is for DDL that "
     "bypasses pgbalancer, or that a function runs without its text showing it. 0 means never. A changed function, trigger, view or policy is "
     "noticed within ten seconds, whatever this value is."},
};
// clang-format on

} // namespace pgbalancer::parameters
