#include "bctl/commands.h"
#include "bctl/operation.h"
#include "common/number_text.h"

namespace pgbalancer::bctl {

namespace {

constexpr std::chrono::seconds kDrainSeconds{60};

std::string node_path(const CommandLine &line, const char *action = "") {
    return "nodes/" + path_segment(line.arguments[0]) + action;
}

ExitCode change(Session &session, const CommandLine &line, const char *action, JsonView body) {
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
    const bool maintenance = shown == ExitCode::done && json_is_true(answer->root().member("maintenance").raw());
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
    const JsonDocument body(json_pack("{s:f}", "weight", weight));
    return change(session, line, "/weight", body.root());
}

ExitCode attach_node(Session &session, const CommandLine &line) {
    const JsonDocument body(json_pack("{s:b}", "force", line.force ? 1 : 0));
    return change(session, line, "/attach", body.root());
}

ExitCode detach_node(Session &session, const CommandLine &line) {
    const JsonDocument body(json_pack("{s:b}", "force", line.force ? 1 : 0));
    if (line.seconds) {
        json_object_set_new(const_cast<json_t *>(body.root().raw()), "drain_seconds",
                            json_integer(line.seconds->count()));
    }
    return change(session, line, "/detach", body.root());
}

ExitCode drain_node(Session &session, const CommandLine &line) {
    const json_int_t seconds = line.seconds.value_or(kDrainSeconds).count();
    const JsonDocument body(json_pack("{s:I}", "drain_seconds", seconds));
    return follow_drain(session, line, session.api().change("POST", node_path(line, "/detach"), body.root()),
                        path_segment(line.arguments[0]));
}

ExitCode recover_node(Session &session, const CommandLine &line) {
    const JsonDocument body(json_pack("{s:b}", "force", line.force ? 1 : 0));
    return follow_operation(session, line, session.api().change("POST", node_path(line, "/recovery"), body.root()));
}

ExitCode restart_node(Session &session, const CommandLine &line) {
    const auto text = [](const std::optional<std::string> &option) { return option ? option->c_str() : nullptr; };
    const JsonDocument body(json_pack("{s:b, s:b, s:s*, s:s*, s:s*}", "force", line.force ? 1 : 0, "if_pending",
                                      line.if_pending ? 1 : 0, "at", text(line.at), "if_role", text(line.if_role),
                                      "if_older_than", text(line.if_older_than)));
    if (line.seconds) {
        json_object_set_new(const_cast<json_t *>(body.root().raw()), "timeout_seconds",
                            json_integer(line.seconds->count()));
    }
    return follow_operation(session, line, session.api().change("POST", node_path(line, "/restart"), body.root()));
}

} // namespace pgbalancer::bctl
