#include "restapi/patroni/dynamic_config.h"

#include "common/files.h"
#include "common/log.h"
#include "common/passwords.h"
#include "common/text.h"
#include "config/server_parameters.h"
#include "config/value_text.h"
#include "failover/commit_holders.h"
#include "restapi/patroni/patroni_api.h"
#include "restapi/patroni/server_keys.h"

#include <algorithm>
#include <array>
#include <fmt/format.h>
#include <vector>

namespace pgbalancer {

namespace {

constexpr int kFileVersion = 1;
// The part of postgresql.parameters that was in force when the file was written. Once such a parameter has been reset,
// by any route or pgbalancer, it leaves the document. Earlier releases ignore this member.
constexpr const char *kAppliedMember = "applied_parameters";
constexpr size_t kMaxDocumentBytes = 1 << 20;

std::string path_of(const Config &config) { return config.work_dir + "/pgbalancer.patroni.json"; }

// Reads a JSON integer, or a string in Patroni's notation, as a number in the parameter's unit.
std::optional<uint64_t> number_in(const Json &value, std::optional<uint64_t> (*parse)(std::string_view)) {
    if (value.integer() && *value.integer() >= 0) {
        return static_cast<uint64_t>(*value.integer());
    }
    return value.string() ? parse(*value.string()) : std::nullopt;
}

std::optional<uint64_t> parse_whole_seconds(std::string_view text) {
    if (text == "0") {
        return 0;
    }
    const auto seconds = read_seconds(text);
    return seconds ? std::optional<uint64_t>(*seconds) : std::nullopt;
}

// A key of the document that maps to a parameter of pgbalancer. If the document lacks the key, the key is shown only
// when the parameter differs from its default.
struct MappedKey {
    std::array<const char *, 2> keys; // the key's current name and its former name
    const char *parameter;
    std::optional<uint64_t> (*parse)(std::string_view);
    uint64_t (*in_force)(const Config &config);
    uint64_t (*to_parameter)(uint64_t value);
    const char *unit;
};

constexpr MappedKey kMappedKeys[] = {
    // 0 allows no lag in Patroni, but any lag in pgbalancer. Use 1 instead: every WAL record is longer than a byte.
    {{"maximum_lag_on_failover", "maximum_lag_on_failover"},
     "failover_require_lag_below",
     parse_bytes,
     [](const Config &config) { return config.failover_require_lag_below; },
     [](uint64_t value) { return std::max<uint64_t>(value, 1); },
     ""},
    {{"primary_start_timeout", "master_start_timeout"},
     "startup_grace",
     parse_whole_seconds,
     [](const Config &config) { return static_cast<uint64_t>(config.startup_grace / std::chrono::seconds(1)); },
     [](uint64_t value) { return value; },
     "s"},
    {{"synchronous_node_count", "synchronous_node_count"},
     "synchronous_node_count",
     [](std::string_view text) { return parse_number<uint64_t>(text); },
     [](const Config &config) { return static_cast<uint64_t>(config.synchronous_node_count); },
     [](uint64_t value) { return std::max<uint64_t>(value, 1); },
     ""},
};

bool is_default(const MappedKey &mapped, const Config &config) {
    return mapped.in_force(config) == mapped.in_force(Config());
}

Json member_of(const Json &document, const MappedKey &mapped) {
    const Json value = document.member(mapped.keys[0]);
    return !value.is_missing() ? value : document.member(mapped.keys[1]);
}

// ---- The keys that are true or false ----

constexpr const char *kModeKey = "synchronous_mode";
constexpr const char *kStrictKey = "synchronous_mode_strict";
constexpr const char *kSlotsKey = "postgresql.use_slots";

// Returns nullopt if the value is invalid. A missing value is false. Patroni's mode "quorum" counts as true.
std::optional<bool> flag_in(const Json &document, std::string_view key) {
    const Json value = document.at(key);
    const std::string word = value.string() ? lower_case(*value.string()) : value.dump();
    if (word == "true" || word == "on" || word == "yes" || word == "1" || (word == "quorum" && key == kModeKey)) {
        return true;
    }
    return value.is_null() || word == "false" || word == "off" || word == "no" || word == "0" ? std::optional(false)
                                                                                              : std::nullopt;
}

// Returns the patch that makes these keys show the values in force. While the mode is off, kStrictKey is only stored.
Json flags_in_force(const Json &document, const Config &config) {
    const auto shown = [](bool on) { return on ? Json(true) : Json(); };
    const bool is_on = wanted_synchronous_mode(config) != SynchronousMode::off;
    const bool is_strict = config.synchronous_mode == SynchronousMode::strict;
    Json patch = Json::object();
    if (flag_in(document, kModeKey) != is_on) {
        patch.set(kModeKey, shown(is_on));
    }
    if (const auto strict = flag_in(document, kStrictKey); !strict || (is_on && *strict != is_strict)) {
        patch.set(kStrictKey, shown(is_strict));
    }
    if (flag_in(document, kSlotsKey) != config.use_slots) {
        patch.set("postgresql", Json::object({{"use_slots", shown(config.use_slots)}}));
    }
    return patch;
}

// Returns the configuration lines for these keys. Without its key, a parameter gets the configuration file's value.
Result<std::string> flag_changes(const Json &document, const Config &config) {
    for (const char *key : {kModeKey, kStrictKey, kSlotsKey}) {
        if (!flag_in(document, key).has_value()) {
            return make_error("{} has an invalid value", key);
        }
    }
    const auto line = [&](const char *key, const char *parameter, const char *if_true) {
        const std::string value = flag_in(document, key) == true ? if_true : "off";
        return *configuration_line(parameter, document.at(key).is_null() ? std::nullopt : std::optional(value));
    };
    const Json differing = flags_in_force(document, config);
    std::string lines;
    if (!differing.member(kModeKey).is_missing() || !differing.member(kStrictKey).is_missing()) {
        lines += line(kModeKey, "synchronous_mode", flag_in(document, kStrictKey) == true ? "strict" : "on");
    }
    if (!differing.at(kSlotsKey).is_missing()) {
        lines += line(kSlotsKey, "use_slots", "on");
    }
    return lines;
}

bool is_paused(const Json &document) { return BodyReader(document).flag("pause"); }

// ---- What has no effect ----

constexpr std::string_view kNoQuorum =
    "synchronous_mode: quorum gives no quorum commit, and acts as true: each commit "
    "waits for all of the synchronous_node_count standbys that pgbalancer has chosen";

bool asks_for_quorum(const Json &document) {
    return equals_ignoring_case(document.member(kModeKey).string().value_or(""), "quorum");
}

bool has_effect(std::string_view key) {
    constexpr std::array<std::string_view, 7> kOthers{"pause",
                                                      kModeKey,
                                                      kStrictKey,
                                                      kSlotsKey,
                                                      "standby_cluster.host",
                                                      "standby_cluster.port",
                                                      "standby_cluster.primary_slot_name"};
    const auto is_key = [key](const MappedKey &mapped) { return std::ranges::count(mapped.keys, key) > 0; };
    return std::ranges::count(kOthers, key) > 0 || std::ranges::any_of(kMappedKeys, is_key);
}

// `before` and `after` are the values of `key`, which is empty for the whole document. A warning shows no value,
// because that may be a secret.
// NOLINTNEXTLINE(misc-no-recursion): jansson limits the depth
void warn_about_idle_keys(const Json &before, const Json &after, const std::string &key,
                          std::vector<std::string> &warnings) {
    if (!after.is_object() && !(after.is_null() && before.is_object())) {
        if (!has_effect(key) && before.dump() != after.dump()) {
            warnings.push_back(key + " has no effect");
        }
    } else if (key != kParametersKey) {
        const Json both = Json::object().merge(before).merge(after);
        for (const char *name : both.names()) {
            warn_about_idle_keys(before.member(name), after.member(name), key.empty() ? name : key + "." + name,
                                 warnings);
        }
    }
}

// ---- Masks ----

// Whether to mask the key's value. The document has no fixed keys, so secrets and commands are recognized by suffix.
bool is_hidden_key(std::string_view key, Viewer viewer) {
    constexpr std::array<std::string_view, 4> kCommands{"command", "callbacks", "pre_promote", "before_stop"};
    const auto ends_key = [lower = lower_case(key)](std::string_view end) { return lower.ends_with(end); };
    return is_secret_name(lower_case(key)) ||
           (viewer != Viewer::administrator && std::ranges::any_of(kCommands, ends_key));
}

// `hidden` is true if the value is nested under a key that must be masked.
Json masked_value(const Json &value, bool hidden, Viewer viewer) {
    if (value.is_object()) {
        Json result = Json::object();
        for (const char *key : value.names()) {
            result.set(key, masked_value(value.member(key), hidden || is_hidden_key(key, viewer), viewer));
        }
        return result;
    }
    if (value.is_array()) {
        Json result = Json::array();
        for (size_t i = 0; i < value.size(); i++) {
            result.add(masked_value(value.element(i), hidden, viewer));
        }
        return result;
    }
    const bool is_secret = value.string() ? !value.string()->empty() && (hidden || contains_password(*value.string()))
                                          : hidden && value.number();
    return is_secret ? Json(kMask) : value;
}

// `stored` is the value at the same place in the stored document; it may be missing.
Json unmasked_value(const Json &value, const Json &stored) {
    if (value.is_object()) {
        Json result = Json::object();
        for (const char *key : value.names()) {
            result.set(key, unmasked_value(value.member(key), stored.member(key)));
        }
        return result;
    }
    const auto is_mask = [](const Json &one) { return one.string() == kMask; };
    if (!value.is_array()) {
        return is_mask(value) && !stored.is_missing() ? stored : value;
    }
    // A list such as pg_hba may have gained lines, so match its masks to the stored lines with passwords in order.
    std::vector<Json> with_password;
    for (size_t i = stored.size(); i > 0; i--) {
        const Json line = stored.element(i - 1);
        if (line.string() && contains_password(*line.string())) {
            with_password.push_back(line);
        }
    }
    Json result = Json::array();
    for (size_t i = 0; i < value.size(); i++) {
        const Json item = value.element(i);
        if (is_mask(item) && !with_password.empty()) {
            result.add(with_password.back());
            with_password.pop_back();
        } else {
            result.add(unmasked_value(item, stored.element(i)));
        }
    }
    return result;
}

} // namespace

Result<Json> load_dynamic_config(const Config &config) {
    const std::string path = path_of(config);
    const auto text = read_file_text(path);
    if (!text) {
        return text.error();
    }
    if (!*text) {
        return Json::object({{"ttl", 30}, {"loop_wait", 10}, {"retry_timeout", 10}}); // Patroni's own defaults
    }
    const auto file = Json::parse(**text);
    const Json version = file ? file->member("version") : Json();
    const Json document = file ? file->member("config") : Json();
    if (version.integer() != kFileVersion || !document.is_object()) {
        return make_error("{} is damaged, or was written by a newer version of pgbalancer", path);
    }
    Json parameters = document.at(kParametersKey);
    for (const std::string &name : parameters_not_in_force(document, config)) {
        if (!file->member(kAppliedMember).member(name.c_str()).is_missing()) {
            parameters.remove(name.c_str());
        }
    }
    return document;
}

Status save_dynamic_config(const Config &config, const Json &document) {
    Json file = Json::object({{"version", kFileVersion}, {"config", document}});
    Json applied = Json::object().merge(document.at(kParametersKey));
    for (const std::string &name : parameters_not_in_force(document, config)) {
        applied.remove(name.c_str());
    }
    if (!applied.names().empty()) {
        file.set(kAppliedMember, applied);
    }
    const std::string text = file.dump() + "\n";
    if (text.size() > kMaxDocumentBytes) {
        return Error{"the document is larger than a megabyte"};
    }
    return replace_file(path_of(config), text, 0600);
}

void log_keys_not_in_force(const Config &config) {
    const auto stored = load_dynamic_config(config);
    if (!stored) {
        return;
    }
    const Json in_force = with_values_in_force(*stored, config, false);
    for (const char *key : {kModeKey, kStrictKey, "synchronous_node_count", kSlotsKey, "standby_cluster.host"}) {
        const Json value = stored->at(key);
        const bool is_idle = std::string_view(key) == kStrictKey && flag_in(*stored, key) == true &&
                             flag_in(*stored, kModeKey) == true && config.synchronous_mode == SynchronousMode::off;
        if (!value.is_null() && (is_idle || value.dump() != in_force.at(key).dump())) {
            log_at(LogLevel::warning,
                   "{} = {} is stored in Patroni's /config, but is not in force; to apply it, send it again", key,
                   value.dump());
        }
    }
    if (const auto names = parameters_not_in_force(*stored, config); !names.empty()) {
        log_at(LogLevel::warning, "these {} are stored in Patroni's /config, but are not in force: {}", kParametersKey,
               fmt::join(names, ", "));
    }
}

Json patched(const Json &document, const Json &patch) {
    Json result = Json::object().merge(document); // a shallow copy is safe: members are replaced, never modified
    for (const char *name : patch.names()) {
        const Json value = patch.member(name);
        if (value.is_null()) {
            result.remove(name);
        } else if (value.is_object()) {
            const Json before = result.member(name);
            result.set(name, patched(before.is_object() ? before : Json::object(), value));
        } else {
            result.set(name, value);
        }
    }
    return result;
}

Json with_values_in_force(const Json &document, const Config &config, bool in_maintenance) {
    Json result = patched(patched(document, flags_in_force(document, config)), server_keys_in_force(document, config));
    for (const MappedKey &mapped : kMappedKeys) {
        const auto wanted = number_in(member_of(document, mapped), mapped.parse);
        if (wanted && mapped.to_parameter(*wanted) == mapped.in_force(config)) {
            continue; // the stored value matches, so keep its notation
        }
        for (const char *key : mapped.keys) {
            result.remove(key);
        }
        if (!is_default(mapped, config)) {
            result.set(mapped.keys[0], mapped.in_force(config));
        }
    }
    if (is_paused(document) != in_maintenance) {
        result.remove("pause");
        if (in_maintenance) {
            result.set("pause", true);
        }
    }
    return result;
}

Json with_masks(const Json &document, Viewer viewer) { return masked_value(document, false, viewer); }

Json without_masks(const Json &document, const Json &stored) { return unmasked_value(document, stored); }

Result<DynamicChanges> changes_for(const Json &document, const Config &config, bool in_maintenance) {
    const auto flags = flag_changes(document, config);
    const auto slot = site_slot_change(document, config);
    if (!flags || !slot) {
        return flags ? slot.error() : flags.error();
    }
    DynamicChanges changes{.lines = *flags + *slot, .maintenance = std::nullopt};
    for (const MappedKey &mapped : kMappedKeys) {
        const Json value = member_of(document, mapped);
        const auto number = number_in(value, mapped.parse);
        if (!value.is_missing() && !number) {
            return make_error("{} has an invalid value", mapped.keys[0]);
        }
        if (number ? mapped.to_parameter(*number) == mapped.in_force(config) : is_default(mapped, config)) {
            continue;
        }
        const auto text =
            number ? std::optional(std::to_string(mapped.to_parameter(*number)) + mapped.unit) : std::nullopt;
        const auto line = configuration_line(mapped.parameter, text);
        if (!line) {
            return line.error();
        }
        changes.lines += *line;
    }
    if (is_paused(document) != in_maintenance) {
        changes.maintenance = !in_maintenance;
    }
    return changes;
}

std::vector<std::string> warnings_about_change(const Json &before, const Json &after) {
    std::vector<std::string> warnings;
    warn_about_idle_keys(before, after, "", warnings);
    if (asks_for_quorum(after) && !asks_for_quorum(before)) {
        warnings.emplace_back(kNoQuorum);
    }
    return warnings;
}

std::vector<std::string> warnings_about_document(const Json &document, const Config &config) {
    std::vector<std::string> warnings;
    if (asks_for_quorum(document)) {
        warnings.emplace_back(kNoQuorum);
    }
    for (const std::string &name : parameters_not_in_force(document, config)) {
        warnings.push_back(fmt::format("{}.{} is only stored, and has no effect", kParametersKey, name));
    }
    return warnings;
}

} // namespace pgbalancer
