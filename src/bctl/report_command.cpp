// report_command.cpp: bctl report, which writes one file to attach to a bug report.
//
// The file must hold no password, key or constant of a statement. So a text that could hold one is left out, unless a
// list here or has_public_value() allows it. A part that cannot be read gets a note, because pgbalancer may be broken.
#include "bctl/fields.h"
#include "bctl/session.h"
#include "common/descriptors.h"
#include "common/files.h"
#include "common/passwords.h"
#include "common/unique_fd.h"
#include "common/version.h"
#include "config.h"
#include "config/config_loader.h"
#include "config/public_values.h"

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <ctime>
#include <fmt/chrono.h>
#include <sys/utsname.h>

namespace pgbalancer::bctl {

namespace {

using Text = CommandResult<std::string>;

constexpr const char *kLeftOut = "(left out)";
constexpr const char *kReminder = "The report has host, user, database, table and application names, addresses and "
                                  "paths. Read it before you share it.";

constexpr Field kVersionFields[] = {
    {"bctl", "bctl"}, {"System", "system"}, {"Kernel", "kernel"}, {"Written", "written"}};
constexpr Field kServerFields[] = {{"NODE", "node_id", Kind::number},
                                   {"POSTGRESQL", "server_version", Kind::any},
                                   {"TIMELINE", "timeline", Kind::number},
                                   {"POSITION", "lsn"}};
constexpr Field kChangedParameterFields[] = {{"NAME", "name"}, {"VALUE", "value"}};
// Operations and most events lack their messages, which can quote a command's output or a connection string.
constexpr Field kBareOperationFields[] = {{"NUMBER", "operation_id", Kind::number},
                                          {"TYPE", "type"},
                                          {"STATUS", "status"},
                                          {"NODE", "node_id", Kind::number},
                                          {"BEGAN", "start_time"},
                                          {"TOOK", "duration_seconds", Kind::seconds},
                                          {"HELD", "held_seconds", Kind::seconds},
                                          {"PERCENT", "percent", Kind::number}};
constexpr Field kBareEventFields[] = {{"TIME", "timestamp"},
                                      {"TYPE", "type"},
                                      {"NODE", "node_id", Kind::number},
                                      {"OLD PRIMARY", "old_primary", Kind::number},
                                      {"EPOCH", "epoch", Kind::number},
                                      {"WHAT", "reason"}};

// --- What the file may hold ---

std::string cut_at(std::string_view text, size_t end) {
    return end == std::string_view::npos ? std::string(text) : fmt::format("{} {}", text.substr(0, end), kLeftOut);
}

// Ends a text before its first string constant, such as the identifier of a prepared transaction.
std::string before_constant(std::string_view text) { return cut_at(text, text.find(" '")); }

// Ends a message where it may begin to quote a server or a command: at a colon or a quotation mark. Of the rest, only
// a common reason for a failed connection stays.
std::string before_quotation(std::string_view text) {
    constexpr std::string_view kReasons[] = {"Connection refused",
                                             "No such file or directory",
                                             "No route to host",
                                             "Network is unreachable",
                                             "could not translate host name",
                                             "timeout expired",
                                             "timed out",
                                             "authentication failed",
                                             "no pg_hba.conf entry",
                                             "certificate verify failed",
                                             "too many clients",
                                             "starting up",
                                             "shutting down"};
    const size_t end = std::min({text.find(": "), text.find(" '"), text.find('"')});
    const std::string_view rest = text.substr(std::min(end, text.size()));
    const auto reason = std::ranges::find_if(kReasons, [rest](std::string_view one) { return rest.contains(one); });
    return reason == std::end(kReasons) ? cut_at(text, end) : fmt::format("{} {}", cut_at(text, end), *reason);
}

// Like before_quotation(), for a mistake in the configuration. The quoted names of parameters stay.
std::string before_quoted_value(std::string_view message) {
    std::string kept;
    for (size_t open = 0; (open = message.find('"')) < std::min(message.find(": "), message.find(" '"));) {
        const size_t close = message.find('"', open + 1);
        if (close == std::string_view::npos || !names_parameter(message.substr(open + 1, close - open - 1))) {
            break;
        }
        kept += message.substr(0, close + 1);
        message.remove_prefix(close + 1);
    }
    return kept + before_quotation(message);
}

// Keeps only the first word of a statement that the server does not understand. A value with wrong quotation marks, or
// with none, looks like a name and has not become a question mark.
std::string before_misread_value(std::string_view sentence) {
    const size_t colon = sentence.find(": ", sentence.find("SQLSTATE 42"));
    return cut_at(sentence, colon == std::string_view::npos ? colon : sentence.find_first_of(" (\"", colon + 2));
}

// Applies before_quotation() to every text of a response.
Json without_quotations(const Json &value) {
    if (const auto text = value.string()) {
        return before_quotation(*text);
    }
    Json result = value.is_array() ? Json::array() : value.is_object() ? Json::object() : value;
    for (const Json &element : value.elements()) {
        result.add(without_quotations(element));
    }
    for (const char *name : value.names()) {
        result.set(name, without_quotations(value.member(name)));
    }
    return result;
}

// The sentences of these causes quote no message, and their statements have ? in place of constants.
bool quotes_no_message(std::string_view cause) {
    constexpr std::string_view kCauses[] = {"lock_holder",       "slow_statements",    "pinned_sessions",
                                            "greedy_user",       "pool_too_small",     "server_errors",
                                            "open_transactions", "failing_statements", "changed_load",
                                            "long_statements",   "replication_slots",  "wraparound"};
    return std::ranges::count(kCauses, cause) > 0;
}

// The messages of these events quote a server or a statement only after a colon or a quotation mark.
bool has_own_words(std::string_view event_type) {
    constexpr std::string_view kTypes[] = {"node_status",    "node_role",    "primary_changed", "worker_died",
                                           "leader_changed", "clients_wait", "problem"};
    return std::ranges::contains(kTypes, event_type);
}

// --- The parts of the file ---

// The failure's own message is not used, because it can quote a URL or a line of the configuration.
std::string text_or_note(const Text &text) {
    if (text) {
        return *text;
    }
    switch (text.error().code) {
    case ExitCode::no_answer: return "Could not be read: pgbalancer does not answer.\n";
    case ExitCode::not_allowed: return "Could not be read: a login or a right is missing.\n";
    case ExitCode::usage: return "Could not be read: the configuration or an option is invalid.\n";
    case ExitCode::not_understood: return "Could not be read: the response is not understood.\n";
    default: return "Could not be read: pgbalancer has refused the request.\n";
    }
}

// Sends the requests. If pgbalancer does not answer the first one, sends no more, because each could time out.
class Source {
  public:
    explicit Source(const CommandResult<ApiClient *> &api) : api_(api) {
        if (const auto live = get("health/live"); !live && live.error().code == ExitCode::no_answer) {
            api_ = live.error();
        }
    }

