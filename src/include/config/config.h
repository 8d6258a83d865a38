// config.h: the validated, immutable configuration that all code outside src/config uses.
//
// A Config is a value: src/config builds it from pgbalancer.conf, pgbalancer.yaml or pgbouncer.ini, and it is then only
// read. A reload builds a new Config, and each process replaces its old Config whole at a moment of its own choice (a
// worker between two turns of its loop). Durations are std::chrono, sizes are bytes. A member's initializer is the
// parameter's default. Names, units and ranges are in src/config/parameter_table.cpp; the sample file and
// doc/CONFIGURATION.md are generated from both.
#pragma once

#include "common/log.h"
#include "common/node_number.h"
#include "common/result.h"
#include "common/tcp_timeouts.h"

#include <chrono>
#include <cstddef>
#include <cstdint>
#include <map>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <variant>
#include <vector>

namespace pgbalancer {

struct NodeTag {
    std::string name;
    std::variant<bool, double, std::string> value;
    bool operator==(const NodeTag &) const = default;

    std::string value_text() const;
};

// The tags that an administrator has set on a node. Some affect behaviour; the rest are only shown.
// In "nofailover, region=eu, rack=7", a name alone means true. Values that look like booleans or numbers get that type.
class NodeTags {
  public:
    // The error says what is wrong, phrased to follow the text in a sentence.
    static Result<NodeTags, std::string> parse(std::string_view text);
    std::string text() const; // in the form that parse() reads

    // Adds a tag. Errors have the same form as those of parse().
    Result<Ok, std::string> add(NodeTag tag);

    const std::vector<NodeTag> &list() const { return list_; }
    bool operator==(const NodeTags &) const = default;

    // The node is never promoted automatically.
    bool nofailover() const { return is_true(kNoFailover); }
    // The node gets only reads that are explicitly directed to it.
    bool noloadbalance() const { return is_true(kNoLoadBalance); }
    // The node should not be a synchronous standby.
    bool nosync() const { return is_true(kNoSync); }
    // Among standbys with the same WAL, the one with the highest priority is promoted.
    int failover_priority() const;

    // These tags must be true or false.
    static constexpr std::string_view kNoFailover = "nofailover", kNoLoadBalance = "noloadbalance", kNoSync = "nosync",
                                      kCloneFrom = "clonefrom";

  private:
    bool is_true(std::string_view name) const;

