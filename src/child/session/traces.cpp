// traces.cpp: recording which state a statement may leave on the server connection, and dealing with that state when
// the transaction has ended. decide_boundary() (../state/probe.h) decides whether the session is probed or pinned.
#include "child/session/serving_worker.h"
#include "child/state/statement_text.h"
#include "shm/shared_state.h"
#include "sql/catalog_facts.h"
#include "sql/classifier.h"
#include "sql/ddl_change.h"

#include <algorithm>
#include <functional>
#include <iterator>
#include <optional>
#include <utility>

namespace pgbalancer {

namespace {

// Hashes a portal name; never returns 0. Two portals with the same key are treated as one.
uint32_t portal_key(std::string_view name) { return static_cast<uint32_t>(std::hash<std::string_view>{}(name)) | 1U; }

// Whether the statement may change how later statements are parsed, for example by setting search_path. A setting that
// a function changes is noticed later, when the server reports it.
bool changes_parse_context(const Classification &what, uint32_t effects, std::string_view text) {
    if ((effects & (kPinTempObject | kDdl)) != 0) {
        return true; // names may now refer to other tables, in this session or until a rollback
    }
    switch (what.kind) {
    case StatementKind::set_local: return affects_parsing(what.name);
    case StatementKind::set:
    case StatementKind::reset: return what.name.empty() || what.name == "all" || affects_parsing(what.name);
    case StatementKind::unknown: return true;
    default:
        return (what.kind == StatementKind::multiple && !what.only_queries) ||
               (effects & (kResets | kResetsInside)) != 0 ||
               ((effects & (kSetsSetting | kSetsLocally)) != 0 && calls_set_config_for_others(text));
    }
}

std::set<uint64_t> defaults_keys(const Classification &what) {
    if (what.kind != StatementKind::ddl || what.concerned.empty()) {
        return {SharedState::kAllNames};
    }
    std::set<uint64_t> keys;
    std::ranges::transform(what.concerned, std::inserter(keys, keys.end()), SharedState::name_key);
    return keys;
}

// Whether the statement may end the effect of a SET LOCAL, or undo a SET or DDL.
bool ends_changes(const Classification &what) {
    return what.kind == StatementKind::savepoint || what.kind == StatementKind::commit ||
           what.kind == StatementKind::rollback || what.ends_transaction;
}

// Returns the parse context after a statement that only sets locally. Applications that set a role or a search_path in
// each transaction can then keep their prepared statements and plans. Outside a block, the settings' end is not seen.
std::optional<std::string> context_after_local_settings(const Session &session, std::string_view text,
                                                        std::string_view bound) {
    constexpr size_t kLongest = 4096;
    const Lease &lease = session.this_lease;
    const bool in_block =
        session.server()->transaction_status() == 'T' || lease.traces.has_sent(sent_kind(StatementKind::begin));
    const std::string &before = lease.statements.parse_context(*session.settings.now());
    const std::optional<std::string> key = in_block && !lease.traces.has_sent(kSentEnds) && text.size() < kLongest
                                               ? key_of_local_settings(text, bound)
                                               : std::nullopt;
    return key && before.size() + key->size() < kLongest ? std::optional(before + '\1' + *key) : std::nullopt;
}

void note_parse_context(Session &session, const Classification &what, uint32_t effects, std::string_view text,
                        std::string_view bound) {
    LeaseStatements &statements = session.this_lease.statements;
    if (!changes_parse_context(what, effects, text) && !(statements.has_private_context() && ends_changes(what))) {
        return;
    }
    if (auto context = what.only_sets_locally ? context_after_local_settings(session, text, bound) : std::nullopt) {
        statements.use_local_context(std::move(*context));
    } else {
        statements.use_private_context();
    }
}

// Whether the statement may pass DDL to a function with dynamic SQL, as in SELECT run('CREATE TRIGGER …').
[[gnu::cold]] bool passes_ddl(Session &session, const StatementRef &statement, std::string_view text,
                              std::string_view bound) {
    const Classification &what = statement->what();
    return session.worker.tracks_changes() && !session.node_choice.is_read() && !what.functions.empty() &&
           (what.only_queries || what.kind == StatementKind::call) &&
           statement->tables(session.database().facts).changed.unknown() &&
           (creates_objects(text) || creates_objects(bound));
}

// Handles effects on other sessions: their pooled connections may block the statement, or get outdated defaults.
void note_effects_on_others(Session &session, const Classification &what, uint32_t effects) {
    if ((effects & kNeedsIdleDatabase) != 0) {
        // Have the pooled connections closed. PostgreSQL waits five seconds for that (CountOtherDBBackends).
        for (const uint64_t key : defaults_keys(what)) {
            session.worker.shared().renew(Renewal::role, key);
        }
        if (what.kind != StatementKind::ddl || what.concerned.empty()) {
            session.worker.ask_peers_to_release({}, {});
        } else {
            for (const std::string &name : what.concerned) {
                session.worker.ask_peers_to_release(session.pool()->target().qualified(name), name);
            }
        }
    }
    // Afterwards another database may have the name, so the workers forget its catalog facts.
    if ((effects & (kAltersDefaults | kNeedsIdleDatabase)) != 0) {
        auto &pending = session.this_lease.make_pending();
        pending.altered_defaults.merge(defaults_keys(what));
        pending.removes_name |= what.removes_role || (effects & kNeedsIdleDatabase) != 0;
    }
}

// Handles a statement in a transaction with DDL, which the facts do not show yet. Returns whether it may run new code.
[[gnu::cold]] bool may_run_own_ddl(Session &session, const Classification &what) {
    const PendingDdl &ddl = session.this_lease.pending->ddl;
    const bool runs = what.kind == StatementKind::multiple
                          ? !what.written.empty() || what.verbs[static_cast<size_t>(StatementVerb::select)] > 0 ||
                                (what.effects & kRunsCode) != 0 || what.by_words
                          : what.kind != StatementKind::ddl || what.runs_query;
    if (!ddl.redefines() || !runs || (what.relations.empty() && what.functions.empty() && what.builtins.empty())) {
        return false;
    }
    session.sequences.note_hidden_use(session);
    session.this_lease.traces.add(ddl.keeps_state ? kPinSession : kNoEffect);
    return true;
}

// Notes which functions and relations a statement with kOpaque or kRunsCode may run.
void note_code(Session &session, const StatementRef &statement, uint32_t effects, std::string_view text) {
    const Classification &what = statement->what();
    if (what.kind == StatementKind::ddl && !what.runs_query && what.functions.empty()) {
        return;
    }
    const Database &known = session.database();
    PendingWork &pending = session.this_lease.make_pending();
    pending.opaque_names.add_statement(what, text);
    pending.code_statements.add(statement);
    // The effects of a text that was not parsed lack those of its names.
    const bool is_unparsed = (what.effects & kResetsInside) != 0;
    if ((effects & kOpaque) != 0 &&
        (known.too_many_settings || (is_unparsed && (pending.opaque_names.effects(known.facts) & kPinSession) != 0))) {
        session.this_lease.traces.add(kPinSession);
    }
    const bool has_block = what.kind == StatementKind::do_block ||
                           (what.kind == StatementKind::multiple && is_unparsed && (what.effects & kDdl) != 0);
    if (has_block && setting_calls_in(text).keeps_state) {
        session.this_lease.traces.add(kPinSession);
    }
}

// Handles a text of which only the beginning was analyzed. The rest may write any table and call any function.
[[gnu::cold]] void note_unread_text(Session &session) {
    note_unknown_statement(session, sent_kind(StatementKind::unknown) | kSentHiddenEnd);
    const auto keeps_state = [](const CatalogUse &use) { return (use.effects & kPinSession) != 0; };
    if (std::ranges::any_of(session.database().facts.snapshot().uses, keeps_state)) {
        session.this_lease.traces.add(kPinSession);
    }
}

// Whether the names in this statement lead to all code that the session's last requests may have run. They do not show
// the query of a cursor, or the deferred triggers of earlier statements.
bool shows_all_code(const Traces &traces, const Classification &what, const CatalogFacts &facts) {
    const bool is_query = what.kind == StatementKind::read || what.kind == StatementKind::write || what.only_queries;
    const bool may_fetch = what.kind == StatementKind::multiple || what.kind == StatementKind::fetch_or_close;
    return facts.loaded() && traces.ran_only(what) && !traces.has_sent(sent_kind(StatementKind::declare_cursor)) &&
           (is_query || !(may_fetch || facts.snapshot().deferrable_triggers));
}

// Records the changes that the texts show. Returns false if the session must wait, because a probe or a replay follows.
bool take_named_changes(Session &session, NamedSettings::Changes changes, uint16_t reasons) {
    Lease &lease = session.this_lease;
    const ParameterSetRef before = session.settings.now();
    if (!changes.resets.empty()) {
        session.server()->set_settings(session.settings.reset(changes.resets, server_has_startup_settings(session)));
    }
    const auto is_shown = [&changes](const std::string &name) { return changes.statements.contains(name); };
    if (std::ranges::all_of(changes.sets, is_shown)) {
        for (const std::string &name : std::exchange(changes.sets, {})) {
            adopt_setting(session, name, changes.statements[name]);
        }
    }
    ProbeParts parts{.reasons = reasons, .settings = std::move(changes.sets)};
    if (!parts.empty()) {
        lease.make_pending().probe_parts = std::move(parts);
        count_probe(session);
        lease.own_query.hold('I');
        begin_probe(session, ProbedSettings::named);
        return false;
    }
    // If the client has nothing to learn, the next lease of the connection restores the startup values.
    if (session.settings.now() != before || session.pins() != kNotPinned) {
        lease.own_query.hold('I');
        apply_settings(session);
        if (session.buffer.is_waiting_for(Wait::own_query)) {
            return false;
        }
        (void)lease.own_query.release();
    } else if (session.server()->settings() == before) {
        report_settings(session); // after a reset that was rolled back
    }
    lease.ends = session.pins() == kNotPinned;
    lease.resume_after_ready = !lease.ends;
    return true;
}

// Ends a transaction that may have left state, in a pool that shares state. `named` is null if the texts do not show
// which settings have changed. Returns like take_named_changes().
bool leave_state_shared(Session &session, uint32_t effects, NamedSettings::Changes *named) {
    ServerConnection &server = *session.server();
    if ((effects & kResets) != 0 && !server_has_startup_settings(session)) {
        session.settings.forget_startup_name(); // as pgbouncer does; restoring it would cost a statement each time
    }
    if (named != nullptr && named->sets.empty() && (effects & kOpaque) == 0) {
        return take_named_changes(session, std::move(*named), kNotPinned);
    }
    server.note_shared_settings();
    if ((effects & kResets) != 0) {
        if (named != nullptr) {
            (void)session.settings.reset(named->resets, false);
        }
        adopt_reported_settings(session);
        report_settings(session);
    }
    session.this_lease.ends = true;
    return true;
}

// Returns the effects that decide a boundary, given those of the statements since the last one.
uint32_t effects_to_settle(Session &session, uint32_t passed) {
    Lease &lease = session.this_lease;
    // After the session's own DDL, a statement may have run a function or trigger that the catalog facts do not know.
    const bool new_code = lease.pending && std::exchange(lease.pending->defines_code, false);
    const bool may_unlock = (passed & kMayUnpin) != 0 && session.server()->keeps_locks();
    return session.sequences.forget_transient(session, release_unproven_pin(session, passed)) |
           (new_code ? kOpaque : kNoEffect) | (may_unlock ? kPinAdvisoryLock : kNoEffect);
}

} // namespace

void Traces::note(const Classification &what, uint32_t effects, bool catalog_known) {
    const uint32_t seen = catalog_known ? effects : what.effects;
    const bool unseen_calls = !catalog_known && !what.functions.empty();
    sent_ |= (seen & kProbedEffects) != 0 || unseen_calls ? kSentTraces : 0;
    sent_ |= (seen & (kOpaque | kRunsCode)) != 0 || unseen_calls ? kSentWrites : 0;
    effects_ |= effects;
    lasting_temporary_ |= (effects & kPinTempObject) != 0 && !makes_only_transient_tables(what);
    unknown_ = unknown_ || what.kind == StatementKind::unknown;
    const bool is_session_lock = (what.effects & kPinAdvisoryLock) != 0 && what.builtins.size() == 1;
    transaction_lock_ |= (what.kind != StatementKind::ddl || what.runs_query) &&
                         (!what.functions.empty() || ((what.effects & (kVolatile | kOpaque)) != 0 && !is_session_lock));
}

void Traces::note_unread(SentKinds kinds) {
    follow(kinds);
    effects_ |= kOpaque | kMayUnpin;
    unknown_ = true;
}

void Traces::note_end_bound(std::string_view portal, StatementKind kind) {
    if ((sent_kind(kind) & kSentPlainEnds) != 0) {
        end_portal_ = portal_key(portal);
        end_bound_ = kind;
    } else if (end_portal_ == portal_key(portal)) {
        end_portal_ = 0;
    }
}

void Traces::note_end_executed(std::string_view portal) {
    if (end_portal_ == portal_key(portal)) {
        sent_ |= sent_kind(end_bound_);
        end_portal_ = 0;
    }
}

bool Traces::complete(std::string_view tag) {
    static constexpr std::string_view kDdlTags[] = {"CREATE", "ALTER",    "DROP",     "GRANT", "REVOKE", "COMMENT",
                                                    "IMPORT", "REASSIGN", "SECURITY", "DO",    "CALL"};
    const bool unread_ddl =
        unknown_ && std::ranges::any_of(kDdlTags, [tag](std::string_view ddl) { return tag.starts_with(ddl); });
    effects_ |= unread_ddl ? kDdl : kNoEffect;
    loaded_ = loaded_ || ((effects_ & kPinLoad) != 0 && tag == "LOAD");
    return unread_ddl;
}

Traces::Passed Traces::pass_boundary() {
    const bool used_temporary = may(kPinTempObject);
    // ON COMMIT DROP tables are gone now. But after DDL, something detached from such a table may still exist.
    const uint32_t gone = std::exchange(lasting_temporary_, false) || may(kDdl) ? kNoEffect : kPinTempObject;
    const uint32_t effects = std::exchange(effects_, 0) & ~gone;
    earlier_effects_ |= effects;
    unknown_ = transaction_lock_ = false;
    forget_running();
    return {.effects = effects,
            .failed = std::exchange(failed_, false),
            .loaded = std::exchange(loaded_, false),
            .used_temporary = used_temporary};
}

void CodeStatements::add(const StatementRef &statement) {
    if (is_complete_ && !std::ranges::contains(statements_, statement)) {
        statements_.push_back(statement);
        is_complete_ = statements_.size() < kMaxStatements;
    }
}

bool CodeStatements::are_known(const CatalogFacts &facts) const {
    return is_complete_ && std::ranges::all_of(statements_, [&facts](const StatementRef &statement) {
               return facts.knows_code_of(statement->what());
           });
}

// -- Before a statement is sent.

// Returns the catalog facts of the session's database, with all DDL that has ended so far.
const CatalogFacts &current_facts(Session &session) {
    Database &known = session.database();
    session.worker.pools().follow_catalog(known);
    return known.facts;
}

uint32_t effects_of(Session &session, const StatementRef &statement) {
    return statement->effects(current_facts(session));
}

// Records all that a statement may leave behind. Call before the statement is sent.
void note_effects(Session &session, const StatementRef &statement, uint32_t effects, std::string_view whole_text,
                  std::string_view bound) {
    Lease &lease = session.this_lease;
    const Classification &what = statement->what();
    const std::string_view text = statement->readable(whole_text);
    if (statement->is_unread()) [[unlikely]] {
        note_unread_text(session);
    }
    lease.traces.follow(sent_kind(what));
    lease.traces.note_running(what);
    if ((effects & (kOpaque | kDdl)) == kOpaque && passes_ddl(session, statement, whole_text, bound)) {
        lease.changes.note_hidden_ddl(session);
    }
    lease.changes.note_statement(session, statement, effects, text);
    session.options.note_statement(what);
    note_parse_context(session, what, effects, text, bound);
    if (what.kind == StatementKind::commit_prepared ||
        (what.ends_transaction && what.kind != StatementKind::unknown &&
         lease.changes.needs_two_phase_note(memory_of(*session.server()).changed_tables))) {
        lease.changes.note_two_phase(session, what.kind, text);
    }
    if (what.writes_relations || (effects & kRunsCode) != 0) {
        session.server()->sequence_state().note_writer(session.identity());
    }
    const bool after_own_ddl = lease.changes.of_catalog() && may_run_own_ddl(session, what);
    effects |= after_own_ddl ? kOpaque : kNoEffect;
    if (what.commits_inside && lease.pending) { // a procedure may also roll back, and no reply shows that
        lease.pending->named.note_commit();
        lease.pending->named.note_rollback();
    }
    if (effects == 0) {
        return;
    }
    if (lease.pending && (effects & kTransactionControl) != 0) {
        lease.pending->locked_relations.clear();
    }
    note_effects_on_others(session, what, effects);
    Database &known = session.database();
    const bool is_known = statement->is_known(known.facts);
    if (!is_known && (what.effects & kDdl) == 0) {
        known.note_unknown_use();
    }
    if ((effects & (kOpaque | kRunsCode)) != 0) {
        note_code(session, statement, effects, text);
    }
    if ((effects & kOpaque) != 0 && !what.functions.empty() &&
        (what.only_queries || what.kind == StatementKind::call)) {
        note_settings_in_arguments(session, whole_text, bound);
    }
    memory_of(*session.server()).meter.note_effects(session, statement, effects);
    if ((effects & kProbedEffects) != 0 && lease.make_pending().probe_cause.empty()) {
        lease.pending->probe_cause = probe_cause(what, effects, known.facts);
    }
    session.sequences.note_statement(session, statement, effects, text);
    lease.traces.note(what, effects, is_known);
    if ((effects & (kSetsSetting | kSetsLocally)) != 0 &&
        std::ranges::count(set_config_calls(text, bound), "seed", &SetConfigCall::name) != 0) {
        lease.traces.add(kPinSession); // as for setseed()
    }
    constexpr uint32_t kOfSession = kSetsSetting | kResets | kDeallocatesAll | kNamesPrepared;
    if ((effects & kOfSession) != 0 || may_set_indirectly(what.kind)) {
        note_session_state(session, what, effects, text, bound);
    }
    if (lease.pending && what.kind == StatementKind::discard) {
        lease.pending->named.note_commit();
    }
}

// Like note_effects(), for a statement whose text is not known. It may do anything.
void note_unknown_statement(Session &session, SentKinds kinds) {
    Lease &lease = session.this_lease;
    lease.changes.note_unread(session);
    lease.statements.use_private_context();
    session.options.note_statement(Classification{});
    lease.traces.note_unread(kinds);
    lease.make_pending().needs_snapshot = true;
    session.sequences.note_hidden_use(session);
}

// -- When the transaction has ended.

// Judges the last statement again, because DDL may have replaced its code before it ran. Called after each statement,
// until the transaction ends.
void note_new_code(Session &session) {
    Lease &lease = session.this_lease;
    const CatalogFacts &facts = current_facts(session);
    if (session.server()->transaction_status() == 'I') { // a later statement can run code that an earlier one has named
        lease.seen_definitions = session.database().seen_definitions();
    }
    const StatementRef &last = session.last_statement();
    if (last && last->what().kind == StatementKind::set && lease.traces.ran_only(last->what())) {
        return; // SET runs no user's code
    }
    PendingWork &pending = lease.make_pending();
    lease.traces.add(kOpaque);
    if (last && (last->what().effects & kDdl) == 0) {
        pending.opaque_names.add_statement(last->what(), {});
        if (last->what().writes_relations && !last->is_known(facts)) {
            session.sequences.note_hidden_use(session);
        }
    }
    if (last && shows_all_code(lease.traces, last->what(), facts)) {
        pending.code_statements.add(last);
    } else {
        pending.code_statements.add_unknown();
        pending.needs_snapshot |= pending.opaque_names.empty();
    }
    pending.probe_cause = pending.probe_cause.empty() ? "catalog unknown" : pending.probe_cause;
}

// Deals with the state that statements have left since the last transaction ended: nothing, replay, probe or pin.
// Returns whether ReadyForQuery may be passed on at once.
bool settle_traces(Session &session) {
    Lease &lease = session.this_lease;
    lease.waits_in_queue = false;
    if (lease.exports_snapshot) {
        forget_exported_snapshot(session);
    }
    if (std::exchange(lease.statements.deallocating, nullptr)) {
        lease.traces.add(kPinSession); // DEALLOCATE was skipped, so the client's name stays on the server
    }
    if (may_have_run_new_code(session)) {
        note_new_code(session);
    }
    settle_reported_changes(session, false);
    const uint32_t earlier_effects = lease.traces.earlier_effects();
    const Traces::Passed passed = lease.traces.pass_boundary();
    const uint32_t effects =
        session.worker.catalog_waits().at_boundary(session, effects_to_settle(session, passed.effects));
    const std::unique_ptr<PendingSetting> pending = lease.pending ? std::move(lease.pending->setting) : nullptr;
    std::optional<NamedSettings::Changes> named =
        lease.pending ? lease.pending->named.take() : NamedSettings::Changes();
    if (pending && !named && !passed.failed) {
        pending->alone = false; // it may have been bound and not executed
    }
    const bool knows_settings = named && is_replayable(session, *named);
    const Boundary boundary =
        decide_boundary({.pins = session.pins(),
                         .effects = effects,
                         .failed = passed.failed,
                         .loaded = passed.loaded,
                         .sequences_pin = (effects & kMovesSequences) != 0 && sequences_pin_session(session),
                         .hidden_reset = lease.hidden_reset,
                         .restores = server_has_startup_settings(session),
                         .began_with_role = session.settings.at_start()->find("role") != nullptr,
                         .setting = pending.get(),
                         .knows_settings = knows_settings,
                         .earlier_effects = earlier_effects,
                         .unpinned = session.unpinned()});
    session.set_pins(boundary.pins);
    if ((session.pins() & kPinnedByListen) != 0) {
        session.worker.listeners().note_pinned(session);
    }
    publish_altered_defaults(session);
    session.sequences.end_transaction(session);
    if (passed.used_temporary) {
        session.server()->note_temp_schema();
    }
    if (boundary.may_probe() && session.pool()->shares_state() && session.pins() == kNotPinned) {
        return leave_state_shared(session, effects, knows_settings && boundary.pins == kNotPinned ? &*named : nullptr);
    }
    switch (boundary.next) {
    case Boundary::Next::take_setting: adopt_setting(session, pending->name, pending->statement); [[fallthrough]];
    case Boundary::Next::unchanged: lease.ends = true; return true;
    case Boundary::Next::take_reset: return take_named_changes(session, {{pending->name}, {}}, kNotPinned);
    case Boundary::Next::take_named: return take_named_changes(session, std::move(*named), boundary.probed);
    default: break;
    }
    lease.hidden_reset = false;
    session.settings.note_role(boundary.may_have_chosen_role);
    switch (boundary.next) {
    case Boundary::Next::compare:
    case Boundary::Next::probe:
        count_probe(session);
        lease.own_query.hold('I');
        begin_probe(session, boundary.next == Boundary::Next::compare && session.server()->digest() != nullptr
                                 ? ProbedSettings::digest
                                 : ProbedSettings::all);
        return false;
    case Boundary::Next::restore:
        restore_startup(session, pending->resets, 'I');
        if (lease.own_query.held_ready() != 0) {
            return false;
        }
        break;
    default: break;
    }
    if ((effects & kResets) != 0) {
        report_settings(session); // report the values that note_parameter_status() held back
    }
    lease.ends = session.pins() == kNotPinned;
    lease.resume_after_ready = !lease.ends;
    return true;
}

// Makes all workers replace the connections of the roles and databases whose defaults the session has changed.
void publish_altered_defaults(Session &session) {
    if (session.this_lease.pending) {
        const bool removes_name = std::exchange(session.this_lease.pending->removes_name, false);
        for (const uint64_t key : std::exchange(session.this_lease.pending->altered_defaults, {})) {
            session.worker.shared().renew(removes_name ? Renewal::role : Renewal::settings, key);
            if (key == SharedState::kAllNames) { // pg_reload_conf() is among these statements
                session.worker.shared().note_server_reload();
                // At once, since the client's next read may have arrived already.
                session.worker.topology().note_server_reload();
            }
        }
    }
}

} // namespace pgbalancer
