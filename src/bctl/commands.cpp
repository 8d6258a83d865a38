// commands.cpp: the commands of bctl and `pgbalancer ctl`: their handlers, and their table at the end.
#include "bctl/command_line.h"
#include "bctl/fields.h"
#include "bctl/session.h"
#include "bctl/settings.h"
#include "common/options.h"
#include "common/password_prompt.h"
#include "common/spelling.h"
#include "common/text.h"
#include "common/text_table.h"
#include "config.h"

#include <algorithm>
#include <cstdio>
#include <optional>
#include <string_view>
#include <unistd.h>

namespace pgbalancer::bctl {

namespace {

// --- Handlers for the commands that send one request. A {} in `path` stands for the command's first argument. ---

std::string path_with_argument(std::string path, const CommandLine &line) {
    const size_t at = path.find("{}");
    return at == std::string::npos ? path : path.replace(at, 2, path_segment(line.arguments[0]));
}

ExitCode post_change(Session &session, const std::string &path, const Json &body) {
    return session.show_outcome(session.api().change("POST", path, body));
}

Handler get_record(const char *path, std::span<const Field> fields) {
    return [=](Session &session, const CommandLine &line) {
        return session.show_record(session.api().get(path_with_argument(path, line)), fields);
    };
}

// `member` is the array in the response.
Handler get_rows(const char *path, const char *member, std::span<const Field> fields) {
    return [=](Session &session, const CommandLine &) {
        return session.show_rows(session.api().get(path), member, fields);
    };
}

// The request has a body only if the command accepts --force.
Handler post(const char *path) {
    return [=](Session &session, const CommandLine &line) {
        const Json body = lists_option(line.command->options, "force") ? Json::object({{"force", line.force}}) : Json();
        return post_change(session, path_with_argument(path, line), body);
    };
}

Handler send_delete(const char *path) {
    return [=](Session &session, const CommandLine &line) {
        return session.show_outcome(session.api().change("DELETE", path_with_argument(path, line)));
    };
}

// --- Status, history and events ---

// Prints a table below a record, only for people.
ExitCode append_rows(Session &session, const Json &response, const char *member, std::span<const Field> fields) {
    if (session.style().audience == Audience::program) {
        return ExitCode::done;
    }
    session.print("\n");
    return session.show_rows(response, member, fields);
}

ExitCode show_status(Session &session, const CommandLine &) {
    const auto response = session.api().get("status");
    const ExitCode shown = session.show_record(response, kStatusFields);
    const bool has_others = shown == ExitCode::done && response->member("other_instances").size() > 0;
    return has_others ? append_rows(session, *response, "other_instances", kInstanceFields) : shown;
}

ExitCode show_version(Session &session, const CommandLine &) {
    const auto status = session.api().get("status");
    const auto server = status ? status->at("server.version").string() : std::nullopt;
    const ExitCode shown =
        session.print("bctl " PGBALANCER_VERSION "\n" + (server ? terminal_safe(*server) + "\n" : std::string()));
    return status || shown != ExitCode::done ? shown : session.fail(status.error());
}

ExitCode report(Session &session, const CommandLine &line) { return write_report(&session.api(), line); }

ExitCode show_health(Session &session, const CommandLine &) {
    constexpr long kDownStatus = 503;
    const auto response = session.api().get("health", kDownStatus);
    if (const ExitCode shown = session.show_record(response, kHealthFields); shown != ExitCode::done) {
        return shown;
    }
    const auto status = response->member("status").string();
    return status == "ok" ? ExitCode::done : status == "degraded" ? ExitCode::degraded : ExitCode::down;
}

ExitCode show_forecast(Session &session, const CommandLine &) {
    const auto response = session.api().get("failover/forecast");
    ExitCode shown = session.show_record(response, kForecastFields);
    if (shown == ExitCode::done) {
        shown = append_rows(session, *response, "nodes", kForecastNodeFields);
    }
    const bool has_sessions = shown == ExitCode::done && response->member("sessions").size() > 0;
    return has_sessions ? append_rows(session, *response, "sessions", kForecastSessionFields) : shown;
}

ExitCode show_watchdog(Session &session, const CommandLine &) {
    const auto response = session.api().get("watchdog");
    const ExitCode shown = session.show_record(response, kWatchdogFields);
    const bool has_peers = shown == ExitCode::done && response->member("nodes").size() > 0;
    return has_peers ? append_rows(session, *response, "nodes", kPeerFields) : shown;
}

// Shows only the events about a change of the primary, a recovery, a restart or a schedule.
ExitCode show_failovers(Session &session, const CommandLine &) {
    constexpr std::string_view kTypes[] = {"failover",        "switchover",       "recovery", "restart", "schedule",
                                           "primary_changed", "commits_given_up", "takeover", "follow"};
    const auto history = session.api().get("failover/history");
    if (!history || !history->member("events").is_array()) {
        return session.fail(history ? unexpected_response("no events") : history.error());
    }
    Json kept = Json::array();
    for (const Json &event : history->member("events").elements()) {
        if (std::ranges::count(kTypes, event.member("type").string().value_or("")) > 0) {
            kept.add(event);
        }
    }
    return session.show_rows(Json::object({{"events", kept}}), "events", kHistoryFields);
}

ExitCode print_event(Session &session, const std::string &text) {
    const auto event = parse_response(text);
    if (!event) {
        return session.fail(event.error());
    }
    return session.prints_json() ? session.print(event->dump(JsonStyle::spaced) + "\n")
                                 : session.print(line_text(*event, kEventFields, session.style()));
}

// Prints events until interrupted. If the stream ends, reconnects and resumes after the last event received.
ExitCode follow_events(Session &session) {
    constexpr std::chrono::hours kForever{10 * 365 * 24};
    std::string last_id;
    std::optional<PollTimer> outage;
    for (bool first = true;; first = false) {
        EventStream stream;
        ExitCode printed = ExitCode::done;
        bool established = false;
        const auto on_data = [&](std::string_view data) {
            established = true;
            for (const std::string &text : stream.push(data)) {
                printed = printed == ExitCode::done ? print_event(session, text) : printed;
            }
            return printed == ExitCode::done;
        };
        const auto end = session.api().stream("events", on_data, last_id);
        if (printed != ExitCode::done) {
            return printed;
        }
        const Failure why = end ? Failure{ExitCode::no_answer, "pgbalancer has closed the event stream"} : end.error();
        const bool is_permanent =
            why.code == ExitCode::usage || why.code == ExitCode::not_allowed || why.code == ExitCode::not_found;
        if (established) {
            last_id = stream.last_id();
            outage.reset();
        } else if (first || is_permanent) {
            return session.fail(why);
        }
        if (!outage) {
            session.fail({why.code, fmt::format("{}; trying again", why.message), why.needs_login});
            outage.emplace(kForever);
        }
        (void)outage->sleep();
    }
}

ExitCode show_events(Session &session, const CommandLine &line) {
    return line.follow ? follow_events(session)
                       : session.show_rows(session.api().get("failover/history"), "events", kEventFields);
}

ExitCode show_history(Session &session, const CommandLine &line) {
    return line.tool == Tool::ctl ? show_events(session, line) : show_failovers(session, line);
}

// --- Nodes ---

// Returns a request body without the members that are null, because their options were not given.
Json without_nulls(std::initializer_list<std::pair<const char *, Json>> members) {
    Json body = Json::object();
    for (const auto &[name, value] : members) {
        if (!value.is_null()) {
            body.set(name, value);
        }
    }
    return body;
}

Json seconds_option(const CommandLine &line) { return line.seconds ? Json(line.seconds->count()) : Json(); }

// Null instead of false, because an earlier release refuses the field.
Json terminate_option(const CommandLine &line) { return line.terminate ? Json(true) : Json(); }

// Sends a request that may give up commits.
CommandResult<Json> post_with_consent(Session &session, const CommandLine &line, const char *pattern,
                                      const Json &body) {
    const auto post = [&](bool keeps_commits) {
        return session.api().change(
            "POST", fmt::format("{}?keep_commits={}", path_with_argument(pattern, line), keeps_commits), body);
    };
    auto response = post(asks_first(line));
    if (response || !response.error().loses_commits) {
        return response;
    }
    if (!accepts_loss(response.error().message)) {
        return Failure{ExitCode::conflict, "nothing was changed"};
    }
    return post(false);
}

ExitCode run_operation(Session &session, const CommandLine &line, const char *path, const Json &body) {
    return follow_operation(session, line, post_with_consent(session, line, path, body));
}

ExitCode attach_node(Session &session, const CommandLine &line) {
    return session.show_outcome(
        post_with_consent(session, line, "nodes/{}/attach", Json::object({{"force", line.force}})));
}

ExitCode list_nodes(Session &session, const CommandLine &) {
    const auto response = session.api().get("nodes");
    const ExitCode shown = session.show_rows(response, "nodes", kNodeListFields);
    const bool maintenance = shown == ExitCode::done && response->member("maintenance").boolean().value_or(false);
    return maintenance && session.style().audience == Audience::person
               ? session.print("\nMaintenance mode is on: automatic failover is disabled.\n")
               : shown;
}

ExitCode set_weight(Session &session, const CommandLine &line) {
    const double weight = parse_number<double>(line.arguments[1]).value_or(-1);
    if (!(weight >= 0) || weight > 1e9) {
        return session.fail(usage_failure("invalid weight: \"{}\"", line.arguments[1]));
    }
    return post_change(session, path_with_argument("nodes/{}/weight", line), Json::object({{"weight", weight}}));
}

ExitCode drain_node(Session &session, const CommandLine &line) {
    constexpr std::chrono::seconds kDefaultDrainTime{60};
    const Json body =
        Json::object({{"drain_seconds", line.drain.value_or(line.seconds.value_or(kDefaultDrainTime)).count()}});
    const auto started = session.api().change("POST", path_with_argument("nodes/{}/detach", line), body);
    return follow_drain(session, line, started, path_segment(line.arguments[0]));
}

ExitCode detach_node(Session &session, const CommandLine &line) {
    if (line.drain && !line.force) {
        return drain_node(session, line);
    }
    const Json body = without_nulls({{"force", line.force}, {"drain_seconds", seconds_option(line)}});
    return post_change(session, path_with_argument("nodes/{}/detach", line), body);
}

ExitCode switch_over(Session &session, const CommandLine &line) {
    return run_operation(
        session, line, line.arguments.empty() ? "failover/promote" : "nodes/{}/promote",
        without_nulls({{"force", line.force}, {"terminate", terminate_option(line)}, {"at", line.at}}));
}

ExitCode recover_node(Session &session, const CommandLine &line) {
    return run_operation(session, line, "nodes/{}/recovery", Json::object({{"force", line.force}}));
}

ExitCode restart_node(Session &session, const CommandLine &line) {
    if (line.all) {
        return restart_all(session, line);
    }
    const Json body = without_nulls({{"force", line.force},
                                     {"if_pending", line.if_pending},
                                     {"terminate", terminate_option(line)},
                                     {"at", line.at},
                                     {"if_role", line.if_role},
                                     {"if_older_than", line.if_older_than},
                                     {"timeout_seconds", seconds_option(line)}});
    return follow_operation(session, line,
                            session.api().change("POST", path_with_argument("nodes/{}/restart", line), body));
}

ExitCode reconnect(Session &session, const CommandLine &line) {
    const auto node = line.arguments.empty() ? line.node : parse_number<uint32_t>(line.arguments[0]);
    if (!line.arguments.empty() && !node) {
        return session.fail(usage_failure("invalid node number: \"{}\"", line.arguments[0]));
    }
    return post_change(session, "pool/reconnect", without_nulls({{"node_id", node}}));
}

// --- A second site ---

constexpr Field kSiteFields[] = {
    {"Role of this site", "role"},         {"Leading node", "leader", Kind::number},
    {"Other site", "other_site.servers"},  {"Contact", "other_site.state"},
    {"Its primary", "other_site.primary"}, {"Lost for", "other_site.silent_seconds", Kind::seconds},
    {"Error", "other_site.error"},
};
constexpr Field kSiteNodeFields[] = {
    {"ID", "node_id", Kind::number},
    {"ADDRESS", "address"},
    {"ROLE", "role"},
    {"STATUS", "status", Kind::state},
    {"STREAMS FROM", "streams_from"},
    {"BEHIND", "lag_bytes", Kind::bytes},
    {"LAG", "lag_seconds", Kind::seconds},
    {"READS", "serves_reads", Kind::yes_no},
};

ExitCode show_site(Session &session, const CommandLine &) {
    const auto response = session.api().get("site");
    const ExitCode shown = session.show_record(response, kSiteFields);
    return shown == ExitCode::done ? append_rows(session, *response, "nodes", kSiteNodeFields) : shown;
}

// A repeated command may need no operation.
ExitCode change_site(Session &session, const CommandLine &line, const char *path, Json body) {
    const auto started = post_with_consent(session, line, path, body.set("force", line.force));
    const bool is_done = started && started->member("operation_id").is_missing();
    return is_done ? session.show_outcome(started) : follow_operation(session, line, started);
}

ExitCode take_over_site(Session &session, const CommandLine &line) {
    return change_site(session, line, "site/take-over", Json::object());
}

ExitCode follow_other_site(Session &session, const CommandLine &line) {
    if (!is_valid_utf8(line.arguments[0])) {
        return session.fail(usage_failure("the names of the servers must be UTF-8"));
    }
    return change_site(session, line, "site/follow",
                       Json::object({{"servers", line.arguments[0]}, {"terminate", line.terminate}}));
}

// --- Sessions ---

ExitCode list_sessions(Session &session, const CommandLine &line) {
    std::string path = "sessions?sort=" + path_segment(line.sort.value_or("-seconds"));
    const auto add = [&path](const char *name, const std::optional<std::string> &value) {
        path += value ? fmt::format("&{}={}", name, path_segment(*value)) : "";
    };
    add("state", line.state);
    add("user", line.user);
    add("database", line.database);
    add("application", line.application);
    add("node", line.node ? std::optional(std::to_string(*line.node)) : std::nullopt);
    add("limit", line.limit);
    const auto response = session.api().get(path);
    const ExitCode shown = session.show_rows(response, "sessions", kSessionFields);
    if (shown != ExitCode::done || response->member("silent_workers").size() == 0) {
        return shown;
    }
    return session.fail({ExitCode::failed, "the list lacks the sessions of these workers, which do not respond: " +
                                               terminal_safe(response->member("silent_workers").dump())});
}

Handler post_session_ids(const char *path) {
    return [=](Session &session, const CommandLine &line) {
        Json ids = Json::array();
        for (const std::string &argument : line.arguments) {
            const auto id = parse_number<uint32_t>(argument);
            if (!id) {
                return session.fail(usage_failure("invalid session ID: \"{}\"", argument));
            }
            ids.add(*id);
        }
        return post_change(session, path, Json::object({{"ids", ids}}));
    };
}

ExitCode list_processes(Session &session, const CommandLine &) {
    const ExitCode shown = session.show_rows(session.api().get("pool/processes"), "processes", kProcessFields);
    return shown == ExitCode::done && session.style().audience == Audience::person
               ? session.print("\nEach worker serves many clients. \"bctl sessions\" shows what each client does.\n")
               : shown;
}

// --- The service and its parameters ---

ExitCode transfer_lead(Session &session, const CommandLine &line) {
    const auto peer = line.arguments.empty() ? std::nullopt : parse_number<uint32_t>(line.arguments[0]);
    if (!line.arguments.empty() && !peer) {
        return session.fail(usage_failure("invalid pgbalancer number: \"{}\"", line.arguments[0]));
    }
    return post_change(session, "watchdog/transfer", without_nulls({{"node_id", peer}}));
}

ExitCode cancel_operation(Session &session, const CommandLine &line) {
    const auto id = line.arguments.empty() ? std::nullopt : parse_number<uint32_t>(line.arguments[0]);
    if (!line.arguments.empty() && !id) {
        return session.fail(usage_failure("invalid operation number: \"{}\"", line.arguments[0]));
    }
    return post_change(session, "operations/cancel", without_nulls({{"operation_id", id}, {"force", line.force}}));
}

ExitCode maintenance(Session &session, const CommandLine &line) {
    if (line.arguments.empty()) {
        return session.show_record(session.api().get("control/maintenance"), kMaintenanceFields);
    }
    const std::string &wanted = line.arguments[0];
    if (wanted != "on" && wanted != "off") {
        return session.fail(usage_failure("maintenance must be on or off, not \"{}\"", wanted));
    }
    return post_change(session, "control/maintenance", Json::object({{"enabled", wanted == "on"}}));
}

ExitCode pause_service(Session &session, const CommandLine &line) {
    const Json body = line.wait ? Json::object({{"wait_seconds", line.wait->count()}}) : Json();
    const auto response =
        session.api().change("POST", "control/pause", body, line.wait.value_or(std::chrono::seconds(0)));
    if (line.wait && response && response->member("wait_expired").boolean() == true) {
        return session.fail({ExitCode::no_answer, terminal_safe(response->member("message").string().value_or(""))});
    }
    return session.show_outcome(response);
}

ExitCode stop(Session &session, const CommandLine &line) {
    const std::string &mode = line.arguments.empty() ? line.mode : line.arguments[0];
    if (mode != "smart" && mode != "fast" && mode != "immediate") {
        return session.fail(usage_failure("the mode must be smart, fast or immediate"));
    }
    return post_change(session, "control/stop", Json::object({{"mode", mode}}));
}

// The upgrade replaces the process that serves the API, so a request may get no answer.
ExitCode upgrade(Session &session, const CommandLine &line) {
    using namespace std::chrono_literals;
    const std::chrono::seconds timeout = line.seconds.value_or(60s);
    const auto begun = session.api().change("POST", "control/upgrade",
                                            Json::object({{"renew", line.renew},
                                                          {"check", line.check},
                                                          {"force", line.force},
                                                          {"timeout_seconds", timeout.count()}}));
    Failure failure = begun ? Failure{ExitCode::failed, "the upgrade has not ended yet"} : begun.error();
    constexpr int kMaxUnanswered = 5;
    int unanswered = 0;
    for (PollTimer timer(timeout + 90s); begun && unanswered < kMaxUnanswered && timer.sleep();) {
        const auto last = session.api().get("control/upgrade");
        if (!last) {
            failure = last.error();
            unanswered++;
        } else if (const auto state = last->member("state").string(); state == "succeeded") {
            return session.show_outcome(last);
        } else if (state != "running") {
            return session.fail({ExitCode::failed, std::string(last->member("message").string().value_or(""))});
        }
    }
    return session.fail(failure);
}

ExitCode get_parameter(Session &session, const CommandLine &line) {
    const auto response = session.api().get("config");
    if (!response) {
        return session.fail(response.error());
    }
    std::vector<std::string_view> names;
    for (const Json &parameter : response->member("parameters").elements()) {
        names.push_back(parameter.member("name").string().value_or(""));
        if (equals_ignoring_case(names.back(), line.arguments[0])) {
            // Except as JSON, standard output has only the value, even if it is empty, so that scripts can use it.
            const Json value = parameter.member("value");
            const std::string text = value.string() ? terminal_safe(*value.string()) : value.dump(JsonStyle::spaced);
            const std::string_view layer = parameter.member("layer").string().value_or("");
            const std::string_view source = parameter.member("source").string().value_or("default");
            if (!session.prints_json() && !layer.empty()) {
                std::string place = source == "default" ? "" : fmt::format(" ({})", source);
                // The layer is that of the configured value, which is not always the value in effect.
                if (const Json pending = parameter.member("pending_value"); pending.string()) {
                    place += fmt::format(" sets \"{}\", which takes effect after a restart", *pending.string());
                }
                fprintf(stderr, "layer: %s\n", terminal_safe(std::string(layer) + place).c_str());
            }
            return session.print((session.prints_json() ? parameter.dump(JsonStyle::indented) : text) + "\n");
        }
    }
    const std::string hint = did_you_mean(terminal_safe(nearest_word(line.arguments[0], names)));
    return session.fail({ExitCode::not_found, fmt::format("there is no parameter \"{}\"{}", line.arguments[0], hint)});
}

// Changes all of the parameters, or none.
ExitCode change_parameters(Session &session, const CommandLine &line, std::span<const NamedValue> values) {
    if (!std::ranges::all_of(line.arguments, is_valid_utf8)) {
        return session.fail(usage_failure("name and value must be UTF-8"));
    }
    Json body = Json::object();
    for (const auto &[name, value] : values) {
        body.set(name.c_str(), value);
    }
    const auto response = session.api().change("PATCH", "config", body);
    const Json pending = response ? response->member("pending_restart") : Json();
    for (const Json &name : pending.elements()) {
        fprintf(stderr, "bctl: %s takes effect after a restart of pgbalancer\n",
                terminal_safe(name.string().value_or("")).c_str());
    }
    return session.show_outcome(response);
}

ExitCode set_parameter(Session &session, const CommandLine &line) {
    if (line.reset == (line.arguments.size() == 2)) {
        return session.fail(usage_failure("config set needs either a value or --reset"));
    }
    const NamedValue value{line.arguments[0], line.reset ? std::nullopt : std::optional(line.arguments[1])};
    return change_parameters(session, line, {&value, 1});
}

ExitCode set_or_reset(Session &session, const CommandLine &line) {
    const auto values = parse_named_values(line);
    return values ? change_parameters(session, line, *values) : session.fail(values.error());
}

// --- Logins, API keys and users ---

CommandResult<std::string> read_line(const std::string &prompt, Echo echo) {
    const auto line = prompt_line(prompt, echo);
    return line ? CommandResult<std::string>(std::string(line->view())) : usage_failure("nothing was entered");
}

// Prompts for a user's new password, and sends it with `body`. On a terminal, asks twice, because a typing error would
// lock the user out.
ExitCode post_password(Session &session, const CommandLine &line, const char *path, Json body) {
    const auto password = read_line(fmt::format("New password for {}: ", line.arguments[0]), Echo::off);
    if (!password) {
        return session.fail(password.error());
    }
    const auto again = isatty(STDIN_FILENO) != 0 ? read_line("Enter it again: ", Echo::off) : password;
    if (!again || *again != *password) {
        return session.fail(usage_failure("the passwords do not match; nothing was changed"));
    }
    const bool sends_name = !body.member("name").is_null();
    if (!is_valid_utf8(*password) || !is_valid_utf8(line.role) || (sends_name && !is_valid_utf8(line.arguments[0]))) {
        return session.fail(usage_failure("names and passwords must be UTF-8"));
    }
    return post_change(session, path_with_argument(path, line), body.set("password", password->c_str()));
}

ExitCode add_user(Session &session, const CommandLine &line) {
    return post_password(session, line, "auth/users", Json::object({{"name", line.arguments[0]}, {"role", line.role}}));
}

ExitCode change_user_password(Session &session, const CommandLine &line) {
    return post_password(session, line, "auth/users/{}/password", Json::object());
}

ExitCode create_key(Session &session, const CommandLine &line) {
    const Json body = Json::object({{"name", line.arguments[0]}, {"role", line.role}});
    return session.show_outcome(session.api().change("POST", "auth/keys", body), "key");
}

ExitCode log_in(Session &session, const CommandLine &line) {
    const auto user =
        line.arguments.empty() ? read_line("User: ", Echo::on) : CommandResult<std::string>(line.arguments[0]);
    const auto password = user ? read_line("Password: ", Echo::off) : user;
    if (!password || !is_valid_utf8(*user) || !is_valid_utf8(*password)) {
        return session.fail(password ? usage_failure("user and password must be UTF-8") : password.error());
    }
    const Json body = Json::object({{"username", user->c_str()}, {"password", password->c_str()}});
    const auto response = session.api().change("POST", "auth/login", body);
    if (!response) {
        return session.fail({response.error().code, response.error().message}); // without the advice to log in
    }
    const auto token = response->member("token").string();
    const auto seconds = response->member("expires_in").number();
    const auto saved =
        token && seconds ? save_login(session.api().settings(), std::string(*token)) : unexpected_response("no token");
    return saved ? session.print(fmt::format("logged in for {}\n", seconds_text(*seconds)))
                 : session.fail(saved.error());
}

// --- The headings of the help, and what commands do to data ---

constexpr const char *kDiagnosis = "Health and diagnosis";
constexpr const char *kClients = "Sessions and pools";
constexpr const char *kNodes = "Nodes";
constexpr const char *kFailover = "Failover and recovery";
constexpr const char *kSecondSite = "A second site";
constexpr const char *kWatchdog = "Watchdog";
constexpr const char *kService = "Configuration and service";
constexpr const char *kAccess = "Access to the REST API";

constexpr const char *kOnlyReads = "Changes nothing.";
constexpr const char *kKeepsData = "Overwrites no data.";
constexpr const char *kMayRollBack = "Overwrites no data, but can roll back open transactions.";
constexpr const char *kReplacesSetting = "Overwrites a value that was set earlier, but no data.";
constexpr const char *kMayLoseCommits =
    "CAN LOSE DATA with --yes or --force: commits, unlogged rows and logical slots that the standby lacks.";

} // namespace

std::span<const Command> all_commands() {
    // clang-format off
    static const Command commands[] = {
        {"", "status", "", 0, 0, "", "show a summary of nodes, pool and traffic",
         {kDiagnosis, "", kOnlyReads}, show_status},
        {"", "health", "", 0, 0, "", "show the health (exit code 0: ok, 8: degraded, 9: down)",
         {kDiagnosis, "", kOnlyReads}, show_health},
        {"", "why", "", 0, 0, "", "say why clients wait or fail, and which command helps",
         {kDiagnosis, "", kOnlyReads}, show_why},
        {"", "top", "", 0, 0, "user database application sort limit reset", "list the statements that took most time in the last minutes",
         {kDiagnosis, "--sort=errors --limit=5", "Changes no data. --reset erases the statistics of the statements."}, show_top},
        {"", "advise", "", 0, 0, "", "say which changes would help these statements most",
         {kDiagnosis, "", kOnlyReads}, show_advice},
        {"", "events", "", 0, 0, "follow", "list recent events",
         {kDiagnosis, "--follow", kOnlyReads}, show_events},
        {"", "report", "[FILE]", 0, 1, "", "write a file without secrets to attach to a bug report",
         {kDiagnosis, "report.txt", "Creates a file, but overwrites no file and no data."}, report},
        {"routing", "tables", "", 0, 0, "", "list the tables that keep the most reads on the primary",
         {kDiagnosis, "", kOnlyReads}, get_rows("routing/tables", "tables", kRoutingTableFields)},

        {"sessions", "list", "", 0, 0, "state user database application node sort limit", "list the clients, with their state and last statement",
         {kClients, "--state=waiting,active", kOnlyReads}, list_sessions},
        {"sessions", "cancel", "ID...", 1, SIZE_MAX, "", "cancel the statements of sessions",
         {kClients, "17", "Overwrites no data. The statements fail, and their changes are rolled back."}, post_session_ids("sessions/cancel")},
        {"sessions", "end", "ID...", 1, SIZE_MAX, "", "disconnect sessions, and roll back their transactions",
         {kClients, "17 18", "Overwrites no data. The sessions lose their uncommitted changes and temporary tables."}, post_session_ids("sessions/end")},
        {"pool", "processes", "", 0, 0, "", "list the worker processes",
         {kClients, "", kOnlyReads}, list_processes},
        {"pool", "stats", "", 0, 0, "", "show the usage of server connections",
         {kClients, "", kOnlyReads}, get_record("pool/stats", kPoolFields)},
        {"pool", "list", "", 0, 0, "", "list the pools with their limits and waiting clients, the fullest first",
         {kClients, "", kOnlyReads}, get_rows("pool/list", "pools", kPoolListFields)},
        {"", "reconnect", "[ID]", 0, 1, "node", "replace server connections as they become idle",
         {kClients, "1", kKeepsData}, reconnect, RequestKind::reconnect},
        {"", "pause", "", 0, 0, "wait", "make new transactions wait until resume",
         {kClients, "--wait=30", kKeepsData}, pause_service, RequestKind::pause},
        {"", "resume", "", 0, 0, "", "end the pause",
         {kClients, "", kKeepsData}, post("control/resume"), RequestKind::resume},

        {"nodes", "list", "", 0, 0, "", "list all nodes",
         {kNodes, "", kOnlyReads}, list_nodes, RequestKind::show_nodes},
        {"nodes", "info", "ID", 1, 1, "", "show the details of a node",
         {kNodes, "1", kOnlyReads}, get_record("nodes/{}", kNodeFields)},
        {"nodes", "weight", "ID WEIGHT", 2, 2, "", "set a node's share of the reads (0: no reads)",
         {kNodes, "1 2.5", kKeepsData}, set_weight, RequestKind::set_weight},
        {"nodes", "attach", "ID", 1, 1, "force yes", "resume sending queries to a node",
         {kNodes, "1", "CAN LOSE DATA: attaching a server that lacks commits as the primary gives them up. At a terminal, asks first."}, attach_node, RequestKind::attach},
        {"nodes", "detach", "ID", 1, 1, "force seconds drain", "stop sending queries to a node",
         {kNodes, "1 --drain=30", kMayRollBack}, detach_node, RequestKind::detach},
        {"nodes", "drain", "ID", 1, 1, "wait seconds", "wait for a node's transactions to end, then detach the node",
         {kNodes, "1 --seconds=120", kMayRollBack}, drain_node},
        {"", "drain", "ID", 1, 1, "wait seconds", "same as nodes drain",
         {kNodes, "1", kMayRollBack}, drain_node},
        {"nodes", "restart", "ID|--all", 1, 1, "all force terminate wait seconds timeout at if-pending if-role if-older-than", "restart a node's PostgreSQL server, or all servers in turn",
         {kNodes, "--all --if-pending", kMayRollBack}, restart_node, RequestKind::restart},

        {"", "forecast", "", 0, 0, "", "show what would happen if the primary failed now",
         {kFailover, "", kOnlyReads}, show_forecast, RequestKind::show_forecast},
        {"", "switchover", "[ID]", 0, 1, "force yes terminate wait at", "make a standby the primary (default: the most advanced standby)",
         {kFailover, "1", kMayLoseCommits}, switch_over},
        {"", "promote", "[ID]", 0, 1, "force yes terminate wait at", "same as switchover",
         {kFailover, "1", kMayLoseCommits}, switch_over, RequestKind::promote},
        {"nodes", "promote", "ID", 1, 1, "force yes terminate wait at", "make a standby the primary",
         {kFailover, "1", kMayLoseCommits}, switch_over},
        {"nodes", "recover", "ID", 1, 1, "force yes wait", "make a node a standby of the current primary",
         {kFailover, "0", "OVERWRITES DATA: the node's data directory becomes a copy of the primary's. Rows that only this node has are lost."}, recover_node, RequestKind::recover},
        {"", "maintenance", "[on|off]", 0, 1, "", "show or set maintenance mode (on: no automatic failover)",
         {kFailover, "on", kKeepsData}, maintenance, RequestKind::show_maintenance},
        {"", "operations", "", 0, 0, "", "show the progress and outcome of failovers, switchovers, recoveries and restarts",
         {kFailover, "", kOnlyReads}, get_rows("operations", "operations", kOperationFields), RequestKind::show_operations},
        {"", "cancel", "[NUMBER]", 0, 1, "force", "cancel a running failover, switchover, recovery or restart",
         {kFailover, "7", "Overwrites no data, but a canceled recovery can leave its node unusable until the next recovery.\n"
          "      CAN LOSE DATA with --force, if the standby of the canceled promotion has already accepted commits."}, cancel_operation, RequestKind::cancel_operation},
        {"", "failovers", "", 0, 0, "", "list past failovers, switchovers, recoveries and restarts",
         {kFailover, "", kOnlyReads}, show_failovers},
        {"", "history", "", 0, 0, "", "in bctl, same as failovers; in pgbalancer ctl, same as events",
         {kFailover, "", kOnlyReads}, show_history, RequestKind::show_history},
        {"schedules", "list", "", 0, 0, "", "list scheduled switchovers and restarts",
         {kFailover, "", kOnlyReads}, get_rows("schedules", "schedules", kScheduleFields), RequestKind::show_schedules},
        {"schedules", "delete", "NUMBER", 1, 1, "", "cancel a scheduled switchover or restart",
         {kFailover, "3", kKeepsData}, send_delete("schedules/{}")},
        {"", "unschedule", "NUMBER", 1, 1, "", "same as schedules delete",
         {kFailover, "3", kKeepsData}, send_delete("schedules/{}"), RequestKind::unschedule},

        {"site", "status", "", 0, 0, "", "show whether this site follows another, and its lag",
         {kSecondSite, "", kOnlyReads}, show_site},
        {"site", "follow", "HOST[:PORT],...", 1, 1, "force yes terminate wait", "make this site a standby cluster of those servers",
         {kSecondSite, "db3,db4", "OVERWRITES DATA: this site stops taking writes. Commits that the other site lacks remain only in saved WAL."}, follow_other_site},
        {"site", "take-over", "", 0, 0, "force yes wait", "make this standby cluster's leader the primary",
         {kSecondSite, "", "CAN LOSE DATA: commits that this site has not received are given up. At a terminal, asks first."}, take_over_site},

        {"watchdog", "status", "", 0, 0, "", "show the watchdog's leader and quorum",
         {kWatchdog, "", kOnlyReads}, show_watchdog},
        {"watchdog", "members", "", 0, 0, "", "list the pgbalancers in the watchdog cluster",
         {kWatchdog, "", kOnlyReads}, get_rows("watchdog", "nodes", kPeerFields)},
        {"watchdog", "transfer", "[ID]", 0, 1, "", "make another pgbalancer the leader",
         {kWatchdog, "1", kKeepsData}, transfer_lead},
        {"watchdog", "remove", "ID", 1, 1, "force", "remove a permanently lost pgbalancer from the watchdog cluster",
         {kWatchdog, "2", kKeepsData}, post("watchdog/nodes/{}/remove")},

        {"config", "show", "", 0, 0, "", "list all parameters",
         {kService, "", kOnlyReads}, get_rows("config", "parameters", kParameterFields)},
        {"config", "get", "NAME", 1, 1, "", "show the value of a parameter, and its layer",
         {kService, "default_pool_size", kOnlyReads}, get_parameter},
        {"config", "set", "NAME [VALUE]", 1, 2, "reset", "change a parameter; the change survives a restart",
         {kService, "default_pool_size 40", kReplacesSetting}, set_parameter},
        {"", "set", "NAME=VALUE...", 1, SIZE_MAX, "", "like config set, for several parameters at once",
         {kService, "default_pool_size=40 query_wait_timeout=30s", kReplacesSetting}, set_or_reset, RequestKind::configure},
        {"", "reset", "NAME...", 1, SIZE_MAX, "", "return parameters to their values in the configuration file",
         {kService, "default_pool_size", kReplacesSetting}, set_or_reset, RequestKind::configure},
        {"parameters", "list", "[NAME]", 0, 1, "", "list PostgreSQL's parameters that are stored, differ or wait for a restart",
         {kService, "work_mem", kOnlyReads}, show_server_parameters},
        {"parameters", "set", "NAME=VALUE...", 1, SIZE_MAX, "", "set PostgreSQL's parameters on every server",
         {kService, "work_mem=16MB max_connections=300", kReplacesSetting}, set_server_parameters},
        {"parameters", "reset", "NAME...", 1, SIZE_MAX, "", "return PostgreSQL's parameters to each server's postgresql.conf",
         {kService, "work_mem", kReplacesSetting}, set_server_parameters},
        {"", "reload", "", 0, 0, "", "reload the configuration file",
         {kService, "", kKeepsData}, post("control/reload"), RequestKind::reload},
        {"", "logrotate", "", 0, 0, "", "reopen the log file",
         {kService, "", kKeepsData}, post("control/logrotate"), RequestKind::reopen_logs},
        {"", "upgrade", "", 0, 0, "renew check force timeout", "replace the running program with the installed one; clients stay connected",
         {kService, "--check", "Overwrites no data. Replication connections end, and --force can roll back open transactions."}, upgrade},
        {"", "stop", "[MODE]", 0, 1, "mode", "shut down pgbalancer: smart (default), fast or immediate",
         {kService, "fast", kMayRollBack}, stop, RequestKind::stop},
        {"", "version", "", 0, 0, "", "show the versions of bctl and pgbalancer",
         {kService, "", kOnlyReads}, show_version},

        {"", "login", "[USER]", 0, 1, "", "log in, and save the token and the connection options",
         {kAccess, "admin", "Overwrites the saved login in ~/.config/bctl/config.yaml, but no data."}, log_in},
        {"user", "list", "", 0, 0, "", "list the users of the REST API",
         {kAccess, "", kOnlyReads}, get_rows("auth/users", "users", kAccountFields)},
        {"user", "add", "NAME", 1, 1, "role", "add a REST API user; prompts for the password",
         {kAccess, "anna --role=operator", kKeepsData}, add_user},
        {"user", "passwd", "NAME", 1, 1, "", "change the password of a REST API user",
         {kAccess, "anna", "Overwrites the user's password, but no data."}, change_user_password},
        {"user", "remove", "NAME", 1, 1, "", "remove a REST API user",
         {kAccess, "anna", "Deletes the user permanently, but no data."}, send_delete("auth/users/{}")},
        {"apikey", "list", "", 0, 0, "", "list the API keys",
         {kAccess, "", kOnlyReads}, get_rows("auth/keys", "keys", kAccountFields)},
        {"apikey", "create", "NAME", 1, 1, "role", "create an API key; the key is shown only once",
         {kAccess, "grafana --role=viewer", kKeepsData}, create_key},
        {"apikey", "revoke", "NAME", 1, 1, "", "revoke an API key",
         {kAccess, "grafana", "Deletes the key permanently, but no data."}, send_delete("auth/keys/{}")},
    };
    // clang-format on
    return commands;
}

} // namespace pgbalancer::bctl