    std::vector<NodeTag> list_;
};

// `statement` is like `transaction`, but refuses transaction blocks.
enum class PoolMode : uint8_t { transaction, session, statement };
enum class SessionState : uint8_t { keep, share };
// How a list of hosts is used: each in turn, or the same one until it fails.
enum class HostOrder : uint8_t { round_robin, disable };
enum class IoUringMode : uint8_t { automatic, off };
// Which reads stay on the primary after a session has written.
enum class DisableOnWrite : uint8_t { off, transaction, trans_transaction, always };
enum class LoadBalancePolicy : uint8_t { random, least_connections };
enum class ReadYourWrites : uint8_t { off, session, table, global, strict };
// The server that a session uses. With `primary`, single reads can still run on standbys.
enum class SessionTarget : uint8_t { primary, standby, prefer_standby };
enum class SequencePin : uint8_t { on, automatic, off }; // `off` acts like `automatic`
enum class SynchronousMode : uint8_t { off, on, strict, automatic };
// One entry of a redirect preference list.
struct RedirectEntry {
    enum class Kind : uint8_t { primary, standby, node };
    std::string pattern; // POSIX extended regular expression, for the whole name
    Kind kind = Kind::primary;
    ShortNodeNumber node_id{0}; // N of backend_*N
    double ratio = 1;           // the share of reads that go to this target
    bool operator==(const RedirectEntry &) const = default;
};
// One entry of server_user_map: the user as which a client's server connections log in.
struct ServerUserEntry {
    std::string database; // empty = all
    std::string user;     // of the client; empty = all
    std::string server_user;
    bool operator==(const ServerUserEntry &) const = default;
};
// Which REST API requests are logged: all with details (debug), all (info), refused or failed (warn), failed (error).
enum class RequestLogLevel : uint8_t { debug, info, warn, error };
// Which local accounts may make changes through the REST API when rest_api_auth is off.
enum class LocalChanges : uint8_t { anyone, owner };
// Which REST API requests need a client certificate: none, those that make changes, or all.
enum class VerifyClient : uint8_t { none, optional, required };
// TLS for clients: disabled, the client's choice, required, or required with a client certificate.
enum class ClientEncryption : uint8_t { off, on, required, verified };
enum class TlsVersion : uint8_t { v1_2, v1_3 };
// `any` ignores the user name. `any`, `cert`, `pam` and `ldap` are values of pgbouncer's auth_type.
enum class ClientAuthMethod : uint8_t { scram_sha_256, md5, password, trust, any, cert, pam, ldap };

// How a connection to a server is encrypted; libpq's sslmode.
enum class SslMode : uint8_t { disable, allow, prefer, require, verify_ca, verify_full };

// One node: the backend_*N parameters. `id` is N; ids may have gaps.
struct BackendConfig {
    NodeNumber id{0};
    bool removed = false; // removed since the start; the entry stays so that its index remains valid
    bool vacant = false;  // removed and no longer in use, so another node may take this index
    std::string hostname; // host name, address, or the directory of the server's Unix-domain socket
    // For an address from backend_discovery: its DNS name, which certificates and password_command use; else empty.
    std::string dns_name;
    uint16_t port = 5432;
    double weight = 1.0;
    std::string replication_hostname; // the host at which other servers reach this node; empty = hostname
    int replication_port = 0;         // 0 = port
    std::string application_name;     // backend_application_nameN, default "serverN"
    std::string data_directory;       // may be empty
    int member = -1;                  // the number of the pgbalancer on this node's machine; -1 = none
    bool allow_to_failover = true;
    bool always_primary = false;
    bool many_servers = false; // several standbys answer at this address; implies !allow_to_failover
    NodeTags tags;
    // These default to the global parameters of the same name (backend_ssl…, health_check_…).
    SslMode sslmode = SslMode::allow;
    std::string ssl_ca_cert;
    std::string ssl_crl_file;
    std::string ssl_cert;
    std::string ssl_key;
    std::chrono::milliseconds health_check_period{2000};
    std::chrono::milliseconds health_check_timeout{5000};
    int health_check_max_retries = 0;
    std::chrono::milliseconds health_check_retry_delay{1000};
    std::string health_check_user;
    std::string health_check_password;
    std::string health_check_database = "postgres";
    TcpTimeouts tcp; // a copy of Config::tcp_timeouts()
};

// This value of backend_ssl_ca_cert selects the certificate authorities that the operating system trusts.
inline constexpr const char *kSystemAuthorities = "system";

inline constexpr int kMaxNodes = 128; // node numbers start at 0

// One name that clients can connect to: the database_*N parameters, or a line of [databases]. `id` is N. An unset
// optional, an empty text and a limit of 0 mean that the general parameter applies.
struct DatabaseConfig {
    int id = 0;
    std::string name;   // kOtherDatabases = every name that has no entry of its own
    std::string dbname; // the database at the server; empty = the name that the client gave
    // Host names, addresses or socket directories of a *plain server*, which is neither checked nor part of a failover.
    // Empty = the nodes (backend_*N) serve this database.
    std::vector<std::string> hostnames;
    uint16_t port = 5432;
    HostOrder load_balance_hosts = HostOrder::round_robin;
    std::string user;     // all clients share server connections of this user
    std::string password; // of `user`, in pool_passwd's format; empty = look in pool_passwd
    std::optional<PoolMode> pool_mode;
    std::optional<ReadYourWrites> read_your_writes; // only strict or off
    std::optional<SessionTarget> target;
    std::optional<SessionState> session_state;
    std::optional<int> pool_size;
    std::optional<int> min_pool_size;
    std::optional<int> reserve_pool_size;
    int max_connections = 0; // server connections of all users together
    int max_client_connections = 0;
    std::optional<std::chrono::milliseconds> server_lifetime; // replaces connection_max_age
    std::optional<std::chrono::milliseconds> query_wait_timeout;
    std::string auth_user;
    std::string auth_query;
    std::string auth_database;                                 // the name of another entry
    std::string connect_query;                                 // runs after each login at the server
    std::vector<std::pair<std::string, std::string>> settings; // sent with each login at the server
    bool operator==(const DatabaseConfig &) const = default;
};

inline constexpr std::string_view kOtherDatabases = "*";
inline constexpr std::string_view kConsoleName = "pgbouncer"; // the console's database, and its built-in user
// This value of connection_max_age or server_lifetime closes a server connection after its first use.
inline constexpr std::chrono::milliseconds kOneUse{1};

// One user with settings of its own: the user_*N parameters, or a line of [users]. See DatabaseConfig.
struct UserConfig {
    int id = 0;
    std::string name;
    std::optional<PoolMode> pool_mode;
    std::optional<SessionState> session_state;
    std::optional<int> pool_size;
    std::optional<int> reserve_pool_size;
    int max_connections = 0; // server connections in all databases together
    int max_client_connections = 0;
    std::optional<std::chrono::milliseconds> query_timeout;
    std::optional<std::chrono::milliseconds> query_wait_timeout;
    std::optional<std::chrono::milliseconds> transaction_timeout;
    std::optional<std::chrono::milliseconds> idle_transaction_timeout;
    std::optional<std::chrono::milliseconds> client_idle_timeout;
    std::optional<ReadYourWrites> read_your_writes;
    std::optional<SessionTarget> target;
    bool operator==(const UserConfig &) const = default;
};

// The values in force for one database name and one user. The user's value wins over the database's, and that over the
// general parameter. 0 = no limit.
struct PoolSettings {
    int pool_size;
    int min_pool_size;
    int reserve_pool_size;
    int max_db_connections;
    int max_user_connections;
    int max_db_client_connections;
    int max_user_client_connections;
    std::chrono::milliseconds connection_max_age;
    std::chrono::milliseconds query_wait_timeout;
    std::chrono::milliseconds query_timeout;
    std::chrono::milliseconds transaction_timeout;
    std::chrono::milliseconds idle_transaction_timeout;
    std::chrono::milliseconds client_idle_limit;
    bool strict_reads;
    bool stale_reads = false; // read_your_writes is off
    SessionTarget target = SessionTarget::primary;
};

// Another instance on the same port, which gets the cancel requests of its own clients: a line of [peers].
struct CancelPeerConfig {
    int id = 0;
    std::string hostname; // host name, address or socket directory
    uint16_t port = 6432;
    int pool_size = 0;
    bool operator==(const CancelPeerConfig &) const = default;
};

// A node reported by backend_discovery; see discovery.h.
struct DiscoveredNode {
    NodeNumber number = kNoNodeNumber; // the id of its BackendConfig, once it has one
    std::string name;
    std::string host; // empty if the node is currently not a member
    uint16_t port = 5432;
    std::string tags; // as NodeTags::text()
    bool operator==(const DiscoveredNode &) const = default;
};

// One pgbalancer of the watchdog cluster: hostnameN, wd_portN, pgbalancer_portN, wd_priorityN, wd_witnessN.
struct PeerConfig {
    int id = 0;
    std::string hostname;
    uint16_t wd_port = 9000;
    uint16_t pgbalancer_port = 9999; // where it serves clients
    int priority = 1;                // a higher value is preferred as leader
    bool witness = false;            // a witness votes, but serves no clients
    bool operator==(const PeerConfig &) const = default;
};

inline constexpr int kMaxPeers = 16; // peer numbers start at 0

// Members without an initializer are empty by default, except where the table gives a default (with_default()).
struct Config {
    std::string source_path; // absolute path of the file this was read from
    // The file is a pgbouncer.ini. That decides how it is checked, and how messages name its settings. What the service
    // does must depend on a parameter instead, for which the ini can have another default.
    bool is_ini = false;
    // For src/config alone: the values of a pgbouncer.ini in pgbouncer's own notation.
    std::map<std::string, std::string, std::less<>> pgbouncer_values;