    CommandResult<Json> get(const std::string &path, long accepted_status = 0) {
        return api_ ? (*api_)->get(path, accepted_status) : api_.error();
    }

  private:
    CommandResult<ApiClient *> api_;
};

Text record(const CommandResult<Json> &response, std::span<const Field> fields) {
    return response ? record_text(without_quotations(*response), fields, {}) : response.error();
}

Text rows(const CommandResult<Json> &response, const char *member, std::span<const Field> fields) {
    return response ? rows_text(without_quotations(response->member(member)), fields, {}) : response.error();
}

std::string system_name() {
    constexpr std::string_view kKey = "\nPRETTY_NAME=";
    const auto file = read_edited_file("/etc/os-release", 65536);
    const std::string text = fmt::format("\n{}\n", file ? file->text.view() : "");
    const size_t key = text.find(kKey);
    if (key == std::string::npos) {
        return "";
    }
    std::string name = text.substr(key + kKey.size(), text.find('\n', key + 1) - key - kKey.size());
    std::erase(name, '"');
    return name;
}

Text own_versions(const tm &now) {
    utsname kernel{};
    uname(&kernel);
    return record_text(
        Json::object({{"bctl", version_with_commit()},
                      {"system", system_name()},
                      {"kernel", fmt::format("{} {} {}", kernel.sysname, kernel.release, kernel.machine)},
                      {"written", fmt::format("{:%FT%TZ}", now)}}),
        kVersionFields, {});
}

Text running_versions(Source &source) {
    constexpr Field kFields[] = {
        {"pgbalancer", "info.version"}, {"SQL grammar", "info.x-sql-grammar"}, {"Commit", "info.x-commit"}};
    return record(source.get("openapi.json"), kFields);
}

Text server_versions(Source &source, const CommandResult<Json> &nodes) {
    if (!nodes) {
        return nodes.error();
    }
    Json servers = Json::array();
    for (const Json &node : nodes->member("nodes").elements()) {
        const auto details = source.get(fmt::format("nodes/{}", node.member("node_id").integer().value_or(0)));
        servers.add(details ? *details : node);
    }
    return rows_text(servers, kServerFields, {});
}

Json parameter_row(std::string_view name, std::string_view value) {
    const bool is_public = value.empty() || (has_public_value(name) && !contains_password(value));
    return Json::object({{"name", name}, {"value", is_public ? value : kLeftOut}});
}

Text configuration_of_file(const std::string &path) {
    const ConfigLoad load = load_config_file(path);
    const std::optional<Config> &config = load.config ? load.config : load.partial_config;
    std::string text =
        fmt::format("From the file {}{}:\n", terminal_safe(path), load.config ? "" : ", which has errors");
    for (ConfigProblem problem : load.problems) {
        problem.message = before_quoted_value(problem.message);
        text += terminal_safe(to_string(problem)) + "\n";
    }
    if (!config) {
        return text;
    }
    Json changed = Json::array();
    for (const ParameterStatus &status : describe_parameters(*config)) {
        if (!load.sources.of(status.name).place.empty() && status.value != status.default_value) {
            changed.add(parameter_row(status.name, status.value));
        }
    }
    return text + text_or_note(rows_text(changed, kChangedParameterFields, {}));
}

// Reads the configuration file instead if pgbalancer does not tell, unless the command line names an address.
Text configuration(Source &source, const CommandLine &line) {
    const auto response = source.get("config");
    if (!response) {
        const std::string path = line.config_file.value_or(PGBALANCER_CONFIGURATION_DIRECTORY "/pgbalancer.conf");
        const bool has_file = !line.url && !line.host && !line.port && access(path.c_str(), R_OK) == 0;
        return has_file ? configuration_of_file(path) : response.error();
    }
    Json changed = Json::array();
    for (const Json &parameter : response->member("parameters").elements()) {
        const auto value = parameter.member("value").string();
        if (parameter.member("source").string() != "default" && value != parameter.member("default").string()) {
            changed.add(parameter_row(parameter.member("name").string().value_or(""), value.value_or("")));
        }
    }
    return rows_text(changed, kChangedParameterFields, {});
}

// Lacks the command that `bctl why` prints, which can hold a constant.
Text diagnosis(const CommandResult<Json> &response) {
    if (!response || !response->member("causes").is_array()) {
        return response ? unexpected_response("no causes") : response.error();
    }
    std::string text;
    for (const Json &cause : response->member("causes").elements()) {
        const std::string_view name = cause.member("cause").string().value_or("");
        const std::string_view sentence = cause.member("sentence").string().value_or("");
        const std::string shown =
            quotes_no_message(name) ? before_constant(before_misread_value(sentence)) : before_quotation(sentence);
        text += fmt::format("{}: {}\n    {}\n", terminal_safe(name), terminal_safe(shown),
                            terminal_safe(before_constant(cause.member("advice").string().value_or(""))));
    }
    return text.empty() ? "No cause was found.\n" : text;
}

Text events(const CommandResult<Json> &response) {
    if (!response) {
        return response.error();
    }
    Json shown = Json::array();
    for (const Json &event : response->member("events").elements()) {
        Json copy = without_quotations(event);
        if (!has_own_words(event.member("type").string().value_or(""))) {
            copy.set("reason", kLeftOut);
        }
        shown.add(copy);
    }
    return rows_text(shown, kBareEventFields, {});
}

std::string report_text(Source &source, const CommandLine &line, const tm &now) {
    constexpr long kDownStatus = 503;
    std::string text = fmt::format("# pgbalancer report\n\n{}\n", kReminder);
    const auto add = [&text](const char *title, const Text &part) {
        text += fmt::format("\n## {}\n\n{}", title, text_or_note(part));
    };
    const auto nodes = source.get("nodes");
    const auto forecast = source.get("failover/forecast");
    const auto watchdog = source.get("watchdog");
    add("bctl and its machine", own_versions(now));
    add("Running pgbalancer", running_versions(source));
    add("Servers", server_versions(source, nodes));
    add("Configuration that differs from the defaults", configuration(source, line));
    add("Health", record(source.get("health", kDownStatus), kHealthFields));
    add("Diagnosis", diagnosis(source.get("why")));
    add("Nodes", rows(nodes, "nodes", kNodeListFields));
    add("Forecast", record(forecast, kForecastFields));
    add("Forecast for each standby", rows(forecast, "nodes", kForecastNodeFields));
    add("Watchdog", record(watchdog, kWatchdogFields));
    add("Watchdog members", rows(watchdog, "nodes", kPeerFields));
    add("Operations, without their messages", rows(source.get("operations"), "operations", kBareOperationFields));
    add("Events", events(source.get("failover/history")));
    return text;
}

} // namespace

ExitCode write_report(const CommandResult<ApiClient *> &api, const CommandLine &line) {
    const tm now = fmt::gmtime(time(nullptr));
    const std::string path =
        line.arguments.empty() ? fmt::format("pgbalancer-report-{:%Y%m%d-%H%M%S}.txt", now) : line.arguments[0];
    Source source(api);
    const std::string text = report_text(source, line, now);
    const UniqueFd file(open(path.c_str(), O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600));
    if (file.get() < 0 || !write_all(file.get(), text)) {
        fprintf(stderr, "bctl: could not write %s: %s\n", terminal_safe(path).c_str(), strerror(errno));
        if (file.get() >= 0) {
            unlink(path.c_str());
        }
        return ExitCode::failed;
    }
    printf("%s\n", terminal_safe(path).c_str());
    fflush(stdout);
    fprintf(stderr, "%s\n", kReminder);
    return ExitCode::done;
}

} // namespace pgbalancer::bctl
