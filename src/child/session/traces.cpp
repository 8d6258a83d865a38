#include "child/pool/pool.h"
#include "child/server/server_connection.h"
#include "child/session/lease.h"
#include "child/session/serving_worker.h"
#include "child/session/session.h"
#include "child/session/settings.h"
#include "child/state/probe.h"
#include "child/state/statement_text.h"
#include "common/clock.h"

#include <algorithm>
#include <functional>
#include <iterator>
#include <utility>

namespace pgbalancer {

namespace {

// Hashes a portal name; never returns 0. Two portals with the same key are treated as one.
uint32_t portal_key(std::string_view name) { return static_cast<uint32_t>(std::hash<std::string_view>{}(name)) | 1U; }

} // namespace

void Footprint::note(const Classification &what, uint32_t effects, bool catalog_known) {
    const uint32_t seen = catalog_known ? effects : what.effects;
    const bool unseen_calls = !catalog_known && !what.functions.empty();
    sent_ |= (seen & kProbedEffects) != 0 || unseen_calls ? kSentTraces : 0;
    sent_ |= (seen & (kOpaque | kRunsCode)) != 0 || unseen_calls ? kSentWrites : 0;
    effects_ |= effects;
    lasting_temporary_ |= (effects & kPinTempObject) != 0 && (what.lasting_temporary || what.transient.empty());
    unknown_ = unknown_ || what.kind == StatementKind::unknown;
}

void Footprint::note_unread(SentKinds kinds) {
    follow(kinds);
    effects_ |= kOpaque | kMayUnpin;
    unknown_ = true;
}

void Footprint::note_end_bound(std::string_view portal, StatementKind kind) {
    constexpr SentKinds kEnds = sent_kind(StatementKind::commit) | sent_kind(StatementKind::rollback) |
                                sent_kind(StatementKind::prepare_transaction);
    if ((sent_kind(kind) & kEnds) != 0) {
        end_portal_ = portal_key(portal);
        end_bound_ = kind;
    } else if (end_portal_ == portal_key(portal)) {
        end_portal_ = 0;
    }
}

void Footprint::note_end_executed(std::string_view portal) {
    if (end_portal_ == portal_key(portal)) {
        sent_ |= sent_kind(end_bound_);
        end_portal_ = 0;
    }
}

bool Footprint::complete(std::string_view tag) {
    static constexpr std::string_view kDdlTags[] = {"CREATE", "ALTER",    "DROP",     "GRANT", "REVOKE", "COMMENT",
                                                    "IMPORT", "REASSIGN", "SECURITY", "DO",    "CALL"};
    const bool unread_ddl =
        unknown_ && std::ranges::any_of(kDdlTags, [tag](std::string_view ddl) { return tag.starts_with(ddl); });
    effects_ |= unread_ddl ? kDdl : kNoEffect;
    loaded_ = loaded_ || ((effects_ & kPinLoad) != 0 && tag == "LOAD");
    return unread_ddl;
}

Footprint::Passed Footprint::pass_boundary() {
    const bool used_temporary = may(kPinTempObject);
    // ON COMMIT DROP tables are gone now. But after DDL, something detached from such a table may still exist.
    const uint32_t gone = std::exchange(lasting_temporary_, false) || may(kDdl) ? kNoEffect : kPinTempObject;
    const uint32_t effects = std::exchange(effects_, 0) & ~gone;
    traces_ |= effects;
    unknown_ = false;
    return {.effects = effects,
            .failed = std::exchange(failed_, false),
            .loaded = std::exchange(loaded_, false),
            .used_temporary = used_temporary};
}

// PART
// recording, before a statement runs, which state it may leave on the server connection.

namespace {

// Whether the statement may change how later statements are parsed, for example by setting search_path. A setting that
// a function changes is noticed later, when the server reports it.
bool changes_meaning(const Classification &what, uint32_t effects, std::string_view text) {
    if ((effects & (kPinTempObject | kDdl)) != 0) {
        return true; // names may now refer to other tables, in this session or until a rollback
    }
    switch (what.kind) {
    case StatementKind::set_local: return decides_meaning(what.name);
    case StatementKind::set:
    case StatementKind::reset: return what.name.empty() || what.name == "all" || decides_meaning(what.name);
    case StatementKind::multiple: return !what.only_queries;
    case StatementKind::unknown: return true;
    default:
        return (effects & (kResets | kResetsInside)) != 0 ||
               ((effects & (kSetsSetting | kSetsLocally)) != 0 && calls_set_config_for_others(text));
    }
}

std::set<uint64_t> whose_defaults(const Classification &what) {
    if (what.kind != StatementKind::ddl || what.concerned.empty()) {
        return {SharedState::kEverybody};
    }
    std::set<uint64_t> whose;
    std::ranges::transform(what.concerned, std::inserter(whose, whose.end()), SharedState::name_key);
    return whose;
}

// Whether a statement of this kind can change settings that its text does not show.
bool may_set_out_of_sight(StatementKind kind) {
    return kind == StatementKind::do_block || kind == StatementKind::unknown;
}

bool ends_changes(StatementKind kind) {
    return kind == StatementKind::savepoint || kind == StatementKind::commit || kind == StatementKind::rollback;
}

} // namespace

void Session::note_meaning(const Classification &what, uint32_t effects, std::string_view text) {
    if (changes_meaning(what, effects, text) || (lease_.statements.means_something_else() && ends_changes(what.kind))) {
        lease_.statements.mean_something_else();
    }
}

void Session::note_unknown_statement(SentKinds kinds) {
    note_unknown_change();
    if (!lease_.in_block) {
        raise_marks(*server_, monotonic_now_us());
    }
    lease_.statements.mean_something_else();
    note_kind(Classification{});
    lease_.footprint.note_unread(kinds);
    lease_.to_settle().unread_code = true;
    lease_.unsettled->defines_function = true;
    note_hidden_draw();
}

const CatalogFacts &Session::catalog() {
    Database &known = pool_->known();
    if (known.facts.loaded() && known.facts_generation != known.version.facts.load(std::memory_order_acquire)) {
        known.facts.forget(); // outdated by DDL; the facts give cautious answers until they are read again
        known.sequence_sources.forget();
    }
    return known.facts;
}

uint32_t Session::effects_of(const StatementRef &statement) { return statement->effects(catalog()); }

void Session::note_effects(const StatementRef &statement, uint32_t effects, std::string_view text) {
    const Classification &what = statement->what();
    lease_.footprint.follow(sent_kind(what));
    note_changes(statement, effects, text);
    note_kind(what);
    note_meaning(what, effects, text);
    note_two_phases(what.kind);
    if (what.writes_relations || (effects & kRunsCode) != 0) {
        server_->drawn_here().note_writer(identity_);
    }
    if (effects == 0) {
        return;
    }
    note_whom_it_concerns(what, effects);
    Database &known = pool_->known();
    if (!known.facts.loaded()) {
        known.facts_wanted = true;
        known.unjudged++;
    }
    note_unread_calls(what);
    if ((effects & (kOpaque | kRunsCode | kDdl)) != 0) {
        note_code(what, effects, text);
    }
    if ((effects & kProbedEffects) != 0 && lease_.to_settle().probe_cause.empty()) {
        lease_.unsettled->probe_cause = probe_cause(what, effects, known.facts);
    }
    note_sequence_moves(statement, effects, text);
    lease_.footprint.note(what, effects, known.facts.loaded());
    constexpr uint32_t kOfSession = kSetsSetting | kResets | kDeallocatesAll | kNamesPrepared;
    if ((effects & kOfSession) != 0 || may_set_out_of_sight(what.kind)) {
        note_session_state(what, effects, text);
    }
}

// Treats COMMIT PREPARED as DDL if any session has ever prepared a transaction with DDL, which may take effect now.
inline void Session::note_two_phases(StatementKind kind) {
    if (kind == StatementKind::commit_prepared && worker_.shared().ddl_prepared().load(std::memory_order_relaxed)) {
        note_catalog_change();
        server_->changed_tables().all_databases = true; // the DDL may have changed a role
        lease_.to_settle().defines_function = true;
        announce_new_code();
    }
}

// Handles effects on other sessions: their pooled connections may block the statement, or get outdated defaults.
void Session::note_whom_it_concerns(const Classification &what, uint32_t effects) {
    if ((effects & kNeedsIdleDatabase) != 0) {
        // Have the pooled connections closed. PostgreSQL waits five seconds for that (CountOtherDBBackends).
        for (const uint64_t whose : whose_defaults(what)) {
            worker_.shared().renew(Renewal::role, whose);
        }
    }
    // Afterwards another database may have the name, so the workers forget its catalog facts.
    if ((effects & (kAltersDefaults | kNeedsIdleDatabase)) != 0) {
        lease_.to_settle().altered_defaults.merge(whose_defaults(what));
    }
}

// Records changes to the session's settings, and SQL commands that refer to prepared statements by name.
void Session::note_session_state(const Classification &what, uint32_t effects, std::string_view text) {
    if ((effects & (kResets | kDeallocatesAll)) != 0) {
        lease_.barrier = true;
    }
    if ((effects & kNamesPrepared) != 0) {
        name_prepared(what);
    }
    const bool sets = (effects & (kSetsSetting | kResets)) != 0;
    if (sets || may_set_out_of_sight(what.kind)) {
        note_custom_settings(what, text);
    } else if (PendingSetting *setting = lease_.setting()) {
        setting->alone = false;
    }
    if (sets) {
        note_setting(what, effects, text);
    }
}

// Prepares the statements that this SQL refers to under the client's own names, so that the server finds them.
void Session::name_prepared(const Classification &what) {
    // In a failed transaction a Parse would fail, and with it a Query that begins with ROLLBACK.
    if (server_->transaction_status() != 'E') {
        const Preparing::Made made = preparing().materialise(what);
        lease_.barrier = lease_.barrier || made.any;
        lease_.footprint.add(made.to_stay ? kPinSession : kNoEffect);
    }
    if (what.kind != StatementKind::deallocate) {
        statements_.use_real_names();
    }
}

// Records the names of the custom settings in a statement, because a probe can read them only by name.
void Session::note_custom_settings(const Classification &what, std::string_view text) {
    for (std::string &name : custom_settings_in(what, text)) {
        if (pins_ != kNotPinned || server_->established().distrusts_settings()) {
            server_->note_custom_setting(name); // there may be no later probe to record this name
        }
        if (!pool_->known().add_custom_setting(std::move(name))) {
            lease_.footprint.add(kPinSession);
        }
    }
    if (sets_unknown_custom_setting(text)) {
        lease_.footprint.add(kPinSession);
    }
}

// Records a SET or RESET. The session adopts the new value when the statement has succeeded.
void Session::note_setting(const Classification &what, uint32_t effects, std::string_view text) {
    std::unique_ptr<PendingSetting> &setting = lease_.to_settle().setting;
    if (setting) {
        setting->alone = false;
    } else {
        const bool first =
            server_->quiet() && server_->transaction_status() == 'I' && lease_.footprint.effects() == effects;
        setting = std::make_unique<PendingSetting>();
        const std::string bare = first && !what.name.empty() ? without_comments(text) : std::string();
        setting->alone = first && tells_what_it_sets(what, effects, bare, settings_.has_role()) &&
                         ((effects & kResets) == 0 || !server_->established().has_login_settings());
        if (setting->alone) {
            setting->name = what.name;
            setting->statement = (effects & kResets) == 0 ? bare : std::string();
        }
    }
    if ((effects & kResets) != 0) {
        for (std::string &name : settings_reset_in(what, text)) {
            if (name == "all") {
                reset_own_settings();
            }
            setting->resets.push_back(std::move(name));
        }
    }
}

// Scans `text`, the next part of a large streamed Query, for custom settings. Most of such a Query is data that may
// look like anything, so no names are learned. A name that the probe does not ask for pins the session instead.
void Session::note_settings_in_large(std::string_view text, bool more) {
    std::string &large = *lease_.unsettled->large;
    large.append(text);
    const size_t end = large.size() - std::min(large.size(), more ? kLongestSet : 0);
    const auto &asked = pool_->known().custom_settings;
    for (const std::string &name : custom_settings_before(end, large)) {
        if (std::ranges::find(asked, name) == asked.end()) {
            lease_.footprint.add(kPinSession);
        }
    }
    large.erase(0, end);
}

// Notes which functions a statement defines, and which it may run (function_watch.h).
void Session::note_code(const Classification &what, uint32_t effects, std::string_view text) {
    Database &known = pool_->known();
    Unsettled &unsettled = lease_.to_settle();
    const bool calls_ddl = (effects & ~what.effects & kDdl) != 0;
    const bool may_be_ddl = (effects & kDdl) != 0 || what.kind == StatementKind::unknown;
    if (calls_ddl || (may_be_ddl && may_define_function(text))) {
        unsettled.defines_function = true;
        // No function check sees a temporary function, or one that is dropped in the same transaction.
        known.add_settings_of_functions(custom_settings_in_ddl(text));
        announce_new_code();
    }
    if ((effects & (kOpaque | kRunsCode)) == 0 ||
        (what.kind == StatementKind::ddl && !what.runs_query && what.functions.empty())) {
        return;
    }
    if ((effects & kRunsCode) != 0 && !unsettled.judged_by) {
        unsettled.judged_by = known.facts_generation;
    }
    unsettled.opaque_names.add_statement(what, text);
    if ((effects & kOpaque) != 0 &&
        (known.too_many_settings || known.functions.details().keep_state.is_run_by(unsettled.opaque_names))) {
        lease_.footprint.add(kPinSession);
    }
}

// Warns other sessions that a function is being defined. They can run it after the commit, even before publish_ddl().
void Session::announce_new_code() {
    if (lease_.changes_catalog && lease_.unsettled && lease_.unsettled->defines_function) {
        pool_->known().version.defining_ms.store(worker_.now_ms(), std::memory_order_release);
    }
}

// Whether a function that was judged by its text may have been replaced before it ran. Call once per transaction.
bool Session::may_have_run_new_code() {
    constexpr int64_t kAnnouncedMs = 1000; // ten ticks
    const auto judged_by = lease_.unsettled ? std::exchange(lease_.unsettled->judged_by, {}) : std::nullopt;
    if (!judged_by) {
        return false;
    }
    const CatalogVersionShm &version = pool_->known().version;
    return lease_.changes_catalog ||
           worker_.now_ms() - version.defining_ms.load(std::memory_order_acquire) < kAnnouncedMs ||
           *judged_by != version.facts.load(std::memory_order_acquire);
}

// Records the called functions for which catalog facts are missing or outdated. The next probe asks about them.
void Session::note_unread_calls(const Classification &what) {
    if ((pins_ & ~kProbedReasons) != 0) {
        return; // the session has a pin that no probe can clear
    }
    const CatalogFacts &facts = pool_->known().facts;
    const bool sure = facts.loaded() && !lease_.footprint.ever_may(kDdl);
    for (const auto *names : {&what.functions, &what.builtins}) {
        for (const std::string &name : *names) {
            if (sure && (names == &what.builtins || facts.knows_function(name))) {
                continue;
            }
            std::unique_ptr<UnreadCalls> &calls = lease_.to_settle().unread_calls;
            if (!calls) {
                calls = std::make_unique<UnreadCalls>();
            }
            calls->add(name);
        }
    }
}

} // namespace pgbalancer