    // Connections
    std::vector<std::string> listen_addresses; // "*" = all IPv4 and IPv6; empty = no TCP
    uint16_t port = 9999;
    std::vector<std::string> unix_socket_directories; // empty = none
    unsigned unix_socket_permissions = 0777;
    std::string unix_socket_group;                           // empty = unchanged
    int num_init_children = 0;                               // workers; `auto` is already resolved, by useful_workers()
    bool has_automatic_workers = true;                       // num_init_children is `auto`
    std::chrono::milliseconds child_response_timeout{10000}; // 0 = an unresponsive child is never replaced
    IoUringMode io_uring = IoUringMode::automatic;
    int max_pool = 32;                   // server connections per worker, over all nodes together
    int highest_max_pool = 32;           // a reload can raise max_pool up to this value, which is set at the start
    int max_client_conn = 10000;         // clients, over all workers
    int highest_max_client_conn = 10000; // like highest_max_pool
    int max_user_client_connections = 0; // 0 = no limit
    int max_db_client_connections = 0;
    bool application_name_add_host = false;
    int max_login_connections = 0; // 0 = max_client_conn
    int max_login_connections_per_address = 0;
    std::vector<std::string> proxy_protocol_networks; // proxies that send the client's address in a PROXY header
    PoolMode pool_mode = PoolMode::transaction;
    SessionState session_state = SessionState::keep;
    std::vector<std::pair<std::string, PoolMode>> database_pool_mode; // first match wins, exact names
    std::vector<std::pair<std::string, PoolMode>> user_pool_mode;     // overrides database_pool_mode

