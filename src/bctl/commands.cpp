#include "bctl/commands.h"

#include "bctl/api_client.h"
#include "bctl/password.h"
#include "bctl/printable.h"
#include "bctl/session.h"
#include "bctl/settings.h"
#include "common/number_text.h"
#include "config.h"

#include <algorithm>
#include <cstdio>
#include <optional>
#include <string_view>
#include <unistd.h>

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

ExitCode switch_over(Session &session, const CommandLine &line) {
    Json body = Json::object({{"force", line.force}});
    if (line.at) {
        body.set("at", *line.at);
    }
    const std::string path =
        line.arguments.empty() ? "failover/promote" : "nodes/" + path_segment(line.arguments[0]) + "/promote";
    return follow_operation(session, line, session.api().change("POST", path, body));
}

ExitCode list_schedules(Session &session, const CommandLine &) {
    constexpr Field fields[] = {
        {"NUMBER", "schedule_id", Kind::number},
        {"WHAT", "type"},
        {"AT", "at"},
        {"ID", "node_id", Kind::number},
        {"SUCCESSOR", "candidate", Kind::number},
        {"IF PENDING", "if_pending", Kind::yes_no},
        {"IF ROLE", "if_role"},
        {"IF OLDER THAN", "if_older_than"},
    };
    return session.show_rows(session.api().get("schedules"), "schedules", fields);
}

ExitCode delete_schedule(Session &session, const CommandLine &line) {
    return session.show_outcome(session.api().change("DELETE", "schedules/" + path_segment(line.arguments[0])));
}

