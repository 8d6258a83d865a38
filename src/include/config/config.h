// config.h: the validated, immutable configuration everybody but src/config works with.
//
// A Config is a value: made by src/config from the text of pgbalancer.conf or pgbalancer.yaml, then
// only read. A reload makes a new one; whoever holds the old one swaps it whole at a moment of its
// own choosing (a worker: between two turns of its loop). Durations are std::chrono, sizes bytes.
// Names, units, defaults and ranges are declared once, in the parameter table of src/config; the sample
// file and doc/CONFIGURATION.md are generated from it.
#pragma once

#include "common/log.h"
#include "config/node_tags.h"

#include <chrono>
#include <cstddef>
#include <cstdint>
#include <string>
#include <utility>
#include <vector>

namespace pgbalancer {

enum class PoolMode : uint8_t { transaction, session };
// What reads outside the writing transaction still go to standbys once a session has written.
enum class UseOfRing : uint8_t { automatic, off };
enum class DisableOnWrite : uint8_t { off, transaction, trans_transaction, always };
enum class LoadBalancePolicy : uint8_t { random, least_connections };
enum class ReadYourWrites : uint8_t { off, session, table, global };
// One entry of a redirect preference list.
struct RedirectEntry {
    enum class Kind : uint8_t { primary, standby, node };
    std::string pattern; // POSIX extended regular expression, for the whole name
    Kind kind = Kind::primary;
    uint16_t node_id = 0; // N of backend_*N
    double ratio = 1;     // of the choices that it decides
    bool operator==(const RedirectEntry &) const = default;
};
// As whom clients are served at the servers.
struct ServerUserEntry {
    std::string database; // empty = all
    std::string user;     // of the client; empty = all
    std::string server_user;
    bool operator==(const ServerUserEntry &) const = default;
};
// Which requests to the REST API are written to the log: all, with more about each (debug), all, refused ones, failed
// ones.
enum class RequestLogLevel : uint8_t { debug, info, warn, error };
enum class LocalChanges : uint8_t { anyone, owner };
// Whether clients of the REST API need a certificate: nobody, who changes something, everybody.
enum class VerifyClient : uint8_t { none, optional, required };
// TLS towards clients: none, each decides, all need it, and a certificate, too.
enum class ClientEncryption : uint8_t { off, on, required, verified };
enum class TlsVersion : uint8_t { v1_2, v1_3 };
enum class ClientAuthMethod : uint8_t { scram_sha_256, md5, password, trust };

// One backend_*N group. `id` is N; ids may have gaps.
// How a connection to a server is encrypted; libpq's sslmode.
enum class SslMode : uint8_t { disable, allow, prefer, require, verify_ca, verify_full };

struct BackendConfig {
    int id = 0;
    bool removed = false; // since the start: whoever knows the node by its place goes on finding it there
    bool vacant = false;  // removed, and nobody has anything to do with it any more: its place may be another's
    std::string hostname; // host name, address, or a directory: the server's Unix-domain socket is in it
    uint16_t port = 5432;
    double weight = 1.0;
    std::string replication_hostname; // for the other servers; empty: as hostname
    int replication_port = 0;         // 0: as port
    std::string application_name;     // backend_application_nameN, default "serverN"
    std::string data_directory;       // may be empty
    bool allow_to_failover = true;
    bool always_primary = false;
    NodeTags tags;
    // As the parameters of the same name (backend_ssl…, health_check_…) that are for all nodes, unless set for this
    // one.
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
};

// As backend_ssl_ca_cert, in place of a path: the certificate authorities that the operating system trusts.
inline constexpr const char *kSystemAuthorities = "system";

inline constexpr int kMostNodes = 128; // numbers, from 0

// A node that backend_discovery has told of, see members.h.
struct DiscoveredNode {
    int number = -1; // of its BackendConfig; -1 = it has none yet
    std::string name;
    std::string host; // empty: it is none at present
    uint16_t port = 5432;
    std::string tags; // as NodeTags::text()
    bool operator==(const DiscoveredNode &) const = default;
};

// One pgbalancer of those that agree: hostnameN, wd_portN, pgbalancer_portN, wd_priorityN, wd_witnessN.
struct PeerConfig {
    int id = 0;
    std::string hostname;
    uint16_t wd_port = 9000;
    uint16_t pgbalancer_port = 9999; // where it serves clients
    int priority = 1;                // the higher, the sooner it leads
    bool witness = false;            // it has a vote, and serves no clients
    bool operator==(const PeerConfig &) const = default;
};

inline constexpr int kMostPeers = 16; // numbers, from 0

struct Config {
    std::string source_path; // absolute path of the file this was read from