    bool so_reuseport = false;
    int peer_id = 0; // this instance's id among cancel_peers; 0 = none
    std::vector<CancelPeerConfig> cancel_peers;
    bool peers_via_database = false;

    // Databases and users with settings of their own, in ascending id. If `databases` has entries, or with
    // pgbouncer_pools, a name that no entry matches does not exist.
    std::vector<DatabaseConfig> databases;
    std::vector<UserConfig> users;
    std::vector<uint32_t> databases_by_name, users_by_name; // their indexes, sorted by name; see index_entries()

    // Server connections of each pool, over all workers and nodes; 0 = no limit
    int default_pool_size = 0;
    int min_pool_size = 0;
    int reserve_pool_size = 0; // beyond the pool's size, once a client has waited for reserve_pool_timeout
    std::chrono::milliseconds reserve_pool_timeout{5000};
    bool server_round_robin = false;
    std::chrono::milliseconds autodb_idle_timeout{0};
    int max_db_connections = 0;
    int max_user_connections = 0;
    std::chrono::milliseconds pool_idle_timeout{0}; // the console stops listing a pool that is unused for this long

    // Server connections between two clients
    std::string server_reset_query = "DISCARD ALL"; // after a session in session mode; empty = none
    bool server_reset_query_always = false;         // also after each transaction
    std::optional<std::string> server_check_query;  // before lending a connection that was idle; unset = no check
    std::chrono::milliseconds server_check_delay{30000};
    bool server_fast_close = false; // an idle session ends if its server connection is to be replaced
    std::chrono::milliseconds server_login_retry{15000}; // the longest pause after a plain server has refused a login

    // Host names
    std::chrono::milliseconds dns_max_ttl{10000};
    std::string resolv_conf; // absolute; empty = the system's configuration

    // Clients
    std::vector<std::string> ignore_startup_parameters;
    std::vector<std::string> track_extra_parameters{"IntervalStyle"};
    bool disable_pqexec = false;
    int max_packet_size = INT32_MAX;                // bytes of one message from or to a client, with its header
    std::string login_notify_message;               // empty = none
    std::chrono::milliseconds query_wait_notify{0}; // a client that has waited this long gets a NOTICE; 0 = never

    // The console
    std::vector<std::string> admin_users;
    std::vector<std::string> stats_users;
    std::chrono::milliseconds stats_period{60000};
    bool log_stats = false;
    bool counts_prepared_statements = true; // false if a pgbouncer.ini has max_prepared_statements = 0
    int console_version = 125;              // the version of pgbouncer whose columns are shown: 125 or 126

    // Backends, loaded in ascending id. A reload keeps each node at its index (its slot), so an index means the same
    // node for as long as that node exists. A node with a changed address counts as a new node.
    std::vector<BackendConfig> backends;
    size_t backend_slots = 0;      // the most entries possible without a restart, including removed nodes
    std::vector<NodeNumber> slots; // at load time: the supervisor's node number for each index, if any