ExitCode list_processes(Session &session, const CommandLine &) {
    constexpr Field fields[] = {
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
    return session.show_rows(session.api().get("pool/processes"), "processes", fields);
}

ExitCode show_pool_stats(Session &session, const CommandLine &) {
    constexpr Field fields[] = {
        {"Mode", "mode"},
        {"Workers", "num_init_children", Kind::number},
        {"Connections per worker", "max_pool", Kind::number},
        {"Connections in total", "total_capacity", Kind::number},
        {"In use", "active_connections", Kind::number},
        {"Open", "open_connections", Kind::number},
        {"Utilization", "utilization_percent", Kind::percent},
        {"Connections reused", "cache_hits", Kind::number},
        {"Connections opened", "cache_misses", Kind::number},
        {"Hit rate", "cache_hit_rate", Kind::percent},
        {"Clients", "clients", Kind::number},
        {"Waiting clients", "waiting_clients", Kind::number},
        {"Longest wait", "max_wait_ms", Kind::milliseconds},
    };
    return session.show_record(session.api().get("pool/stats"), fields);
}

ExitCode reconnect(Session &session, const CommandLine &line) {
    const Json body = line.node ? Json::object({{"node_id", *line.node}}) : Json::object();
    return session.show_outcome(session.api().change("POST", "pool/reconnect", body));
}

namespace {

constexpr Field kPeers[] = {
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

} // namespace

ExitCode show_watchdog(Session &session, const CommandLine &) {
    constexpr Field fields[] = {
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
    const auto answer = session.api().get("watchdog");
    const ExitCode shown = session.show_record(answer, fields);
    if (shown != ExitCode::done || session.look().reader == Reader::program || answer->member("nodes").size() == 0) {
        return shown;
    }
    session.print("\n");
    return session.show_rows(answer, "nodes", kPeers);
}

ExitCode list_peers(Session &session, const CommandLine &) {
    return session.show_rows(session.api().get("watchdog"), "nodes", kPeers);
}

ExitCode transfer_lead(Session &session, const CommandLine &line) {
    Json body = Json::object();
    if (!line.arguments.empty()) {
        const auto peer = parse_number<uint32_t>(line.arguments[0]);
        if (!peer) {
            return session.fail(
                {.code = ExitCode::usage, .message = "invalid pgbalancer number: \"" + line.arguments[0] + "\""});
        }
        body.set("node_id", *peer);
    }
    return session.show_outcome(session.api().change("POST", "watchdog/transfer", body));
}

ExitCode remove_peer(Session &session, const CommandLine &line) {
    const Json body = Json::object({{"force", line.force}});
    const std::string path = "watchdog/nodes/" + path_segment(line.arguments[0]) + "/remove";
    return session.show_outcome(session.api().change("POST", path, body));
}

namespace {

// Finds a parameter by name in the response to GET config. Returns null if there is none.
Json find_parameter(const Json &answer, const std::string &name) {
    const Json parameters = answer.member("parameters");
    for (size_t i = 0; i < parameters.size(); i++) {
        if (parameters.element(i).member("name").string() == name) {
            return parameters.element(i);
        }
    }
    return {};
}

} // namespace

ExitCode list_parameters(Session &session, const CommandLine &) {
    constexpr Field fields[] = {
        {"NAME", "name"},
        {"VALUE", "value", Kind::any},
        {"DEFAULT", "default", Kind::any},
        {"SOURCE", "source"},
        {"RELOADABLE", "reloadable", Kind::yes_no},
        {"WAITS FOR RESTART", "pending_restart", Kind::yes_no},
    };
    return session.show_rows(session.api().get("config"), "parameters", fields);
}

ExitCode get_parameter(Session &session, const CommandLine &line) {
    const auto answer = session.api().get("config");
    if (!answer) {
        return session.fail(answer.error());
    }
    const Json parameter = find_parameter(*answer, line.arguments[0]);
    if (parameter.is_null()) {
        return session.fail(
            {.code = ExitCode::not_found, .message = "there is no parameter \"" + line.arguments[0] + "\""});
    }
    if (session.prints_json()) {
        return session.print(parameter.dump(JsonStyle::indented) + "\n");
    }
    // Print only the value, even if it is empty, so that scripts can use it.
    const Json value = parameter.member("value");
    return session.print((value.string() ? printable(*value.string()) : value.dump(JsonStyle::spaced)) + "\n");
}

ExitCode set_parameter(Session &session, const CommandLine &line) {
    if (line.reset == (line.arguments.size() == 2)) {
        return session.fail({.code = ExitCode::usage, .message = "config set needs either a value or --reset"});
    }
    if (!is_valid_utf8(line.arguments[0]) || !is_valid_utf8(line.arguments.back())) {
        return session.fail({.code = ExitCode::usage, .message = "name and value must be UTF-8"});
    }
    const Json body = Json::object({{line.arguments[0].c_str(), line.reset ? Json() : Json(line.arguments[1])}});
    const auto answer = session.api().change("PATCH", "config", body);
    if (answer && answer->member("pending_restart").size() > 0) {
        fprintf(stderr, "bctl: %s takes effect after a restart of pgbalancer\n", printable(line.arguments[0]).c_str());
    }
    return session.show_outcome(answer);
}

namespace {

ExitCode control(Session &session, const char *what, const Json &body = {}) {
    return session.show_outcome(session.api().change("POST", std::string("control/") + what, body));
}

} // namespace

ExitCode pause(Session &session, const CommandLine &) { return control(session, "pause"); }
ExitCode resume(Session &session, const CommandLine &) { return control(session, "resume"); }
ExitCode reload(Session &session, const CommandLine &) { return control(session, "reload"); }
ExitCode reopen_logs(Session &session, const CommandLine &) { return control(session, "logrotate"); }

ExitCode maintenance(Session &session, const CommandLine &line) {
    if (line.arguments.empty()) {
        constexpr Field fields[] = {{"Maintenance", "enabled", Kind::yes_no}, {"Since", "since"}};
        return session.show_record(session.api().get("control/maintenance"), fields);
    }
    const std::string &wanted = line.arguments[0];
    if (wanted != "on" && wanted != "off") {
        return session.fail(
            {.code = ExitCode::usage, .message = "maintenance must be on or off, not \"" + wanted + "\""});
    }
    const Json body = Json::object({{"enabled", wanted == "on"}});
    return control(session, "maintenance", body);
}

ExitCode stop(Session &session, const CommandLine &line) {
    if (line.mode != "smart" && line.mode != "fast" && line.mode != "immediate") {
        return session.fail({.code = ExitCode::usage, .message = "--mode must be smart, fast or immediate"});
    }
    const Json body = Json::object({{"mode", line.mode}});
    return control(session, "stop", body);
}

namespace {

constexpr Field kFields[] = {
    {"TIME", "timestamp"}, {"TYPE", "type"}, {"NODE", "node_id", Kind::number}, {"WHAT", "reason"}};

// Prints events as they come, a line for each.
class Printer final : public HttpClient::Reader {
  public:
    explicit Printer(Session &session) : session_(session) {}

    bool on_data(std::string_view data) override {
        heard_ = true;
        for (const std::string &text : stream_.push(data)) {
            if (exit_code_ = print(text); exit_code_ != ExitCode::done) {
                return false;
            }
        }
        return true;
    }
    ExitCode exit_code() const { return exit_code_; }
    // Whether any data has arrived, which shows that the stream was established.
    bool heard() const { return heard_; }
    const std::string &last_id() const { return stream_.last_id(); }

  private:
    ExitCode print(const std::string &text) {
        const auto event = parse_response(text);
        if (!event) {
            return session_.fail(event.error());
        }
        return session_.prints_json() ? session_.print(event->dump(JsonStyle::spaced) + "\n")
                                      : session_.print(line_text(*event, kFields, session_.look()));
    }

    Session &session_;
    EventStream stream_;
    ExitCode exit_code_ = ExitCode::done;
    bool heard_ = false;
};

// Whether the failure is permanent, so that a retry would not help.
bool is_final(ExitCode code) {
    return code == ExitCode::usage || code == ExitCode::not_allowed || code == ExitCode::not_found;
}

// Prints events until interrupted. If the stream ends, reconnects and resumes after the last event received.
ExitCode follow_events(Session &session) {
    constexpr std::chrono::hours kForever{10 * 365 * 24};
    std::string last_id;
    std::optional<Patience> outage;
    for (bool first = true;; first = false) {
        Printer printer(session);
        const auto end = session.api().stream("events", printer, last_id);
        if (printer.exit_code() != ExitCode::done) {
            return printer.exit_code();
        }
        Failure why = end ? Failure{.code = ExitCode::no_answer, .message = "pgbalancer has closed the event stream"}
                          : end.error();
        if (printer.heard()) {
            last_id = printer.last_id();
            outage.reset();
        } else if (first || is_final(why.code)) {
            return session.fail(why);
        }
        if (!outage) {
            why.message += "; trying again";
            (void)session.fail(why);
            outage.emplace(kForever);
        }
        (void)outage->pause();
    }
}

} // namespace

ExitCode show_events(Session &session, const CommandLine &line) {
    if (!line.follow) {
        return session.show_rows(session.api().get("failover/history"), "events", kFields);
    }
    return follow_events(session);
}

namespace {

// On a terminal, asks for the password twice, because a typing error would lock the user out.
Attempt<std::string> read_new_password(const std::string &user) {
    auto password = read_line(("New password for " + user + ": ").c_str(), Echo::off);
    if (!password || isatty(STDIN_FILENO) == 0) {
        return password;
    }
    const auto again = read_line("Enter it again: ", Echo::off);
    return again && *again == *password
               ? password
               : Attempt<std::string>(
                     Failure{.code = ExitCode::usage, .message = "the passwords do not match; nothing was changed"});
}

constexpr const char *kNotUtf8 = "names and passwords must be UTF-8";

} // namespace

ExitCode log_in(Session &session, const CommandLine &line) {
    const auto user = line.arguments.empty() ? read_line("User: ", Echo::on) : Attempt<std::string>(line.arguments[0]);
    const auto password = user ? read_line("Password: ", Echo::off) : user;
    if (!password) {
        return session.fail(password.error());
    }
    if (!is_valid_utf8(*user) || !is_valid_utf8(*password)) {
        return session.fail({.code = ExitCode::usage, .message = "user and password must be UTF-8"});
    }
    const Json body = Json::object({{"username", user->c_str()}, {"password", password->c_str()}});
    const auto answer = session.api().change("POST", "auth/login", body);
    if (!answer) {
        return session.fail({.code = answer.error().code, .message = answer.error().message});
    }
    const auto token = answer->member("token").string();
    const auto seconds = answer->member("expires_in").number();
    if (!token || !seconds) {
        return session.fail(
            {.code = ExitCode::not_understood, .message = "unexpected response from the REST API: no token"});
    }
    const auto saved = save_login(session.api().settings(), std::string(*token));
    if (!saved) {
        return session.fail(saved.error());
    }
    return session.print("logged in for " + seconds_text(*seconds) + "\n");
}

ExitCode list_keys(Session &session, const CommandLine &) {
    constexpr Field fields[] = {{"NAME", "name"}, {"ROLE", "role"}};
    return session.show_rows(session.api().get("auth/keys"), "keys", fields);
}

ExitCode create_key(Session &session, const CommandLine &line) {
    const Json body = Json::object({{"name", line.arguments[0]}, {"role", line.role}});
    const auto answer = session.api().change("POST", "auth/keys", body);
    const auto key = answer ? answer->member("key").string() : std::nullopt;
    if (!answer || !key) {
        return session.fail(answer ? Failure{.code = ExitCode::not_understood,
                                             .message = "unexpected response from the REST API: no key"}
                                   : answer.error());
    }
    return session.print((session.prints_json() ? answer->dump(JsonStyle::indented) : printable(*key)) + "\n");
}

ExitCode revoke_key(Session &session, const CommandLine &line) {
    return session.show_outcome(session.api().change("DELETE", "auth/keys/" + path_segment(line.arguments[0])));
}

ExitCode list_users(Session &session, const CommandLine &) {
    constexpr Field fields[] = {{"NAME", "name"}, {"ROLE", "role"}};
    return session.show_rows(session.api().get("auth/users"), "users", fields);
}

ExitCode add_user(Session &session, const CommandLine &line) {
    const std::string &name = line.arguments[0];
    const auto password = read_new_password(name);
    if (!password) {
        return session.fail(password.error());
    }
    if (!is_valid_utf8(name) || !is_valid_utf8(line.role) || !is_valid_utf8(*password)) {
        return session.fail(usage_failure(kNotUtf8));
    }
    const Json body = Json::object({{"name", name}, {"role", line.role}, {"password", password->c_str()}});
    return session.show_outcome(session.api().change("POST", "auth/users", body));
}

ExitCode change_user_password(Session &session, const CommandLine &line) {
    const std::string &name = line.arguments[0];
    const auto password = read_new_password(name);
    if (!password) {
        return session.fail(password.error());
    }
    if (!is_valid_utf8(*password)) {
        return session.fail(usage_failure(kNotUtf8));
    }
    const Json body = Json::object({{"password", password->c_str()}});
    return session.show_outcome(session.api().change("POST", "auth/users/" + path_segment(name) + "/password", body));
}

ExitCode remove_user(Session &session, const CommandLine &line) {
    return session.show_outcome(session.api().change("DELETE", "auth/users/" + path_segment(line.arguments[0])));
}

namespace {

constexpr Command kCommands[] = {
    {"", "status", "", 0, 0, 0, "show a summary of nodes, pool and traffic", show_status},
    {"", "health", "", 0, 0, 0, "show the health (exit code 0: ok, 8: degraded, 9: down)", show_health},
    {"nodes", "list", "", 0, 0, 0, "list all nodes", list_nodes},
    {"nodes", "info", "ID", 1, 1, 0, "show the details of a node", show_node},
    {"nodes", "weight", "ID WEIGHT", 2, 2, 0, "set a node's share of the reads (0: no reads)", set_weight},
    {"nodes", "attach", "ID", 1, 1, kForce, "resume sending queries to a node", attach_node},
    {"nodes", "detach", "ID", 1, 1, kForce | kSeconds, "stop sending queries to a node", detach_node},
    {"nodes", "drain", "ID", 1, 1, kWait | kSeconds, "wait for a node's transactions to end, then detach the node",
     drain_node},
    {"nodes", "promote", "ID", 1, 1, kForce | kWait | kAt, "make a standby the primary", switch_over},
    {"nodes", "recover", "ID", 1, 1, kForce | kWait, "make a node a standby of the current primary", recover_node},
    {"nodes", "restart", "ID", 1, 1, kForce | kWait | kSeconds | kAt | kIfPending | kIfRole | kIfOlderThan,
     "restart a node's PostgreSQL server", restart_node},
    {"", "drain", "ID", 1, 1, kWait | kSeconds, "same as nodes drain", drain_node},
    {"", "switchover", "[ID]", 0, 1, kForce | kWait | kAt,
     "make a standby the primary (default: the most advanced standby)", switch_over},
    {"schedules", "list", "", 0, 0, 0, "list scheduled switchovers and restarts", list_schedules},
    {"schedules", "delete", "NUMBER", 1, 1, 0, "cancel a scheduled switchover or restart", delete_schedule},
    {"pool", "processes", "", 0, 0, 0, "list the worker processes", list_processes},
    {"pool", "stats", "", 0, 0, 0, "show the usage of server connections", show_pool_stats},
    {"", "reconnect", "", 0, 0, kNode, "replace server connections as they become idle", reconnect},
    {"routing", "tables", "", 0, 0, 0, "list the tables that keep the most reads on the primary", list_routing_tables},
    {"watchdog", "status", "", 0, 0, 0, "show the watchdog's leader and quorum", show_watchdog},
    {"watchdog", "members", "", 0, 0, 0, "list the pgbalancers in the watchdog cluster", list_peers},
    {"watchdog", "transfer", "[ID]", 0, 1, 0, "make another pgbalancer the leader", transfer_lead},
    {"watchdog", "remove", "ID", 1, 1, kForce, "remove a permanently lost pgbalancer from the watchdog cluster",
     remove_peer},
    {"config", "show", "", 0, 0, 0, "list all parameters", list_parameters},
    {"config", "get", "NAME", 1, 1, 0, "show the value of a parameter", get_parameter},
    {"config", "set", "NAME [VALUE]", 1, 2, kReset, "change a parameter; the change survives a restart", set_parameter},
    {"", "pause", "", 0, 0, 0, "make new transactions wait until resume", pause},
    {"", "resume", "", 0, 0, 0, "end the pause", resume},
    {"", "maintenance", "[on|off]", 0, 1, 0, "show or set maintenance mode (on: no automatic failover)", maintenance},
    {"", "reload", "", 0, 0, 0, "reload the configuration file", reload},
    {"", "stop", "", 0, 0, kMode, "shut down pgbalancer", stop},
    {"", "logrotate", "", 0, 0, 0, "reopen the log file", reopen_logs},
    {"", "forecast", "", 0, 0, 0, "show what would happen if the primary failed now", show_forecast},
    {"", "history", "", 0, 0, 0, "list past failovers, switchovers, recoveries and restarts", show_history},
    {"", "events", "", 0, 0, kFollow, "list recent events", show_events},
    {"apikey", "list", "", 0, 0, 0, "list the API keys", list_keys},
    {"apikey", "create", "NAME", 1, 1, kRole, "create an API key; the key is shown only once", create_key},
    {"apikey", "revoke", "NAME", 1, 1, 0, "revoke an API key", revoke_key},
    {"user", "list", "", 0, 0, 0, "list the users of the REST API", list_users},
    {"user", "add", "NAME", 1, 1, kRole, "add a REST API user; prompts for the password", add_user},
    {"user", "passwd", "NAME", 1, 1, 0, "change the password of a REST API user", change_user_password},
    {"user", "remove", "NAME", 1, 1, 0, "remove a REST API user", remove_user},
    {"", "login", "[USER]", 0, 1, 0, "log in, and save the token and the connection options", log_in},
    {"", "version", "", 0, 0, 0, "show the versions of bctl and pgbalancer", show_version},
};

} // namespace

std::span<const Command> all_commands() { return kCommands; }

} // namespace pgbalancer::bctl