    // Connections
    std::vector<std::string> listen_addresses; // "*" = all IPv4 and IPv6; empty = no TCP
    uint16_t port = 9999;
    std::vector<std::string> unix_socket_directories; // empty = none
    unsigned unix_socket_permissions = 0777;
    std::string unix_socket_group; // empty = unchanged
    int num_init_children = 0;     // workers; `auto` is already resolved to the number of cores
    std::chrono::milliseconds child_response_timeout{10000}; // 0 = no child is replaced for its silence
    UseOfRing io_uring = UseOfRing::automatic;
    int max_pool = 32;                   // server connections per worker, over all nodes together
    int max_client_conn = 10000;         // clients, over all workers
    int max_user_client_connections = 0; // 0 = no limit
    int max_db_client_connections = 0;
    bool application_name_add_host = false;
    int max_login_connections = 0; // 0 = max_client_conn
    int max_login_connections_per_address = 0;
    std::vector<std::string> proxy_protocol_networks; // of proxies that say who their clients are
    PoolMode pool_mode = PoolMode::transaction;
    std::vector<std::pair<std::string, PoolMode>> database_pool_mode; // first match wins, exact names
    std::vector<std::pair<std::string, PoolMode>> user_pool_mode;     // user beats database

    // Backends. As loaded: ascending id. A reload leaves each in its place, so a place means the same node for as long
    // as there is that node; another address makes another node of it.
    std::vector<BackendConfig> backends;
    size_t backend_places = 0; // so many there can be without a restart, removed ones included
    std::vector<int> places;   // as loaded: where the supervisor has put them, see config_text.h

    // Time-outs; 0 = never
    std::chrono::milliseconds connect_timeout{10000};        // to a server, login included
    std::chrono::milliseconds authentication_timeout{60000}; // of a client
    std::chrono::milliseconds query_wait_timeout{120000};    // waiting for a server connection
    std::chrono::milliseconds client_idle_limit{0};          // outside a transaction
    std::chrono::milliseconds idle_transaction_timeout{0};   // inside one, deferred ones included
    std::chrono::milliseconds connection_life_time{0};       // an idle server connection is closed after
    std::chrono::milliseconds connection_max_age{0};         // any is, when nobody uses it

    // Authentication
    bool enable_pool_hba = false;
    std::string pool_hba_file;   // absolute
    std::string pool_ident_file; // absolute; empty = pool_ident.conf beside that
    std::string pool_passwd;     // absolute; empty = none
    std::string auth_user;       // asks servers for the passwords of those who are not in there; empty = nobody does
    std::string auth_password;
    std::string auth_database = "postgres"; // empty = the client's
    // $1: the user
    std::string auth_query =
        "SELECT rolname, CASE WHEN rolvaliduntil < pg_catalog.now() THEN NULL ELSE rolpassword END, "
        "rolcanlogin FROM pg_catalog.pg_authid WHERE rolname = $1";
    std::chrono::milliseconds login_failure_delay{2000}; // at most; 0 = none
    ClientAuthMethod client_auth_method = ClientAuthMethod::scram_sha_256;
    bool allow_trust_remote = false;
    std::vector<ServerUserEntry> server_user_map;    // first match wins
    std::string password_command;                    // for /bin/sh; see server/asked_password.h
    std::vector<std::string> password_command_users; // at the servers; empty = all
    std::chrono::milliseconds password_command_lifetime{600000};
    SslMode backend_sslmode = SslMode::allow;
    std::string backend_ssl_ca_cert;
    std::string backend_ssl_crl_file;
    std::string backend_ssl_cert;
    std::string backend_ssl_key;