    // Time-outs; 0 = never
    std::chrono::milliseconds connect_timeout{10000};        // to a server, login included
    std::chrono::milliseconds authentication_timeout{60000}; // of a client
    std::chrono::milliseconds query_wait_timeout{120000};    // waiting for a server connection
    std::chrono::milliseconds client_idle_limit{0};          // outside a transaction
    std::chrono::milliseconds idle_transaction_timeout{0};   // inside a transaction, also after a deferred BEGIN
    std::chrono::milliseconds query_timeout{0};              // of a running statement; the session ends
    std::chrono::milliseconds transaction_timeout{0};        // likewise, of a transaction
    std::chrono::milliseconds shutdown_delay{-1000};         // negative: chosen when the shutdown begins
    std::chrono::milliseconds shutdown_spread{-1000};        // likewise
    std::chrono::milliseconds connection_life_time{0};       // idle time after which a server connection is closed
    std::chrono::milliseconds connection_max_age{0};         // age after which an unused server connection is closed
    std::chrono::milliseconds sleep_after_idle{0};           // time without clients' work after which checks stop

    // Silent peers; 0 = the operating system's default
    std::chrono::milliseconds tcp_keepalives_idle{20000};
    std::chrono::milliseconds tcp_keepalives_interval{5000};
    int tcp_keepalives_count = 4;
    std::chrono::milliseconds tcp_user_timeout{30000};
    TcpTimeouts tcp_timeouts() const {
        return {.idle = std::chrono::ceil<std::chrono::seconds>(tcp_keepalives_idle),
                .interval = std::chrono::ceil<std::chrono::seconds>(tcp_keepalives_interval),
                .count = tcp_keepalives_count,
                .user_timeout = tcp_user_timeout};
    }

    // Authentication
    bool enable_pool_hba = false;
    std::string pool_hba_file;   // absolute
    std::string pool_ident_file; // absolute; empty = pool_ident.conf beside pool_hba_file
    std::string pool_passwd;     // absolute; empty = none
    std::string auth_user;       // runs auth_query for users that are not in pool_passwd; empty = no lookup
    std::string auth_password;
    std::string auth_database = "postgres"; // empty = the client's
    // $1 is the user name.
    std::string auth_query =
        "SELECT rolname, CASE WHEN rolvaliduntil < pg_catalog.now() THEN NULL ELSE rolpassword END, "
        "rolcanlogin FROM pg_catalog.pg_authid WHERE rolname = $1";
    std::chrono::milliseconds login_failure_delay{2000}; // the maximum delay; 0 = none
    ClientAuthMethod client_auth_method = ClientAuthMethod::scram_sha_256;
    bool allow_trust_remote = false;
    bool pgbouncer_auth = false;   // the files above, `trust` and auth_query mean what they mean in pgbouncer
    std::string auth_ldap_options; // for ClientAuthMethod::ldap, written as in pool_hba_file
    std::vector<ServerUserEntry> server_user_map;    // first match wins
    std::string password_command;                    // for /bin/sh; see pgclient/logins.h
    std::vector<std::string> password_command_users; // server users; empty = all
    std::chrono::milliseconds password_command_lifetime{600000};
    SslMode backend_sslmode = SslMode::allow;
    std::string backend_ssl_ca_cert;
    std::string backend_ssl_crl_file;
    std::string backend_ssl_cert;
    std::string backend_ssl_key;
    std::optional<TlsVersion>
        backend_ssl_min_protocol_version; // unset, like the next two if empty: the system's default
    std::string backend_ssl_ciphers;
    std::string backend_ssl_tls13_ciphers;
    std::optional<TlsVersion> backend_ssl_max_protocol_version; // unset = the newest

    // TLS towards clients
    ClientEncryption ssl = ClientEncryption::off;
    std::string ssl_cert; // absolute, like all file paths
    std::string ssl_key;
    std::string ssl_passphrase_command; // for /bin/sh
    std::string ssl_passphrase;         // output of ssl_passphrase_command at the start; not a parameter
    std::string ssl_ca_cert;            // empty = clients are not asked for certificates
    std::string ssl_crl_file;
    TlsVersion ssl_min_protocol_version = TlsVersion::v1_2;
    std::optional<TlsVersion> ssl_max_protocol_version; // unset = the newest
    std::string ssl_ciphers = "HIGH:!aNULL:!kRSA";      // this and the next two: empty = the system's default
    std::string ssl_tls13_ciphers;
    std::string ssl_ecdh_curve = "X25519:prime256v1";
    std::string ssl_dh_params_file; // empty = none
    bool ssl_prefer_server_ciphers = true;
    bool ssl_ktls = false; // let the kernel encrypt, where possible

