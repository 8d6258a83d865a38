#include "bctl/commands.h"
#include "bctl/operation.h"
#include "common/number_text.h"

namespace pgbalancer::bctl {

namespace {

constexpr std::chrono::seconds kDrainSeconds{60};

std::string node_path(const CommandLine &line, const char *action = "") {
    return "nodes/" + path_segment(line.arguments[0]) + action;
}

ExitCode change(Session &session, const CommandLine &line, const char *action, const Json &body) {
    return session.show_outcome(session.api().change("POST", node_path(line, action), body));
}

} // namespace

ExitCode list_nodes(Session &session, const CommandLine &) {
    constexpr Field fields[] = {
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
    };
    const auto answer = session.api().get("nodes");
    const ExitCode shown = session.show_rows(answer, "nodes", fields);
    const bool maintenance = shown == ExitCode::done && answer->member("maintenance").boolean() == true;
    return maintenance && session.look().reader == Reader::person && !session.prints_json()
               ? session.print("\nMaintenance mode is on: automatic failover is disabled.\n")
               : shown;
}

ExitCode show_node(Session &session, const CommandLine &line) {
    constexpr Field fields[] = {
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
    return session.show_record(session.api().get(node_path(line)), fields);
}

ExitCode set_weight(Session &session, const CommandLine &line) {
    const std::string &text = line.arguments[1];
    const double weight = parse_number<double>(text).value_or(-1);
    if (!(weight >= 0) || weight > 1e9) {
        return session.fail({.code = ExitCode::usage, .message = "invalid weight: \"" + text + "\""});
    }
    const Json body = Json::object({{"weight", weight}});
    return change(session, line, "/weight", body);
}

ExitCode attach_node(Session &session, const CommandLine &line) {
    const Json body = Json::object({{"force", line.force}});
    return change(session, line, "/attach", body);
}

ExitCode detach_node(Session &session, const CommandLine &line) {
    Json body = Json::object({{"force", line.force}});
    if (line.seconds) {
        body.set("drain_seconds", line.seconds->count());
    }
    return change(session, line, "/detach", body);
}

ExitCode drain_node(Session &session, const CommandLine &line) {
    const int64_t seconds = line.seconds.value_or(kDrainSeconds).count();
    const Json body = Json::object({{"drain_seconds", seconds}});
    return follow_drain(session, line, session.api().change("POST", node_path(line, "/detach"), body),
                        path_segment(line.arguments[0]));
}

ExitCode recover_node(Session &session, const CommandLine &line) {
    const Json body = Json::object({{"force", line.force}});
    return follow_operation(session, line, session.api().change("POST", node_path(line, "/recovery"), body));
}

ExitCode restart_node(Session &session, const CommandLine &line) {
    Json body = Json::object({{"force", line.force}, {"if_pending", line.if_pending}});
    for (const auto &[name, option] : {std::pair("at", line.at), std::pair("if_role", line.if_role),
                                       std::pair("if_older_than", line.if_older_than)}) {
        if (option) {
            body.set(name, *option);
        }
    }
    if (line.seconds) {
        body.set("timeout_seconds", line.seconds->count());
    }
    return follow_operation(session, line, session.api().change("POST", node_path(line, "/restart"), body));
}

} // namespace pgbalancer::bctl
