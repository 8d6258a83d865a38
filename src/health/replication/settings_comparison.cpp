#include "health/replication/settings_comparison.h"

#include "common/log.h"
#include "common/text.h"
#include "pgclient/connection.h"

#include <algorithm>
#include <string_view>
#include <utility>

namespace pgbalancer {

namespace {

// These limits keep the remark within the size of NodeShm::settings_remark.
constexpr size_t kMaxNamedSettings = 3;
constexpr size_t kMaxValueBytes = 100;

constexpr std::string_view kSecondaryNodes = "citus.use_secondary_nodes";

// For several servers behind one address, the value is a list.
bool reads_secondaries(const ServerSettings &settings) {
    const auto found = settings.values.find(kSecondaryNodes);
    return found != settings.values.end() && found->second.contains("always");
}

std::string normal_time_zone(std::string_view value) {
    constexpr std::string_view kUtc[] = {"utc",  "uct",   "universal", "zulu",     "gmt",
                                         "gmt0", "gmt+0", "gmt-0",     "greenwich"};
    const std::string zone = lower_case(value);
    const std::string_view name = std::string_view(zone).substr(zone.starts_with("etc/") ? 4 : 0);
    return std::ranges::contains(kUtc, name) ? "utc" : zone;
}

// Normalizes language_territory.codeset@modifier. The codeset is dropped, because the server converts from it.
std::string normal_locale(std::string_view value) {
    const std::string_view modifier = value.substr(std::min(value.find('@'), value.size()));
    const std::string name = lower_case(value.substr(0, value.find_first_of(".@")));
    return (name == "posix" ? "c" : name) + std::string(modifier);
}

// Parses a comma-separated list of identifiers as the server does, and returns one name per line.
std::string normal_names(std::string_view value) {
    std::string names;
    bool quoted = false;
    for (size_t i = 0; i < value.size(); i++) {
        const char c = value[i];
        if (c == '"') {
            names += !quoted && i > 0 && value[i - 1] == '"' ? "\"" : "";
            quoted = !quoted;
        } else if (quoted) {
            names += c;
        } else if (!is_space(c)) {
            names += c == ',' ? '\n' : lower(c);
        }
    }
    return names;
}

// Returns a canonical spelling, so that equivalent values compare equal. The server normalizes the other settings.
std::string normal_value(const ServerSettings &settings, const std::string &name) {
    const std::string &value = settings.values.at(name);
    if (name == "TimeZone") {
        return normal_time_zone(value);
    }
    if (name.starts_with("lc_")) {
        return normal_locale(value);
    }
    if (name == "search_path" || name == "restrict_nonsystem_relation_kind") {
        return normal_names(value);
    }
    if (name == "default_text_search_config") {
        return normal_names(!value.contains('.') ? "pg_catalog." + value : value);
    }
    return value;
}

bool has_answered(const std::optional<ServerSettings> &settings) { return settings && settings->refusal.empty(); }

constexpr uint64_t kDigestOfNoPrimary = 2; // settings_digest() is always odd

uint64_t settings_digest(const ServerSettings &settings, const std::vector<std::string> &names) {
    std::string all;
    for (const std::string &name : names) {
        all += normal_value(settings, name) + '\0';
    }
    return std::hash<std::string>{}(all) | 1;
}

// Returns a text that says why the standby gets no reads, and what to do. Empty if the settings agree.
std::string settings_remark(const ServerSettings &standby, const ServerSettings &primary,
                            const std::vector<std::string> &names) {
    if (!standby.refusal.empty() || !primary.refusal.empty()) {
        const bool own = !standby.refusal.empty();
        return fmt::format("gets no reads: {} settings cannot be read: {}", own ? "its" : "the primary's",
                           shortened((own ? standby : primary).refusal, 2 * kMaxValueBytes));
    }
    if (reads_secondaries(standby)) {
        return fmt::format("gets no reads: {} is 'always', so Citus would read old data on its workers' standbys (set "
                           "it to 'never', and reload the server)",
                           kSecondaryNodes);
    }
    std::string text;
    size_t count = 0;
    for (const std::string &name : names) {
        if (normal_value(standby, name) != normal_value(primary, name) && ++count <= kMaxNamedSettings) {
            text += fmt::format("{}{} is '{}' here and '{}' on the primary", text.empty() ? "" : ", ", name,
                                shortened(standby.values.at(name), kMaxValueBytes),
                                shortened(primary.values.at(name), kMaxValueBytes));
        }
    }
    if (count > kMaxNamedSettings) {
        text += fmt::format(", and {} more", count - kMaxNamedSettings);
    }
    return count == 0 ? "" : fmt::format("gets no reads: {} (give both servers the same value, and reload them)", text);
}

} // namespace

// Custom settings are not in pg_settings. They need no comparison: current_setting() of one goes to the primary, unless
// the session has set it. client_encoding is left out, because a reload does not change it in an open connection.
const char *const kSettingsQuery =
    "SELECT s.name, s.setting, s.source FROM pg_catalog.pg_settings s WHERE s.name OPERATOR(pg_catalog.=) ANY ('{"
    // How values are read and written as text
    "TimeZone, DateStyle, IntervalStyle, timezone_abbreviations, extra_float_digits, bytea_output, "
    "lc_monetary, lc_numeric, lc_time, xmlbinary, xmloption, array_nulls, quote_all_identifiers, "
    // What a statement means
    "search_path, default_text_search_config, standard_conforming_strings, backslash_quote, transform_null_equals, "
    // Which rows a statement can see
    "row_security, gin_fuzzy_search_limit, lo_compat_privileges, restrict_nonsystem_relation_kind, "
    // Which servers Citus reads. No role or database can set these two.
    "citus.cluster_name}') UNION ALL SELECT 'citus.use_secondary_nodes', setting, 'default' "
    "FROM pg_catalog.current_setting('citus.use_secondary_nodes', 'true') setting "
    "WHERE setting OPERATOR(pg_catalog.<>) ''";

bool ServerSettings::has_citus() const { return values.contains(kSecondaryNodes); }

ServerSettings parse_server_settings(const PGresult &answer) {
    ServerSettings settings;
    if (PQresultStatus(&answer) != PGRES_TUPLES_OK || PQnfields(&answer) != 3) {
        settings.refusal = result_error(answer);
        return settings;
    }
    for (int row = 0; row < PQntuples(&answer); row++) {
        const char *name = PQgetvalue(&answer, row, 0);
        const std::string_view source = PQgetvalue(&answer, row, 2);
        if (source == "default" || source == "environment variable" || source == "configuration file" ||
            source == "command line" || source == "override") {
            settings.values[name] = PQgetvalue(&answer, row, 1);
        } else if (source != "global") { // "global" is ALTER ROLE ALL SET, which applies to every client on every node
            settings.hidden.emplace_back(name);
        }
    }
    return settings;
}

SettingsComparison::SettingsComparison(SharedState &shared, const Config &config) : shared_(shared) {
    for (const BackendConfig &backend : config.backends) {
        NodePosition known;
        const bool has_citus = shared.read_position(static_cast<int>(nodes_.size()), known) && known.has_citus;
        nodes_.push_back({.id = backend.id, .has_citus = has_citus});
    }
    compare();
}

void SettingsComparison::take(int node, ServerSettings settings, int64_t queried_us) {
    Node &asked = nodes_[static_cast<size_t>(node)];
    asked.queried_us = queried_us;
    asked.lost = false;
    if (settings.refusal.empty()) {
        note_citus(node, settings);
    }
    if (asked.settings != settings) {
        asked.settings = std::move(settings);
        compare();
    }
}

// Replaces the server connections that have logged in with wrong settings for Citus: with the former value of
// citus.use_secondary_nodes, or without the setting that workers give a standby (make_startup_packet()).
void SettingsComparison::note_citus(int index, const ServerSettings &settings) {
    Node &node = nodes_[static_cast<size_t>(index)];
    const bool is_new_on_standby = settings.has_citus() && !node.has_citus && index != primary_;
    if (is_new_on_standby || (node.reads_secondaries && !reads_secondaries(settings))) {
        shared_.renew(Renewal::node, SharedState::node_key(index));
    }
    node.has_citus = settings.has_citus();
    node.reads_secondaries = reads_secondaries(settings);
}

void SettingsComparison::forget(int node) {
    Node &lost = nodes_[static_cast<size_t>(node)];
    lost.lost = true;
    if (node != primary_ && lost.settings) {
        lost.settings.reset();
        compare();
    }
}

void SettingsComparison::follow(int primary) {
    const int former = std::exchange(primary_, primary);
    if (former >= 0 && former != primary && std::cmp_less(primary, nodes_.size()) &&
        nodes_[static_cast<size_t>(primary)].has_citus) {
        shared_.renew(Renewal::node, SharedState::node_key(primary)); // its connections have a standby's setting
    }
    for (Node &node : nodes_) {
        if (node.lost) {
            node.settings.reset();
        }
    }
    compare();
}

bool SettingsComparison::has_hidden_settings(int node) const {
    const auto &settings = nodes_[static_cast<size_t>(node)].settings;
    return settings && !settings->hidden.empty();
}

void SettingsComparison::describe(int node, NodePosition &position) const {
    position.settings_digest = nodes_[static_cast<size_t>(node)].digest;
    position.has_citus = nodes_[static_cast<size_t>(node)].has_citus;
    position.settings_queried_us = nodes_[static_cast<size_t>(node)].queried_us;
}

void SettingsComparison::compare() {
    const std::vector<std::string> names = comparable_names();
    for (size_t i = 0; i < nodes_.size(); i++) {
        Node &node = nodes_[i];
        node.digest = has_answered(node.settings) ? settings_digest(*node.settings, names) : 0;
        if (node.digest != 0 && node.reads_secondaries && std::cmp_not_equal(i, primary_)) {
            node.digest = kDigestOfNoPrimary;
        }
        report(static_cast<int>(i), names);
    }
}

// Returns the names of the settings for which every server that answered has a value.
std::vector<std::string> SettingsComparison::comparable_names() const {
    std::map<std::string, size_t> counts;
    size_t answers = 0;
    for (const Node &node : nodes_) {
        if (has_answered(node.settings)) {
            answers++;
            for (const auto &[name, value] : node.settings->values) {
                counts[name]++;
            }
        }
    }
    std::vector<std::string> names;
    for (const auto &[name, count] : counts) {
        if (count == answers && name != kSecondaryNodes) {
            names.push_back(name);
        }
    }
    return names;
}

void SettingsComparison::report(int index, const std::vector<std::string> &names) {
    Node &node = nodes_[static_cast<size_t>(index)];
    const bool has_primary = primary_ >= 0 && static_cast<size_t>(primary_) < nodes_.size();
    if (!has_primary || index == primary_ || !node.settings || !nodes_[static_cast<size_t>(primary_)].settings) {
        shared_.publish_settings_remark(index, "");
        if (index == primary_) {
            node.logged_remark.clear();
        }
        return;
    }
    const ServerSettings &primary = *nodes_[static_cast<size_t>(primary_)].settings;
    const std::string remark = settings_remark(*node.settings, primary, names);
    shared_.publish_settings_remark(index, remark);
    if (std::exchange(node.logged_remark, remark) != remark) {
        if (remark.empty()) {
            log_at(LogLevel::notice, "node {} gets reads again: its settings agree with the primary's", node.id);
        } else {
            log_at(LogLevel::warning, "node {} {}", node.id, remark);
        }
    }
    for (const ServerSettings *settings : {&std::as_const(*node.settings), &primary}) {
        for (const std::string &name : settings->hidden) {
            if (!std::ranges::contains(node.logged_hidden, name)) {
                node.logged_hidden.push_back(name);
                log_at(LogLevel::warning,
                       "node {}: cannot compare {} with the primary's value: a setting of sr_check_user or "
                       "sr_check_database hides the server's value (reset that setting or choose another user or "
                       "database, then reload pgbalancer)",
                       node.id, name);
            }
        }
    }
}

} // namespace pgbalancer