    // Load balancing
    bool load_balance_mode = true;
    LoadBalancePolicy load_balance_policy = LoadBalancePolicy::random;
    bool statement_level_load_balance = false;
    DisableOnWrite disable_load_balance_on_write = DisableOnWrite::transaction;
    ReadYourWrites read_your_writes = ReadYourWrites::table;
    std::chrono::milliseconds read_your_writes_wait{10};
    std::chrono::milliseconds standby_wait_timeout{30000};
    std::vector<std::string> read_only_function_list; // POSIX extended regular expressions, for whole names
    std::vector<std::string> write_function_list;
    std::vector<std::string> primary_routing_query_pattern_list;  // likewise, for whole texts
    std::vector<RedirectEntry> user_redirect_preference_list;     // first match wins
    std::vector<RedirectEntry> database_redirect_preference_list; // overrides the user list
    std::vector<RedirectEntry> app_name_redirect_preference_list; // overrides the database list
    uint64_t delay_threshold = 0;                                 // bytes; 0 = no limit
    std::chrono::milliseconds delay_threshold_by_time{0};         // 0 = no limit
    bool prefer_lower_delay_standby = false;
    bool log_per_node_statement = false;
    bool notice_per_node_statement = false;

    // Behaviour
    bool lazy_begin = true;
    SequencePin sequence_pin = SequencePin::on;
    bool share_listeners = true;
    uint64_t listener_buffer_size = 4 << 20; // bytes
    // The length of a first attempt to get a strong lock; 0 = no attempts.
    std::chrono::milliseconds schema_change_wait{100};
    std::vector<std::string> stateless_function_list; // patterns, like read_only_function_list
    int prepared_statement_cache_size = 256;          // server-side prepared statements kept per server connection
    int statement_cache_size = 10000;                 // classified statements kept per worker
    int top_statements = 1000;                        // statements with figures, per worker; 0 = off
    std::chrono::milliseconds relcache_expire{60000}; // longest time between catalog checks; 0 = no limit

    // pgbouncer's behaviour; the table says what each includes
    bool pgbouncer_messages = false;
    bool pgbouncer_pools = false;
    bool pgbouncer_process = false;
    bool pgbouncer_files = false;
    bool lend_pinned_connections = false;

    // Health
    std::chrono::milliseconds health_check_period{2000};
    std::chrono::milliseconds health_check_timeout{5000};
    int health_check_max_retries = 0;
    std::chrono::milliseconds health_check_retry_delay{1000};
    std::string health_check_user;
    std::string health_check_password;
    std::string health_check_database = "postgres";
    std::chrono::milliseconds sr_check_period{200}; // 0 = off
    std::string sr_check_user;                      // empty = health_check_user with its password
    std::string sr_check_password;
    std::string sr_check_database = "postgres";

    bool auto_failback = true;
    std::chrono::milliseconds auto_failback_interval{60000};

