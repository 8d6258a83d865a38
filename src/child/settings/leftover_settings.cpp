#include "child/settings/leftover_settings.h"

#include "child/session/look_ahead.h"
#include "child/session/serving_worker.h"
#include "child/state/statement_text.h"
#include "common/text.h"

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
        return what.name.empty() || what.name.contains('.');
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

// Whether the session's next connection gets all that the worker records now, and the client has nothing to learn.
bool can_set_later(const Session &session, const std::string &name) {
    const Pool &pool = *session.pool();
    const LocalSettings *local = session.transaction.local_settings();
    return session.server() == nullptr && session.pins() == kNotPinned && pool.unpinned() == kNotPinned &&
           !pool.is_for_standbys() && !session.database().has_login_trigger() && pool.target().connect_query.empty() &&
           (session.transaction.none() ||
            (session.transaction.deferred() && (local == nullptr || !local->is_full()))) &&
           pool.has_leftover(name) && session.settings.reported()->find(name) == nullptr;
}

void set_in_transaction(Session &session, const StatementRef &statement, std::string_view text) {
    if (session.transaction.local_settings() == nullptr) {
        session.transaction.begin_local_settings(session.settings.reported());
    }
    session.transaction.local_settings()->keep_unsent(session, statement, text);
    session.transaction.note_bound(false);
}

} // namespace

bool answer_repeated_set(Session &session, const StatementRef &statement, std::string_view text) {
    const Classification &what = statement->what();
    if (!can_set_later(session, what.name) || what.hint != RoutingHint::none || !std::ranges::all_of(text, is_ascii)) {
        return false;
    }
    const std::string bare = without_comments(text);
    if (!session.pool()->has_accepted_setting(bare) ||
        !is_simple_set(what, what.effects, bare, session.settings.has_role())) {
        return false;
    }
    session.statements.remove({}); // a Query destroys the unnamed statement
    session.node_choice.end();     // the request may have waited for a server before
    if (session.transaction.deferred()) {
        set_in_transaction(session, statement, bare);
    } else {
        session.settings.set(what.name, bare);
        end_transaction(session, true);
        bump(session.pool()->counters().transactions);
    }
    bump(session.pool()->counters().queries);
    std::string out;
    append_command_complete(out, "SET");
    send_answer(session, std::move(out), session.transaction.status());
    return true;
}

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
    // With real names, a mere Parse pins the session.
    bool keeps_connection =
        (!session.transaction.none() && !session.node_choice.is_chosen()) || session.statements.real_names();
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

size_t count_unset_leftovers(const Session &session) {
    const Pool &pool = *session.pool();
    if (!pool.routes_reads() || pool.unpinned() != kNotPinned || session.database().has_login_trigger() ||
        !pool.target().connect_query.empty()) {
        return 0;
    }
    const auto is_unset = [&](const std::string &name) { return session.settings.now()->find(name) == nullptr; };
    return static_cast<size_t>(std::ranges::count_if(pool.leftover_settings(), is_unset));
}

bool has_leased_leftovers(const Session &session) {
    return std::ranges::any_of(session.this_lease.pending->harmless_leftovers, [&session](const std::string &name) {
        return session.settings.now()->find(name) == nullptr &&
               std::ranges::count(session.server()->connection_settings().custom(), name) != 0;
    });
}

} // namespace pgbalancer
