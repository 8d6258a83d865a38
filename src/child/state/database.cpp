#include "child/state/database.h"

#include "child/state/setting_names.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

namespace {

// However much DDL goes by, catalog facts are read for no more than a tenth of the time: in a database of thousands of
// tables it takes a second, and every worker asks.
constexpr int64_t kFactsTimeShare = 10;
// Who asks for numbers where there are none would have them read again and again.
constexpr int64_t kFactsBelievedMs = 1000;
constexpr size_t kMaxSettingsOfFunctions = 2000;

} // namespace

void Database::finish_facts(int64_t now_ms) {
    facts.finish();
    sequence_sources.forget();
    facts_loading = false;
    facts_ms = now_ms;
    retry_ms = std::max(retry_ms, asked_ms + kFactsTimeShare * (now_ms - asked_ms));
}

void Database::abandon_facts() {
    facts.abandon();
    facts_loading = false;
}

void Database::facts_misled(int64_t now_ms) {
    if (now_ms - facts_ms >= kFactsBelievedMs) {
        facts_generation = UINT64_MAX;
        facts_wanted = true;
    }
}

bool Database::add_custom_setting(std::string name) {
    if (std::ranges::find(custom_settings, name) != custom_settings.end()) {
        return true;
    }
    if (custom_settings.size() >= kMaxCustomSettings) {
        return false;
    }
    custom_settings.push_back(std::move(name));
    return true;
}

void Database::add_settings_of_functions(const std::vector<std::string> &names) {
    for (const std::string &name : names) {
        if (std::ranges::find(custom_settings, name) != custom_settings.end()) {
            continue;
        }
        if (custom_settings.size() >= kMaxSettingsOfFunctions) {
            too_many_settings = true;
            return;
        }
        custom_settings.push_back(name);
    }
}

bool Database::asks_sequences(const ParameterSetRef &startup) const {
    return facts.asks_sequences() || sequence_askers.all_ask() || sequence_askers.has_asked(startup);
}

} // namespace pgbalancer
