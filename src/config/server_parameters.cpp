#include "config/server_parameters.h"

#include "common/json.h"
#include "common/text.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

namespace {

// A name that ends with an asterisk stands for all names that begin so.
constexpr std::pair<std::string_view, std::string_view> kManagedParameters[] = {
    {"primary_conninfo", "use replication_user, replication_password and backend_replication_hostnameN"},
    {"primary_slot_name", "use use_slots"},
    {"synchronized_standby_slots", "use use_slots"},
    {"synchronous_standby_names", "use synchronous_mode and synchronous_node_count"},
    {"recovery_target*", "a standby must replay all WAL; use recovery_min_apply_delay to delay it"},
    {"promote_trigger_file", "use \"bctl switchover\" or failover_command"},
};

constexpr std::pair<std::string_view, std::string_view> kParametersOfOneServer[] = {
    {"port", "backend_portN"},
    {"listen_addresses", "backend_hostnameN"},
    {"data_directory", "backend_data_directoryN"},
    {"cluster_name", "backend_application_nameN"},
};

// PostgreSQL's files take a word, or two words with a dot between them. Some versions of ALTER SYSTEM accept more, and
// then write a file that they cannot read.
bool is_parameter_name(std::string_view name) {
    constexpr size_t kLongestName = 63;
    const auto is_word = [](std::string_view word) {
        return !word.empty() && word.find_first_of("0123456789") != 0 &&
               word.find_first_not_of("abcdefghijklmnopqrstuvwxyz0123456789_") == std::string_view::npos;
    };
    const size_t dot = name.find('.');
    return name.size() <= kLongestName && is_word(name.substr(0, dot)) &&
           (dot == std::string_view::npos || is_word(name.substr(dot + 1)));
}

bool ends_replication(std::string_view name, const std::string &value) {
    const std::string word = lower_case(trimmed(value));
    const bool is_off = word == "0" || word.starts_with("of") || word.starts_with('f') || word.starts_with('n');
    return (name == "hot_standby" && is_off) || (name == "wal_level" && word == "minimal") ||
           (name == "max_wal_senders" && word == "0");
}

} // namespace

std::string why_not_settable(std::string_view name, const ServerValue &value) {
    if (std::ranges::count(name, '.') > 1) {
        return fmt::format("PostgreSQL's files cannot hold \"{}\", which has several dots; use ALTER DATABASE",
                           printable(name));
    }
    if (!is_parameter_name(name)) {
        return fmt::format("unrecognized configuration parameter \"{}\"", printable(name));
    }
    for (const auto &[managed, advice] : kManagedParameters) {
        if (managed.ends_with('*') ? name.starts_with(managed.substr(0, managed.size() - 1)) : name == managed) {
            return fmt::format("pgbalancer manages {} itself: {}", name, advice);
        }
    }
    for (const auto &[own, setting] : kParametersOfOneServer) {
        if (name == own) {
            return fmt::format("each server has its own {}: change it there, together with {}", name, setting);
        }
    }
    std::string without_tabs = value.value_or("");
    std::erase(without_tabs, '\t');
    if (has_control_character(without_tabs)) {
        return fmt::format("the value of {} must not contain a newline or another control character", name);
    }
    return value && ends_replication(name, *value)
               ? fmt::format("pgbalancer cannot use standbys with {} = {}", name, printable(*value))
               : "";
}

// Extensions name their parameters as PostgreSQL does, so the rule looks at the end of a name.
bool is_guarded_server_parameter(std::string_view name) {
    constexpr std::string_view kEndings[] = {"command",  "program",    "library",      "libraries",   "provider",
                                             "file",     "filename",   "file_mode",    "dir",         "path",
                                             "location", "conninfo",   "directory",    "directories", "script",
                                             "init",     "start_proc", "abbreviations"};
    return name != "search_path" &&
           std::ranges::any_of(kEndings, [name](std::string_view ending) { return name.ends_with(ending); });
}

bool is_secret_name(std::string_view name) {
    constexpr std::string_view kEndings[] = {"password", "passwd", "passphrase", "secret", "token", "key", "salt"};
    return std::ranges::any_of(kEndings, [name](std::string_view ending) { return name.ends_with(ending); });
}

Result<ServerParameters> parse_server_parameters(std::string_view text) {
    const auto object = Json::parse(text.empty() ? "{}" : text);
    if (!object || !object->is_object()) {
        return Error{"the value is not a JSON object; use \"bctl parameters set\""};
    }
    ServerParameters parameters;
    for (const char *name : object->names()) {
        const Json value = object->member(name);
        if (!value.is_null() && !value.string()) {
            return make_error("the value of {} is not a JSON string", printable(name));
        }
        parameters[lower_case(name)] = value.string();
    }
    return parameters;
}

std::string server_parameters_text(const ServerParameters &parameters) {
    Json object = Json::object();
    for (const auto &[name, value] : parameters) {
        object.set(name.c_str(), value);
    }
    return parameters.empty() ? "" : object.dump(JsonStyle::canonical);
}

ServerParameters server_parameters(const Config &config) {
    auto parsed = parse_server_parameters(config.server_parameters);
    return parsed ? std::move(*parsed) : ServerParameters();
}

} // namespace pgbalancer
