#include "cli/setup/server_portrait.h"

#include "common/number_text.h"
#include "common/words.h"

namespace pgbalancer {

namespace {

// Reads restricted settings from pg_settings, which omits what the user may not see. current_setting() would fail.
const char *const kPortraitQuestion =
    "SELECT pg_catalog.pg_is_in_recovery(), (SELECT system_identifier FROM pg_catalog.pg_control_system()), "
    "extract(epoch FROM pg_catalog.pg_postmaster_start_time())::text || ' ' || pg_catalog.current_setting('port'), "
    "pg_catalog.inet_client_addr() IS NOT DISTINCT FROM pg_catalog.inet_server_addr(), "
    "pg_catalog.current_setting('is_superuser') = 'on', pg_catalog.host(pg_catalog.inet_client_addr()), "
    "(SELECT setting FROM pg_catalog.pg_settings WHERE name = 'data_directory'), "
    "(SELECT setting FROM pg_catalog.pg_settings WHERE name = 'hba_file'), "
    "(SELECT setting FROM pg_catalog.pg_settings WHERE name = 'listen_addresses'), "
    "(SELECT setting FROM pg_catalog.pg_settings WHERE name = 'unix_socket_directories'), "
    "w.sender_host, w.sender_port, w.conninfo, "
    "CASE WHEN pg_catalog.pg_is_in_recovery() THEN '' "
    "ELSE pg_catalog.substr(pg_catalog.pg_walfile_name(pg_catalog.pg_current_wal_lsn()), 1, 8) END "
    "FROM (SELECT) one LEFT JOIN pg_catalog.pg_stat_wal_receiver w ON true";

enum PortraitColumn : size_t {
    kInRecovery,
    kCluster,
    kInstance,
    kIsHere,
    kBySuperuser,
    kOwnAddress,
    kDataDirectory,
    kHbaFile,
    kListenAddresses,
    kSocketDirectories,
    kSenderHost,
    kSenderPort,
    kReceiverConninfo,
    kTimeline
};

// Lists the standbys, without backup tools and logical subscribers. An unprivileged user gets rows without details.
const char *const kReplicasQuestion =
    "SELECT pg_catalog.host(r.client_addr), r.application_name FROM pg_catalog.pg_stat_replication r "
    "LEFT JOIN pg_catalog.pg_replication_slots s ON s.active_pid = r.pid "
    "WHERE s.slot_type IS DISTINCT FROM 'logical' AND coalesce(r.state, 'streaming') IN ('streaming', 'catchup') "
    "AND coalesce(r.application_name, '') !~ '^(pg_basebackup|pg_receivewal|barman|pgbackrest)' ORDER BY 1, 2";

// Tests whether all users can log in and replicate over the socket by password. Debian's default uses peer instead.
const char *const kSocketRulesQuestion =
    "SELECT bool_and(auth_method IN ('scram-sha-256', 'md5', 'password', 'trust')) "
    "AND bool_or('all' = ANY (database) AND 'all' = ANY (user_name)) "
    "AND bool_or('replication' = ANY (database) AND 'all' = ANY (user_name)) "
    "FROM pg_catalog.pg_hba_file_rules WHERE type = 'local' AND error IS NULL";

const char *const kManagerQuestion =
    "SELECT CASE WHEN EXISTS (SELECT FROM pg_catalog.pg_stat_activity WHERE application_name LIKE 'Patroni%') "
    "THEN 'Patroni' "
    "WHEN EXISTS (SELECT FROM pg_catalog.pg_roles WHERE rolname = 'pgautofailover_replicator') "
    "THEN 'pg_auto_failover' "
    "WHEN EXISTS (SELECT FROM pg_catalog.pg_stat_activity WHERE application_name LIKE 'repmgr%') OR "
    "EXISTS (SELECT FROM pg_catalog.pg_settings WHERE name = 'shared_preload_libraries' AND setting LIKE '%repmgr%') "
    "THEN 'repmgr' "
    "WHEN EXISTS (SELECT FROM pg_catalog.pg_settings WHERE name LIKE 'cnpg.%') THEN 'CloudNativePG' "
    "WHEN EXISTS (SELECT FROM pg_catalog.pg_roles WHERE rolname IN "
    "('rds_superuser', 'azure_pg_admin', 'cloudsqlsuperuser', 'alloydbsuperuser')) THEN 'the provider' END";

// Returns the name that libpq sends: application_name, or else the last fallback_application_name.
std::string name_in(const std::string &conninfo) {
    std::string fallback;
    const auto options = options_in(conninfo);
    for (const ConninfoOption &option : options ? *options : std::vector<ConninfoOption>()) {
        if (option.keyword == "application_name" && !option.value.empty()) {
            return option.value;
        }
        fallback = option.keyword == "fallback_application_name" ? option.value : fallback;
    }
    return fallback;
}

} // namespace

Result<ServerPortrait> portray(const ServerLink &link) {
    const auto answer = link.ask(kPortraitQuestion);
    const auto replicas = answer ? link.ask(kReplicasQuestion) : answer;
    if (!replicas) {
        return replicas.error();
    }
    const std::vector<std::string> &row = answer->front();
    ServerPortrait portrait{.address = link.address(),
                            .cluster = row[kCluster],
                            .instance = row[kCluster] + " " + row[kInstance],
                            .timeline = number_or_zero<uint32_t>(row[kTimeline], 16),
                            .in_recovery = row[kInRecovery] == "t",
                            .is_here = row[kIsHere] == "t",
                            .asked_by_superuser = row[kBySuperuser] == "t",
                            .own_address = row[kOwnAddress],
                            .data_directory = row[kDataDirectory],
                            .hba_file = row[kHbaFile],
                            .listen_addresses = row[kListenAddresses],
                            .socket_directories = {},
                            .source = {.host = row[kSenderHost], .port = number_or_zero<uint16_t>(row[kSenderPort])},
                            .application_name = name_in(row[kReceiverConninfo]),
                            .replicas = {}};
    for (std::string_view rest = row[kSocketDirectories]; !rest.empty();) {
        portrait.socket_directories.emplace_back(trimmed(take_until(rest, ',')));
    }
    if (portrait.is_here && portrait.asked_by_superuser) { // only a superuser may read pg_hba_file_rules
        const auto rules = link.ask(kSocketRulesQuestion);
        portrait.sockets_for_all = rules && rules->front().front() == "t";
    }
    for (const std::vector<std::string> &replica : *replicas) {
        portrait.replicas.push_back({.host = replica[0], .name = replica[1]});
    }
    return portrait;
}

std::string cluster_manager_at(const ServerLink &link) {
    const auto answer = link.ask(kManagerQuestion);
    return answer ? answer->front().front() : std::string();
}

} // namespace pgbalancer