    // Failover
    std::chrono::milliseconds failover_confirm_time{3000};
    std::chrono::milliseconds startup_grace{60000};
    std::chrono::milliseconds shutdown_grace{30000};
    std::chrono::milliseconds failover_hold_timeout{60000}; // waiting for a primary
    int failover_hold_max_clients = 0;              // clients waiting for a primary, over all workers; 0 = no limit
    uint64_t failover_hold_max_size = 256 << 20;    // bytes that waiting clients have sent; 0 = no limit
    uint64_t failover_require_lag_below = 16 << 20; // bytes; 0 = no limit
    bool failover_require_stop = true;
    SynchronousMode synchronous_mode = SynchronousMode::automatic; // see wanted_synchronous_mode()
    int synchronous_node_count = 1;
    bool use_slots = false;
    std::string server_parameters; // see config/server_parameters.h
    std::string standby_cluster;   // see config/other_site.h
    std::string standby_cluster_slot;
    std::chrono::milliseconds standby_cluster_max_lag{60000}; // 0 = no limit
    bool failover_require_writable = false;
    std::string cluster_admin_user; // empty = health_check_user with its password
    std::string cluster_admin_password;
    std::string cluster_admin_database = "postgres";
    std::string failover_command; // this and the other commands: for /bin/sh, with placeholders; empty = none
    std::string follow_primary_command;
    std::string event_command;
    std::chrono::milliseconds failover_command_timeout{60000};
    std::string demote_command;
    bool switchover_via_sql = false;
    std::chrono::milliseconds switchover_drain_timeout{5000};
    std::string recovery_command;
    std::chrono::milliseconds recovery_timeout{0}; // 0 = none
    bool auto_recovery = false;
    bool auto_recovery_lossless = true;
    std::string replication_user; // for a server that has no replication login of its own
    std::string replication_password;
    std::string restart_command;
    std::string backend_discovery; // see discovery.h; empty = none
    std::string backend_discovery_user;
    std::string backend_discovery_password;
    std::string backend_discovery_ca_file; // absolute; empty = the system's
    std::chrono::milliseconds backend_discovery_period{1000};
    std::vector<DiscoveredNode> members; // discovered nodes; one that has left stays until its number is reused

    // Watchdog
    bool use_watchdog = false;
    std::vector<PeerConfig> peers; // includes this pgbalancer; ascending id
    int pgbalancer_node_id = -1;   // this pgbalancer's id in `peers`; never -1 with use_watchdog
    std::string wd_authkey;        // shared secret that authenticates peers; empty = use certificates
    std::string wd_former_authkey; // also accepted, while wd_authkey is being changed
    uint16_t wd_service_port = 9001;
    bool guard_primary = false;
    bool wd_ssl = false;     // peers authenticate with certificates
    std::string wd_ssl_cert; // absolute, like the next two
    std::string wd_ssl_key;
    std::string wd_ssl_ca_cert;
    int wd_priority = 1;                                // default for peers without wd_priorityN
    std::chrono::milliseconds wd_election_timeout{600}; // a leader that is silent for this long is replaced
    bool failover_when_quorum_exists = true;
    bool failover_require_consensus = true;
    bool no_quorum_reads = true; // serve reads even without a quorum
    std::string delegate_ip;     // empty = none
    std::string delegate_device; // empty = the interface whose network contains the address
    std::string if_up_cmd;       // for /bin/sh, like the next commands; empty = pgbalancer sets the address itself
    std::string if_down_cmd;
    std::string arping_cmd;
    std::string wd_escalation_command;
    std::string wd_de_escalation_command;
    std::vector<std::string> trusted_servers; // at least one of these hosts must answer pings; empty = no check

    // REST API
    bool enable_rest_api = true;
    uint16_t rest_api_port = 8080;
    std::string rest_api_hostname = "localhost"; // "*" = all addresses
    int rest_api_helios_port = 0;                // 0 = none
    int rest_api_patroni_port = 0;               // 0 = none; node N uses this port + N
    std::string rest_api_patroni_scope = "pgbalancer";
    std::string rest_api_sql_user; // empty = no SQL over HTTP
    std::string rest_api_sql_password;
    std::string rest_api_sql_database; // empty = the user's name
    int rest_api_sql_max_connections = 8;
    int rest_api_sql_max_rows = 10000;
    uint64_t rest_api_sql_max_size = 8 << 20; // bytes per result
    std::chrono::milliseconds rest_api_sql_timeout{30000};
    std::chrono::milliseconds rest_api_timeout{30000};
    int rest_api_max_connections = 1000;
    uint64_t rest_api_max_body_size = 1 << 20;
    int rest_api_rate_limit = 0; // requests per second and address; 0 = no limit
    bool rest_api_auth = false;
    std::string rest_api_secret_key;
    std::chrono::milliseconds rest_api_token_expiry{3600000};
    std::string rest_api_users_file; // absolute; empty = none
    std::string rest_api_keys_file;  // absolute; empty = none
    LocalChanges rest_api_local_changes = LocalChanges::anyone;
    bool rest_api_allow_unauthenticated_changes = false;
    std::vector<std::string> rest_api_allowlist; // addresses and networks; empty = all
    bool rest_api_cors_enabled = false;
    std::string rest_api_cors_origins = "*"; // separated by commas
    int metrics_max_pools = 100;
    bool rest_api_log_requests = false;
    RequestLogLevel rest_api_log_level = RequestLogLevel::info;
    std::string rest_api_ssl_cert; // absolute; empty = plain HTTP
    std::string rest_api_ssl_key;
    std::string rest_api_ssl_ca_cert; // absolute; empty = clients need no certificate
    VerifyClient rest_api_ssl_verify_client = VerifyClient::required;

