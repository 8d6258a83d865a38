#include "bctl/commands.h"
#include "bctl/printable.h"
#include "config.h"

#include <algorithm>
#include <string_view>

namespace pgbalancer::bctl {

namespace {

// Keeps only the events about a change of the primary, a recovery, a restart or a schedule.
Attempt<Json> operations_of(const Attempt<Json> &history) {
    constexpr std::string_view types[] = {"failover", "switchover", "recovery",
                                          "restart",  "schedule",   "primary_changed"};
    if (!history || !history->member("events").is_array()) {
        return history ? Failure{.code = ExitCode::not_understood,
                                 .message = "unexpected response from the REST API: no events"}
                       : history.error();
    }
    Json kept = Json::array();
    for (const Json &event : history->member("events").elements()) {
        const auto type = event.member("type").string();
        if (type && std::ranges::find(types, *type) != std::end(types)) {
            kept.add(event);
        }
    }
    return Json::object({{"events", kept}});
}

} // namespace

ExitCode show_status(Session &session, const CommandLine &) {
    constexpr Field fields[] = {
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
        {"Pool in use", "pool.utilization_percent", Kind::percent},
        {"Waiting clients", "pool.waiting_clients", Kind::number},
        {"Queries per second", "performance.queries_per_second", Kind::number},
        {"Mean response time", "performance.avg_response_time_ms", Kind::milliseconds},
        {"Error rate", "performance.error_rate", Kind::number},
        {"Watchdog", "watchdog.enabled", Kind::yes_no},
        {"Watchdog state", "watchdog.state"},
        {"Watchdog quorum", "watchdog.quorum", Kind::yes_no},
        {"Maintenance", "maintenance", Kind::yes_no},
    };
    return session.show_record(session.api().get("status"), fields);
}

ExitCode show_version(Session &session, const CommandLine &) {
    const auto status = session.api().get("status");
    const auto server = status ? status->member("server").member("version").string() : std::nullopt;
    const ExitCode shown =
        session.print("bctl " PGBALANCER_VERSION "\n" + (server ? printable(*server) + "\n" : std::string()));
    return status || shown != ExitCode::done ? shown : session.fail(status.error());
}

ExitCode show_health(Session &session, const CommandLine &) {
    constexpr Field fields[] = {
        {"Health", "status", Kind::state},
        {"Reason", "reason"},
        {"Version", "version"},
        {"Uptime", "uptime_seconds", Kind::seconds},
        {"Servers up", "nodes_up", Kind::number},
        {"Servers down", "nodes_down", Kind::number},
        {"Primary", "primary_node", Kind::number},
        {"Maintenance", "maintenance", Kind::yes_no},
    };
    constexpr long kDownStatus = 503;
    const auto answer = session.api().get("health", kDownStatus);
    const ExitCode shown = session.show_record(answer, fields);
    if (shown != ExitCode::done) {
        return shown;
    }
    const auto status = answer->member("status").string();
    return status == "ok" ? ExitCode::done : status == "degraded" ? ExitCode::degraded : ExitCode::down;
}

ExitCode show_forecast(Session &session, const CommandLine &) {
    constexpr Field fields[] = {
        {"Ready for failover", "ready", Kind::yes_no},
        {"Obstacle", "obstacle"},
        {"Primary", "primary", Kind::number},
        {"Standby to promote", "successor", Kind::number},
        {"WAL that would be lost", "lost_bytes", Kind::bytes},
        {"Sessions would wait", "wait_seconds", Kind::seconds},
        {"Sessions that would end", "sessions_ended", Kind::number},
        {"Transactions that would fail", "transactions_failed", Kind::number},
        {"Remarks", "remarks", Kind::any},
        {"Maintenance", "maintenance", Kind::yes_no},
    };
    constexpr Field nodes[] = {{"ID", "node_id", Kind::number},
                               {"HOST", "hostname"},
                               {"PORT", "port", Kind::number},
                               {"LACKS", "lost_bytes", Kind::bytes},
                               {"TO REPLAY", "replay_bytes", Kind::bytes},
                               {"WHY, OR WHY NOT", "reason"}};
    constexpr Field sessions[] = {
        {"SESSIONS", "sessions", Kind::number}, {"APPLICATION", "application_name"}, {"WHY THEY END", "reason"}};
    const auto answer = session.api().get("failover/forecast");
    const ExitCode shown = session.show_record(answer, fields);
    if (shown != ExitCode::done || session.look().reader == Reader::program) {
        return shown;
    }
    session.print("\n");
    const ExitCode listed = session.show_rows(answer, "nodes", nodes);
    if (listed != ExitCode::done || answer->member("sessions").size() == 0) {
        return listed;
    }
    session.print("\n");
    return session.show_rows(answer, "sessions", sessions);
}

ExitCode list_routing_tables(Session &session, const CommandLine &) {
    constexpr Field fields[] = {{"DATABASE", "database"}, {"TABLE", "table"}, {"READS", "reads", Kind::number}};
    return session.show_rows(session.api().get("routing/tables"), "tables", fields);
}

ExitCode show_history(Session &session, const CommandLine &) {
    constexpr Field fields[] = {
        {"TIME", "timestamp"},
        {"TYPE", "type"},
        {"OLD PRIMARY", "old_primary", Kind::number},
        {"NEW PRIMARY", "new_primary", Kind::number},
        {"TOOK", "duration_seconds", Kind::seconds},
        {"EPOCH", "epoch", Kind::number},
        {"WHY", "reason"},
    };
    return session.show_rows(operations_of(session.api().get("failover/history")), "events", fields);
}

} // namespace pgbalancer::bctl
