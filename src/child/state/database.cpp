#include "child/state/database.h"

#include "child/state/setting_names.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

namespace {

// Even with constant DDL, the catalog queries of one worker and database take at most a tenth of a server core.
constexpr int64_t kFactsTimeShare = 10;
// facts_misled() ignores facts younger than this. Otherwise a client that calls currval() without having a value would
// cause constant rereading.
constexpr int64_t kFactsBelievedMs = 1000;
// On a busy server a catalog query mostly waits. These bound the processor time that it is charged with.
constexpr int64_t kQueryMs = 20;
constexpr int64_t kRowsPerMs = 40;
// A probe takes the server about a millisecond.
constexpr int64_t kProbesPerQueryMs = 4;
constexpr size_t kMaxSettingsOfFunctions = 2000;

} // namespace

bool Database::facts_wait_for_budget() const { return unjudged < kProbesPerQueryMs * cost_ms; }

void Database::finish_facts(int64_t now_ms) {
    facts.finish();
    sequence_sources.forget();
    facts_loading = false;
    facts_ms = now_ms;
    cost_ms = std::clamp<int64_t>(now_ms - asked_ms, 1, kQueryMs + static_cast<int64_t>(facts.rows()) / kRowsPerMs);
    unjudged = 0;
    retry_ms = std::max(retry_ms, asked_ms + kFactsTimeShare * cost_ms);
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