    // Files and log
    std::string pid_file_name; // absolute; a pgbouncer.ini may leave it empty
    std::string pgbalancer_user;
    std::string work_dir; // likewise
    bool reload_changed_secrets = false;
    LogDestination log_destination = LogDestination::standard_error;
    std::string log_file; // absolute; used with log_destination = 'file'
    LogFormat log_format = LogFormat::text;
    LogLevel log_min_messages = LogLevel::notice;
    std::chrono::milliseconds log_min_duration_statement{-1}; // -1 = off
    bool log_statement_constants = false;
    bool log_connections = false;
    bool log_disconnections = false;
    bool log_pooler_errors = false;
    std::string syslog_ident = "pgbalancer";
    std::string syslog_facility = "daemon";

    // `database` is the name that the client gave, here and below. Returns its entry, else that of kOtherDatabases,
    // else null.
    const DatabaseConfig *find_database(std::string_view database) const;
    const UserConfig *find_user(std::string_view name) const;
    void index_entries();                // makes these two quick; the loader calls it
    int useful_workers(int cores) const; // how many workers the configured pools can keep busy, from 1 to `cores`
    bool has_database(std::string_view database) const {
        return (databases.empty() && !pgbouncer_pools) || find_database(database) != nullptr;
    }
    // Returns an entry that seems to be meant only for a pool's settings, but makes all other databases unknown. Else
    // null.
    const DatabaseConfig *entry_that_hides_others() const;
    // Without console users or pgbouncer_pools, `pgbouncer` is an ordinary database name.
    bool is_console(std::string_view database) const {
        return database == kConsoleName && (pgbouncer_pools || !admin_users.empty() || !stats_users.empty());
    }
    PoolSettings pool_settings(const std::string &database, const std::string &user) const;
    PoolMode pool_mode_for(const std::string &database, const std::string &user) const;
    SessionState session_state_for(const std::string &database, const std::string &user) const;
    // Returns the user as which server connections log in for this client. `database` is empty for physical
    // replication.
    const std::string &server_user_for(const std::string &database, const std::string &user) const;
    // Returns this instance's entry in `peers`, or null if there is none.
    const PeerConfig *own_peer() const {
        for (const PeerConfig &peer : peers) {
            if (peer.id == pgbalancer_node_id) {
                return &peer;
            }
        }
        return nullptr;
    }
    // Whether advice may name `bctl config set`. That needs work_dir, and the entries of an ini have no fixed numbers.
    bool advises_config_set() const { return !work_dir.empty() && !is_ini; }
    // A witness only votes, and accepts no clients.
    bool is_witness() const { return use_watchdog && own_peer() != nullptr && own_peer()->witness; }
};

// Whether pgbouncer applies this setting of a startup packet. `extra` is track_extra_parameters.
bool is_tracked_setting(std::string_view name, std::span<const std::string> extra);

// Returns the log settings for log_configure(), which a process calls at its start and after a reload. In the
// foreground, log_keep_standard_error() overrides the destination.
inline LogOptions log_options(const Config &config) {
    LogOptions options;
    options.destination = config.log_destination;
    options.file = config.log_file;
    if (config.log_destination == LogDestination::standard_error && !config.pgbouncer_process &&
        !config.work_dir.empty()) {
        options.file = config.work_dir + "/pgbalancer.log"; // a daemon has no other standard error
    }
    options.level = config.log_min_messages;
    options.format = config.log_format;
    options.syslog_ident = config.syslog_ident;
    options.syslog_facility = config.syslog_facility;
    return options;
}

} // namespace pgbalancer
