// fields.h: the fields that the commands show. Add a new field at the end of its list, because scripts count columns.
#pragma once

#include "bctl/output.h"

namespace pgbalancer::bctl {

inline constexpr Field kStatusFields[] = {
    {"Version", "server.version"},
    {"Uptime", "server.uptime_seconds", Kind::seconds},
    {"Servers up", "backends.up", Kind::number},
    {"Servers in total", "backends.total", Kind::number},
    {"Primaries", "backends.primary", Kind::number},
    {"Standbys", "backends.standby", Kind::number},
    {"Pool mode", "pool.mode"},
    {"Paused", "pool.paused", Kind::yes_no},
    {"Workers", "pool.processes", Kind::number},
    {"Server connections in use", "pool.active_connections", Kind::number},
    {"Server connections open", "pool.open_connections", Kind::number},
    {"Total capacity in use", "pool.utilization_percent", Kind::percent},
    {"Waiting clients", "pool.waiting_clients", Kind::number},
    {"Queries per second", "performance.queries_per_second", Kind::number},
    {"Mean response time", "performance.avg_response_time_ms", Kind::milliseconds},
    {"Error rate", "performance.error_rate", Kind::number},
    {"Watchdog", "watchdog.enabled", Kind::yes_no},
    {"Watchdog state", "watchdog.state"},
    {"Watchdog quorum", "watchdog.quorum", Kind::yes_no},
    {"Maintenance", "maintenance", Kind::yes_no},
    {"Peers via database", "peers_via_database", Kind::number},
    {"Fullest pool", "pool.fullest.summary"},
    {"Fullest pool in use", "pool.fullest.utilization_percent", Kind::percent},
    {"Relayed TLS clients", "pool.relayed_clients", Kind::number},
};
inline constexpr Field kInstanceFields[] = {
    {"OTHER INSTANCE", "name"},
    {"ADDRESS", "address"},
    {"USER", "user"},
    {"WATCHDOG", "watchdog", Kind::yes_no},
};
inline constexpr Field kHealthFields[] = {
    {"Health", "status", Kind::state},
    {"Reason", "reason"},
    {"Version", "version"},
    {"Uptime", "uptime_seconds", Kind::seconds},
    {"Servers up", "nodes_up", Kind::number},
    {"Servers down", "nodes_down", Kind::number},
    {"Primary", "primary_node", Kind::number},
    {"Maintenance", "maintenance", Kind::yes_no},
};
inline constexpr Field kNodeListFields[] = {
    {"ID", "node_id", Kind::number},
    {"HOST", "hostname"},
    {"PORT", "port", Kind::number},
    {"ROLE", "role"},
    {"STATUS", "status", Kind::state},
    {"WEIGHT", "weight", Kind::number},
    {"SELECTS", "select_cnt", Kind::number},
    {"IN USE", "connections.active", Kind::number},
    {"OPEN", "connections.total", Kind::number},
    {"BEHIND", "replication_delay", Kind::bytes},
    {"REPLICATION", "replication_state"},
    {"TAKES WRITES", "takes_writes", Kind::yes_no},
    {"REMARK", "remark"},
    {"SYNC", "synchronous", Kind::yes_no},
};
inline constexpr Field kNodeFields[] = {
    {"ID", "node_id", Kind::number},
    {"Host", "hostname"},
    {"Port", "port", Kind::number},
    {"Role", "role"},
    {"Status", "status", Kind::state},
    {"Since", "last_status_change"},
    {"Last error", "last_error"},
    {"Weight", "weight", Kind::number},
    {"Server version", "server_version", Kind::any},
    {"Timeline", "timeline", Kind::number},
    {"Position", "lsn"},
    {"Lag in bytes", "replication_delay", Kind::bytes},
    {"Lag in time", "replication_delay_seconds", Kind::seconds},
    {"Replication", "replication_state"},
    {"Synchronous", "replication_sync_state"},
    {"Connections in use", "connections.active", Kind::number},
    {"Connections idle", "connections.idle", Kind::number},
    {"Selects", "select_cnt", Kind::number},
    {"Queries", "stats.queries_total", Kind::number},
    {"Queries per second", "stats.queries_per_second", Kind::number},
    {"Mean response time", "stats.avg_response_time_ms", Kind::milliseconds},
    {"Last check", "health.last_check"},
    {"Check duration", "health.latency_ms", Kind::milliseconds},
    {"Failed checks in a row", "health.consecutive_failures", Kind::number},
    {"Remark", "remark"},
    {"Accepts writes", "takes_writes", Kind::yes_no},
    {"Tags", "tags", Kind::any},
};
inline constexpr Field kScheduleFields[] = {
    {"NUMBER", "schedule_id", Kind::number},
    {"WHAT", "type"},
    {"AT", "at"},
    {"ID", "node_id", Kind::number},
    {"SUCCESSOR", "candidate", Kind::number},
    {"IF PENDING", "if_pending", Kind::yes_no},
    {"IF ROLE", "if_role"},
    {"IF OLDER THAN", "if_older_than"},
};
inline constexpr Field kProcessFields[] = {
    {"PID", "pool_pid", Kind::number},
    {"START", "start_time"},
    {"CLIENTS", "clients", Kind::number},
    {"DATABASE", "database"},
    {"USER", "username"},
    {"NODE", "backend_id", Kind::number},
    {"LENT", "pool_counter", Kind::number},
    {"OPENED", "create_time"},
    {"CONNECTED", "connected", Kind::yes_no},
};
inline constexpr Field kSessionFields[] = {
    {"ID", "id", Kind::number},
    {"ADDRESS", "address"},
    {"USER", "user"},
    {"DATABASE", "database"},
    {"APPLICATION", "application"},
    {"STATE", "state"},
    {"DETAIL", "detail"},
    {"FOR", "seconds", Kind::seconds},
    {"NODE", "node", Kind::number},
    {"SERVER PID", "server_pid", Kind::number},
    {"LAST STATEMENT", "statement"},
};
inline constexpr Field kPoolFields[] = {
    {"Mode", "mode"},
    {"Workers", "num_init_children", Kind::number},
    {"Connections per worker", "max_pool", Kind::number},
    {"Connections in total", "total_capacity", Kind::number},
    {"In use", "active_connections", Kind::number},
    {"Open", "open_connections", Kind::number},
    {"Total capacity in use", "utilization_percent", Kind::percent},
    {"Connections reused", "cache_hits", Kind::number},
    {"Connections opened", "cache_misses", Kind::number},
    {"Hit rate", "cache_hit_rate", Kind::percent},
    {"Clients", "clients", Kind::number},
    {"Waiting clients", "waiting_clients", Kind::number},
    {"Longest wait", "max_wait_ms", Kind::milliseconds},
    {"Fullest pool", "fullest.summary"},
    {"Fullest pool in use", "fullest.utilization_percent", Kind::percent},
};
inline constexpr Field kPoolListFields[] = {
    {"DATABASE", "database"},
    {"USER", "user"},
    {"IN USE", "active_connections", Kind::number},
    {"OPEN", "open_connections", Kind::number},
    {"LIMIT", "limit", Kind::number},
    {"LIMITED BY", "limit_name"},
    {"FULL", "utilization_percent", Kind::percent},
    {"CLIENTS", "clients", Kind::number},
    {"WAITING", "waiting_clients", Kind::number},
    {"LONGEST WAIT", "max_wait_ms", Kind::milliseconds},
};
inline constexpr Field kRoutingTableFields[] = {
    {"DATABASE", "database"}, {"TABLE", "table"}, {"READS", "reads", Kind::number}};
inline constexpr Field kWatchdogFields[] = {
    {"Enabled", "enabled", Kind::yes_no},
    {"State", "state", Kind::state},
    {"Quorum", "quorum", Kind::yes_no},
    {"Term", "term", Kind::number},
    {"Leader", "leader"},
    {"Virtual address", "virtual_ip"},
    {"Virtual address is here", "vip_active", Kind::yes_no},
    {"Why there is no leader", "reason"},
    {"Refused peer", "kept_out"},
    {"Since", "since"},
    {"Leader's number", "leader_id", Kind::number},
    {"Own number", "node_id", Kind::number},
    {"Accepts writes", "writes", Kind::yes_no},
    {"Agreed revision", "revision", Kind::number},
    {"Cut off from the others", "cut_off", Kind::yes_no},
    {"Refuses writes since", "refuses_writes_since"},
};
inline constexpr Field kPeerFields[] = {
    {"ID", "node_id", Kind::number},
    {"HOST", "hostname"},
    {"PORT", "port", Kind::number},
    {"STATUS", "status", Kind::state},
    {"HAS ADDRESS", "has_virtual_ip", Kind::yes_no},
    {"SILENT FOR", "silent_seconds", Kind::seconds},
    {"VOTES", "votes", Kind::yes_no},
    {"WITNESS", "witness", Kind::yes_no},
    {"PRIORITY", "priority", Kind::number},
    {"VERSION", "version"},
    {"SERVERS LOST", "lost_nodes", Kind::any},
    {"CLOCK AHEAD", "clock_ahead_seconds", Kind::seconds},
    {"NOT IN FORCE", "gap"},
    {"CUT OFF", "cut_off", Kind::yes_no},
};
inline constexpr Field kParameterFields[] = {
    {"NAME", "name"},
    {"VALUE", "value", Kind::any},
    {"DEFAULT", "default", Kind::any},
    {"SOURCE", "source"},
    {"RELOADABLE", "reloadable", Kind::yes_no},
    {"WAITS FOR RESTART", "pending_restart", Kind::yes_no},
};
inline constexpr Field kMaintenanceFields[] = {{"Maintenance", "enabled", Kind::yes_no}, {"Since", "since"}};
inline constexpr Field kForecastFields[] = {
    {"Ready for failover", "ready", Kind::yes_no},
    {"Obstacle", "obstacle"},
    {"Primary", "primary", Kind::number},
    {"Standby to promote", "successor", Kind::number},
    {"WAL that would be lost", "lost_bytes", Kind::bytes},
    {"Sessions would wait", "wait_seconds", Kind::seconds},
    {"Sessions that would end", "sessions_ended", Kind::number},
    {"Transactions that would fail", "transactions_failed", Kind::number},
    {"Remarks", "remarks", Kind::lines},
    {"Maintenance", "maintenance", Kind::yes_no},
};
inline constexpr Field kForecastNodeFields[] = {
    {"ID", "node_id", Kind::number},
    {"HOST", "hostname"},
    {"PORT", "port", Kind::number},
    {"LACKS", "lost_bytes", Kind::bytes},
    {"TO REPLAY", "replay_bytes", Kind::bytes},
    {"WHY, OR WHY NOT", "reason"},
};
inline constexpr Field kForecastSessionFields[] = {
    {"SESSIONS", "sessions", Kind::number}, {"APPLICATION", "application_name"}, {"WHY THEY END", "reason"}};
inline constexpr Field kHistoryFields[] = {
    {"TIME", "timestamp"},
    {"TYPE", "type"},
    {"OLD PRIMARY", "old_primary", Kind::number},
    {"NEW PRIMARY", "new_primary", Kind::number},
    {"TOOK", "duration_seconds", Kind::seconds},
    {"EPOCH", "epoch", Kind::number},
    {"WHY", "reason"},
};
inline constexpr Field kOperationFields[] = {
    {"NUMBER", "operation_id", Kind::number},
    {"TYPE", "type"},
    {"STATUS", "status"},
    {"NODE", "node_id", Kind::number},
    {"BEGAN", "start_time"},
    {"TOOK", "duration_seconds", Kind::seconds},
    {"HELD", "held_seconds", Kind::seconds},
    {"PERCENT", "percent", Kind::number},
    {"PHASE", "phase"},
    {"OUTCOME", "message"},
};
inline constexpr Field kEventFields[] = {
    {"TIME", "timestamp"},
    {"TYPE", "type"},
    {"NODE", "node_id", Kind::number},
    {"WHAT", "reason"},
};
inline constexpr Field kAccountFields[] = {{"NAME", "name"}, {"ROLE", "role"}};

} // namespace pgbalancer::bctl