    // TLS towards clients
    ClientEncryption ssl = ClientEncryption::off;
    std::string ssl_cert; // absolute, as all files
    std::string ssl_key;
    std::string ssl_passphrase_command; // for /bin/sh
    std::string ssl_passphrase;         // what that has said at the start; no parameter
    std::string ssl_ca_cert;            // empty = clients are not asked for certificates
    std::string ssl_crl_file;
    TlsVersion ssl_min_protocol_version = TlsVersion::v1_2;
    std::string ssl_ciphers = "HIGH:!aNULL:!kRSA"; // this and the next two: empty = as the system has it
    std::string ssl_tls13_ciphers;
    std::string ssl_ecdh_curve = "X25519:prime256v1";
    std::string ssl_dh_params_file; // empty = none
    bool ssl_prefer_server_ciphers = true;
    bool ssl_ktls = false; // by the kernel, where that can

    // Load balancing
    bool load_balance_mode = true;
    LoadBalancePolicy load_balance_policy = LoadBalancePolicy::random;
    bool statement_level_load_balance = false;
    DisableOnWrite disable_load_balance_on_write = DisableOnWrite::transaction;
    ReadYourWrites read_your_writes = ReadYourWrites::table;
    std::vector<std::string> read_only_function_list; // POSIX extended regular expressions, for whole names
    std::vector<std::string> write_function_list;
    std::vector<std::string> primary_routing_query_pattern_list;  // likewise, for whole texts
    std::vector<RedirectEntry> user_redirect_preference_list;     // first match wins
    std::vector<RedirectEntry> database_redirect_preference_list; // beats user
    std::vector<RedirectEntry> app_name_redirect_preference_list; // beats database
    uint64_t delay_threshold = 0;                                 // bytes; 0 = any
    std::chrono::milliseconds delay_threshold_by_time{0};         // 0 = any
    bool prefer_lower_delay_standby = false;
    bool log_per_node_statement = false;
    bool notice_per_node_statement = false;

    // Behaviour
    bool lazy_begin = true;
    bool sequence_pin = true;
    std::vector<std::string> stateless_function_list; // as read_only_function_list
    int prepared_statement_cache_size = 256;          // server-side prepared statements kept per server connection
    int statement_cache_size = 10000;                 // classified statements kept per worker
    std::chrono::milliseconds relcache_expire{60000}; // catalog facts are read again after; 0 = on DDL only

    // Health
    std::chrono::milliseconds health_check_period{2000};
    std::chrono::milliseconds health_check_timeout{5000};
    int health_check_max_retries = 0;
    std::chrono::milliseconds health_check_retry_delay{1000};
    std::string health_check_user;
    std::string health_check_password;
    std::string health_check_database = "postgres";
    std::chrono::milliseconds sr_check_period{200}; // 0 = off
    std::string sr_check_user;                      // empty = health_check_user, its password with it
    std::string sr_check_password;
    std::string sr_check_database = "postgres";

    bool auto_failback = true;
    std::chrono::milliseconds auto_failback_interval{60000};

    // Failover
    std::chrono::milliseconds failover_confirm_time{3000};
    std::chrono::milliseconds startup_grace{60000};
    std::chrono::milliseconds failover_hold_timeout{60000}; // waiting for a primary
    int failover_hold_max_clients = 0;                      // that wait for one, over all workers; 0 = any
    uint64_t failover_hold_max_size = 256 << 20;            // bytes they have sent meanwhile; 0 = any
    uint64_t failover_require_lag_below = 0;                // bytes; 0 = any
    bool failover_require_stop = false;
    std::string cluster_admin_user; // empty = health_check_user, its password with it
    std::string cluster_admin_password;
    std::string cluster_admin_database = "postgres";
    std::string failover_command; // this and the other commands: for /bin/sh, with placeholders; empty = none
    std::string follow_primary_command;
    std::chrono::milliseconds failover_command_timeout{60000};
    std::string demote_command;
    bool switchover_via_sql = false;
    std::chrono::milliseconds switchover_drain_timeout{5000};
    std::string recovery_command;
    std::chrono::milliseconds recovery_timeout{0}; // 0 = none
    bool auto_recovery = false;
    std::string replication_user; // for a server that has no replication login of its own
    std::string replication_password;
    std::string restart_command;
    std::string backend_discovery; // see discovery_source.h; empty = none
    std::string backend_discovery_user;
    std::string backend_discovery_password;
    std::string backend_discovery_ca_file; // absolute; empty = the system's
    std::chrono::milliseconds backend_discovery_period{1000};
    std::vector<DiscoveredNode> members; // all that were ever told of, those among `backends` too

