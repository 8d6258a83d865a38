#include "child/settings/leftover_settings.h"

#include "child/session/look_ahead.h"
#include "child/session/serving_worker.h"
#include "child/state/statement_text.h"

#include <algorithm>
#include <string>
#include <vector>

namespace pgbalancer {

namespace {

// After a statement with one of these effects, the session may keep its connection.
constexpr uint32_t kMayKeepConnection = kPinListen | kPinTempObject | kPinHoldCursor | kPinAdvisoryLock | kPinPrepare |
                                        kPinLoad | kPinSetting | kPinSession | kSetsRole | kNamesPrepared | kChain;

bool may_read_custom_setting(const Classification &what, uint32_t effects, const CatalogFacts &facts) {
    if (what.kind == StatementKind::show) {
        return what.name.empty() || what.name.find('.') != std::string::npos;
    }
    return (effects & (kOpaque | kShowsSetting | kDdl)) != 0 || facts.may_show_setting(what);
}

// Adds the settings that the statement certainly sets, unless it fails.
void add_set_names(const StatementAhead &next, std::vector<std::string> &names) {
    const Classification &what = next.statement->what();
    for (const SettingChange &change : what.setting_changes) {
        if (!change.resets) {
            names.push_back(change.name);
        }
    }
    names.insert(names.end(), what.local_settings.begin(), what.local_settings.end());
    if ((what.effects & (kSetsSetting | kSetsLocally)) != 0 && what.relations.empty()) {
        for (SetConfigCall &call : set_config_calls(next.text, next.values)) {
            names.push_back(std::move(call.name));
        }
    }
}

// Whether the client awaits the description of one statement, which it will then run. asyncpg does so.
bool is_lone_description(std::string_view data) {
    BatchReader reader(data);
    return std::ranges::all_of(
               std::string_view("PDH"),
               [&reader](char type) { return reader.next() == BatchReader::Step::message && reader.type() == type; }) &&
           reader.bytes() == data.size();
}

} // namespace

void find_harmless_leftovers(Session &session, std::string_view data) {
    if (session.this_lease.pending) {
        session.this_lease.pending->harmless_leftovers.clear();
    }
    const std::vector<std::string> &leftovers = session.pool()->leftover_settings();
    const auto has = [&session](const std::string &name) { return session.settings.now()->find(name) != nullptr; };
    if (std::ranges::all_of(leftovers, has) || session.pins() != kNotPinned || session.shares_channels()) {
        return;
    }
    std::vector<std::string> set_first;
    if (const LocalSettings *local = session.transaction.local_settings()) {
        local->for_each_kept([&set_first](const StatementRef &kept) { add_set_names({kept, {}}, set_first); });
    }
    bool keeps_connection = !session.transaction.none() && !session.node_choice.is_chosen();
    const CatalogFacts &facts = current_facts(session);
    const bool is_described = is_lone_description(data);
    bool reads_none = true;
    const auto visit = [&](const StatementAhead &next) {
        if (!next.runs && !is_described) {
            return true;
        }
        if (!next.statement) {
            return reads_none = false;
        }
        const Classification &what = next.statement->what();
        const uint32_t effects = next.statement->effects(facts);
        if (may_read_custom_setting(what, effects, facts)) {
            return reads_none = false;
        }
        keeps_connection = keeps_connection || what.kind == StatementKind::begin ||
                           (effects & kMayKeepConnection) != 0 ||
                           ((effects & kMovesSequences) != 0 && may_read_sequences(session));
        add_set_names(next, set_first);
        return true;
    };
    const bool is_complete = for_each_statement_ahead(session, data, visit) || is_described;
    if (const bool are_all_harmless = is_complete && reads_none && !keeps_connection;
        are_all_harmless || !set_first.empty()) {
        session.this_lease.make_pending().harmless_leftovers = are_all_harmless ? leftovers : set_first;
    }
}

bool has_leased_leftovers(const Session &session) {
    return std::ranges::any_of(session.this_lease.pending->harmless_leftovers, [&session](const std::string &name) {
        return session.settings.now()->find(name) == nullptr &&
               std::ranges::count(session.server()->connection_settings().custom(), name) != 0;
    });
}

} // namespace pgbalancer
