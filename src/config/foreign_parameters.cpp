#include "config/foreign_parameters.h"

#include "common/text.h"

#include <algorithm>
#include <iterator>

namespace pgbalancer {

namespace {

using enum ImportAction;
using enum ForeignProgram;

constexpr std::string_view kAlwaysWritten = "log lines already include this information";
constexpr std::string_view kFixedForm = "log lines have a fixed form, as text or as JSON (log_format)";
constexpr std::string_view kRotation = "use logrotate and SIGUSR1 to rotate the log";
constexpr std::string_view kWorkers = "each worker serves many clients and runs permanently";
constexpr std::string_view kAcceptedAtOnce = "clients are accepted at once, up to max_client_conn";
constexpr std::string_view kParsed = "pgbalancer parses statements, so white space and comments need no setting";
constexpr std::string_view kCatalogCache = "pgbalancer manages its catalog cache automatically";
constexpr std::string_view kReplication = "this parameter is for replication_mode, which is not supported";
constexpr std::string_view kParallel = "this parameter is for parallel_mode, which is not supported";
constexpr std::string_view kQueryCache = "pgbalancer has no query cache";
constexpr std::string_view kPcp = "the REST API and bctl replace PCP";
constexpr std::string_view kLostConnection =
    "a lost connection triggers a health check, and failover starts after failover_confirm_time";
constexpr std::string_view kRecovery = "recovery uses recovery_command and cluster_admin_user instead";
constexpr std::string_view kWatchdog = "the pgbalancers monitor each other automatically";
constexpr std::string_view kAddress = "pgbalancer sets the virtual IP address without external programs";
constexpr std::string_view kOneFile = "include directives are not supported: put all parameters in one file";
constexpr std::string_view kNoStandbys =
    "pgbalancer sends writes only to the primary, so servers that are not standbys would miss them";

// clang-format off
constexpr ForeignParameter kForeign[] = {
    // --- pgpool-II: connections and processes ---
    {"socket_dir", pgpool, translated, "unix_socket_directories", ""},
    {"backend_socket_dir", pgpool, obsolete, "", "set backend_hostnameN to the socket directory instead"},
    {"allow_inet_domain_socket", pgpool, translated, "", "to disable TCP, set listen_addresses = ''"},
    {"reserved_connections", pgpool, translated, "", "use max_client_conn to limit the number of clients", "0"},
    {"child_life_time", pgpool, obsolete, "", kWorkers},
    {"child_max_connections", pgpool, obsolete, "", kWorkers},
    {"process_management_mode", pgpool, obsolete, "", kWorkers},
    {"process_management_strategy", pgpool, obsolete, "", kWorkers},
    {"min_spare_children", pgpool, obsolete, "", kWorkers},
    {"max_spare_children", pgpool, obsolete, "", kWorkers},
    {"listen_backlog_multiplier", pgpool, obsolete, "", kAcceptedAtOnce},
    {"serialize_accept", pgpool, obsolete, "", kAcceptedAtOnce},
    {"connection_cache", pgpool, missing, "", "server connections are always pooled; the closest alternative is pool_mode = session", "on"},
    {"reset_query_list", pgpool, obsolete, "", "pgbalancer resets session state automatically"},
    {"include", postgresql, translated, "", kOneFile},
    {"include_if_exists", postgresql, translated, "", kOneFile},
    {"include_dir", postgresql, translated, "", kOneFile},

    // --- pgpool-II: load balancing ---
    {"white_function_list", pgpool, translated, "read_only_function_list", "", ""},
    {"black_function_list", pgpool, translated, "write_function_list", "", ""},
    {"black_query_pattern_list", pgpool, translated, "primary_routing_query_pattern_list", "", ""},
    {"ignore_leading_white_space", pgpool, obsolete, "", kParsed},
    {"allow_sql_comments", pgpool, obsolete, "", kParsed},
    {"check_temp_table", pgpool, obsolete, "", "pgbalancer always detects temporary and unlogged tables"},
    {"check_unlogged_table", pgpool, obsolete, "", "pgbalancer always detects temporary and unlogged tables"},
    {"relcache_size", pgpool, obsolete, "", kCatalogCache},
    {"enable_shared_relcache", pgpool, obsolete, "", kCatalogCache},
    {"relcache_query_target", pgpool, obsolete, "", "pgbalancer chooses the node for catalog queries automatically"},
    {"dml_adaptive_object_relationship_list", pgpool, missing, "", "use read_your_writes or disable_load_balance_on_write instead", ""},

    // --- pgpool-II: modes ---
    {"replication_mode", pgpool, refused, "", kNoStandbys, "off"},
    {"replicate_select", pgpool, obsolete, "", kReplication},
    {"backend_clustering_mode", pgpool, refused, "", "only streaming replication is supported; with other modes, writes would reach only one server", "streaming_replication"},
    {"master_slave_mode", pgpool, refused, "", "when this parameter and replication_mode are off, pgpool-II uses only node 0; pgbalancer uses all nodes", "on"},
    {"master_slave_sub_mode", pgpool, refused, "", "only streaming replication is supported", "stream"},
    {"parallel_mode", pgpool, refused, "", "parallel mode is not supported; pgpool-II also removed it in 3.4", "off"},
    {"insert_lock", pgpool, obsolete, "", kReplication},
    {"lobj_lock_table", pgpool, obsolete, "", kReplication},
    {"replication_stop_on_mismatch", pgpool, obsolete, "", kReplication},
    {"replication_timeout", pgpool, obsolete, "", kReplication},
    {"failover_if_affected_tuples_mismatch", pgpool, obsolete, "", kReplication},
    {"recovery_2nd_stage_command", pgpool, obsolete, "", kReplication},
    {"system_db_*", pgpool, obsolete, "", kParallel},
    {"pgpool2_hostname", pgpool, obsolete, "", kParallel},
    {"enable_query_cache", pgpool, missing, "", kQueryCache, "off"},
    {"memory_cache_enabled", pgpool, missing, "", "pgbalancer has no query cache, so the load on the servers may rise", "off"},
    {"memqcache_*", pgpool, obsolete, "", kQueryCache},
    {"white_memqcache_table_list", pgpool, obsolete, "", kQueryCache},
    {"black_memqcache_table_list", pgpool, obsolete, "", kQueryCache},
    {"cache_safe_memqcache_table_list", pgpool, obsolete, "", kQueryCache},
    {"cache_unsafe_memqcache_table_list", pgpool, obsolete, "", kQueryCache},
    {"clear_memqcache_on_escalation", pgpool, obsolete, "", kQueryCache},

    // --- pgpool-II: logins ---
    {"allow_clear_text_frontend_auth", pgpool, translated, "", "set auth_user for users who are not in pool_passwd; see 'Passwords from the servers' in SECURITY.md", "off"},
    {"ssl_ca_cert_dir", pgpool, missing, "", "put all certificate authorities in one file and set ssl_ca_cert", ""},

    // --- pgpool-II: PCP ---
    {"pcp_listen_addresses", pgpool, translated, "", "the REST API and bctl replace PCP: set rest_api_hostname instead", "localhost"},
    {"pcp_port", pgpool, obsolete, "", kPcp},
    {"pcp_socket_dir", pgpool, obsolete, "", kPcp},
    {"pcp_timeout", pgpool, obsolete, "", kPcp},

    // --- pgpool-II: health and failover ---
    {"follow_master_command", pgpool, translated, "follow_primary_command", ""},
    {"failback_command", pgpool, missing, "", "pgbalancer runs no command when a node comes back; the REST API reports an event instead", ""},
    {"fail_over_on_backend_error", pgpool, obsolete, "", kLostConnection},
    {"failover_on_backend_error", pgpool, obsolete, "", kLostConnection},
    {"failover_on_backend_shutdown", pgpool, obsolete, "", kLostConnection},
    {"detach_false_primary", pgpool, obsolete, "", "pgbalancer always quarantines a second primary"},
    {"search_primary_node_timeout", pgpool, obsolete, "", "pgbalancer never stops looking for the primary; clients wait for up to failover_hold_timeout"},
    {"recovery_1st_stage_command", pgpool, missing, "", "set recovery_command instead, which runs on pgbalancer's machine; see 'Recovery' in FAILOVER.md", ""},
    {"recovery_user", pgpool, obsolete, "", kRecovery},
    {"recovery_password", pgpool, obsolete, "", kRecovery},
    {"recovery_database", pgpool, obsolete, "", kRecovery},
    {"recovery_timeout", pgpool, obsolete, "", "in pgpool-II, recovery_timeout limits only two short waits, but in pgbalancer it would limit the whole recovery_command"},
    {"client_idle_limit_in_recovery", pgpool, obsolete, "", "a recovery does not disconnect clients"},

    // --- pgpool-II: watchdog ---
    {"pgpool_node_id", pgpool, translated, "pgbalancer_node_id", ""},
    {"pgpool_port", pgpool, translated, "pgbalancer_port", ""},
    {"wd_hostname", pgpool, translated, "hostname", ""},
    {"other_pgpool_hostname", pgpool, translated, "hostname", ""},
    {"other_pgpool_port", pgpool, translated, "pgbalancer_port", ""},
    {"other_wd_port", pgpool, translated, "wd_port", ""},
    {"ping_path", pgpool, obsolete, "", "pgbalancer pings trusted_servers without an external program"},
    {"trusted_server_command", pgpool, obsolete, "", "pgbalancer pings trusted_servers without an external program"},
    {"if_cmd_path", pgpool, obsolete, "", kAddress},
    {"ifconfig_path", pgpool, obsolete, "", kAddress},
    {"arping_path", pgpool, obsolete, "", kAddress},
    {"allow_multiple_failover_requests_from_node", pgpool, obsolete, "", "each pgbalancer has one vote on a failover"},
    {"enable_consensus_with_half_votes", pgpool, missing, "", "a quorum needs more than half of the votes: add another pgbalancer or a witness (wd_witnessN)", "off"},
    {"wd_monitoring_interfaces_list", pgpool, obsolete, "", kWatchdog},
    {"wd_ipc_socket_dir", pgpool, obsolete, "", kWatchdog},
    {"wd_lifecheck_method", pgpool, obsolete, "", kWatchdog},
    {"wd_interval", pgpool, obsolete, "", kWatchdog},
    {"wd_heartbeat_port", pgpool, obsolete, "", kWatchdog},
    {"wd_heartbeat_keepalive", pgpool, obsolete, "", kWatchdog},
    {"wd_heartbeat_deadtime", pgpool, obsolete, "", kWatchdog},
    {"wd_life_point", pgpool, obsolete, "", kWatchdog},
    {"wd_lifecheck_query", pgpool, obsolete, "", kWatchdog},
    {"wd_lifecheck_dbname", pgpool, obsolete, "", kWatchdog},
    {"wd_lifecheck_user", pgpool, obsolete, "", kWatchdog},
    {"wd_lifecheck_password", pgpool, obsolete, "", kWatchdog},
    {"wd_remove_shutdown_nodes", pgpool, obsolete, "", kWatchdog},
    {"wd_lost_node_removal_timeout", pgpool, obsolete, "", kWatchdog},
    {"wd_no_show_node_removal_timeout", pgpool, obsolete, "", kWatchdog},
    {"heartbeat_*", pgpool, obsolete, "", kWatchdog},

    // --- pgpool-II: log ---
    {"pid_file_name", pgpool, obsolete, "", "pgbalancer uses its own PID file, so that pgpool-II can keep running"},
    {"work_dir", pgpool, obsolete, "", "pgbalancer uses its own working directory"},
    {"logdir", pgpool, obsolete, "", "pgbalancer keeps its state in work_dir"},
    {"log_statement", pgpool, translated, "log_per_node_statement", "", "off"},
    {"print_timestamp", pgpool, obsolete, "", kAlwaysWritten},
    {"print_user", pgpool, obsolete, "", kAlwaysWritten},
    {"log_line_prefix", pgpool, obsolete, "", kFixedForm},
    {"log_error_verbosity", pgpool, obsolete, "", kFixedForm},
    {"log_hostname", pgpool, obsolete, "", "pgbalancer logs client addresses, not host names", "off"},
    {"log_standby_delay", pgpool, obsolete, "", "SHOW POOL_NODES and the metrics report replication lag"},
    {"log_client_messages", pgpool, missing, "", "pgbalancer does not log protocol messages", "off"},
    {"log_backend_messages", pgpool, missing, "", "pgbalancer does not log protocol messages", "none"},
    {"log_pcp_processes", pgpool, obsolete, "", kPcp},
    {"client_min_messages", pgpool, obsolete, "", "clients can set client_min_messages in their own sessions"},
    {"debug_level", pgpool, translated, "", "set log_min_messages = debug for more detail", "0"},
    {"syslog_facility", pgpool, translated, "syslog_facility", "", "LOCAL0"},
    {"syslog_ident", pgpool, translated, "syslog_ident", "", "pgpool"},
    {"logging_collector", pgpool, translated, "", "set log_destination = file and log_file instead", "off"},
    {"log_directory", pgpool, translated, "", "set log_file to the full path instead"},
    {"log_filename", pgpool, translated, "", "set log_file to the full path instead"},
    {"log_file_mode", pgpool, obsolete, "", kRotation},
    {"log_rotation_age", pgpool, obsolete, "", kRotation},
    {"log_rotation_size", pgpool, obsolete, "", kRotation},
    {"log_truncate_on_rotation", pgpool, obsolete, "", kRotation},

    // --- PostgreSQL ---
    {"ssl_cert_file", postgresql, translated, "ssl_cert", ""},
    {"ssl_key_file", postgresql, translated, "ssl_key", ""},
    {"ssl_ca_file", postgresql, translated, "ssl_ca_cert", ""},
    {"ssl_groups", postgresql, translated, "ssl_ecdh_curve", ""},
};
// clang-format on

std::string_view without_number(std::string_view name) {
    return name.substr(0, name.find_last_not_of("0123456789") + 1);
}

bool fits(std::string_view known, std::string_view name) {
    return known.ends_with('*')
               ? equals_ignoring_case(known.substr(0, known.size() - 1), name.substr(0, known.size() - 1))
               : equals_ignoring_case(known, name) || equals_ignoring_case(known, without_number(name));
}

} // namespace

std::span<const ForeignParameter> foreign_parameters() { return kForeign; }

const ForeignParameter *find_foreign_parameter(std::string_view name, std::optional<ForeignProgram> program) {
    const auto *found = std::ranges::find_if(kForeign, [&](const ForeignParameter &row) {
        return (!program || row.program == *program) && fits(row.name, name);
    });
    return found == std::end(kForeign) ? nullptr : found;
}

std::string_view name_of(ForeignProgram program) {
    return program == pgpool ? "pgpool-II" : program == pgbouncer ? "pgbouncer" : "PostgreSQL";
}

bool is_pgbouncer_text(std::string_view text) {
    while (!text.empty()) {
        const std::string_view line = trimmed(take_until(text, '\n'));
        if (equals_ignoring_case(line.substr(0, 11), "[databases]") ||
            equals_ignoring_case(line.substr(0, 11), "[pgbouncer]") || line.starts_with("%include")) {
            return true;
        }
    }
    return false;
}

} // namespace pgbalancer