    // Watchdog
    bool use_watchdog = false;
    std::vector<PeerConfig> peers; // this one among them; ascending id
    int pgbalancer_node_id = -1;   // which of them this is; with use_watchdog never -1
    std::string wd_authkey;        // what the peers know each other by; empty = certificates
    std::string wd_former_authkey; // does as well, while wd_authkey is changed
    bool wd_ssl = false;           // they know each other by certificates
    std::string wd_ssl_cert;       // absolute, as the next two
    std::string wd_ssl_key;
    std::string wd_ssl_ca_cert;
    int wd_priority = 1;                                // of peers that have none of their own
    std::chrono::milliseconds wd_election_timeout{600}; // a leader that is silent for so long is replaced
    bool failover_when_quorum_exists = true;
    bool failover_require_consensus = true;
    bool no_quorum_reads = true; // without a majority in reach reads go on
    std::string delegate_ip;     // empty = none
    std::string delegate_device; // empty = the one whose network the address belongs to
    std::string if_up_cmd;       // for /bin/sh, as the others; empty = pgbalancer does it itself
    std::string if_down_cmd;
    std::string arping_cmd;
    std::string wd_escalation_command;
    std::string wd_de_escalation_command;
    std::vector<std::string> trusted_servers; // addresses of which one must answer; empty = nobody is asked

    // REST API
    bool enable_rest_api = true;
    uint16_t rest_api_port = 8080;
    std::string rest_api_hostname = "localhost"; // "*" = all addresses
    int rest_api_helios_port = 0;                // 0 = none
    int rest_api_patroni_port = 0;               // 0 = none; of node N: this + N
    std::string rest_api_patroni_scope = "pgbalancer";
    std::string rest_api_sql_user; // empty = no SQL over HTTP
    std::string rest_api_sql_password;
    std::string rest_api_sql_database; // empty = named as the user
    int rest_api_sql_max_connections = 8;
    int rest_api_sql_max_rows = 10000;
    uint64_t rest_api_sql_max_size = 8 << 20; // of an answer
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
    bool rest_api_log_requests = false;
    RequestLogLevel rest_api_log_level = RequestLogLevel::info;
    std::string rest_api_ssl_cert; // absolute; empty = plain HTTP
    std::string rest_api_ssl_key;
    std::string rest_api_ssl_ca_cert; // absolute; empty = clients need no certificate
    VerifyClient rest_api_ssl_verify_client = VerifyClient::required;

    // Files and log
    std::string pid_file_name; // absolute
    std::string pgbalancer_user;
    std::string work_dir; // absolute
    LogDestination log_destination = LogDestination::standard_error;
    std::string log_file; // absolute; used with log_destination = 'file'
    LogLevel log_min_messages = LogLevel::notice;
    bool log_connections = false;
    bool log_disconnections = false;

    PoolMode pool_mode_for(const std::string &database, const std::string &user) const;
    // The user that a client's server connections log in as. `database` empty: physical replication, which has none.
    const std::string &server_user_for(const std::string &database, const std::string &user) const;
    // This instance among `peers`; null: it is not said which one it is.
    const PeerConfig *own_peer() const {
        for (const PeerConfig &peer : peers) {
            if (peer.id == pgbalancer_node_id) {
                return &peer;
            }
        }
        return nullptr;
    }
    // It only votes: no client reaches it.
    bool is_witness() const { return use_watchdog && own_peer() != nullptr && own_peer()->witness; }
};

} // namespace pgbalancer
