#include "child/sequences/sequence_values.h"

#include "child/session/look_ahead.h"
#include "child/session/serving_worker.h"
#include "sql/catalog_facts.h"
#include "sql/statement_text.h"

#include <algorithm>
#include <optional>
#include <utility>

namespace pgbalancer {

namespace {

constexpr size_t kMaxUnproven = 32;
constexpr int64_t kSequenceKeptMs = 1000;
constexpr uint16_t kTrialRuns = 1000;
constexpr uint16_t kTrialRunsWithCache = 32; // each may waste a whole cache

// Whether the session's statements get a connection without other sessions' values, and their own values are saved.
// A pool that cannot save them treats all statements alike too.
bool is_guarded(const Session &session) {
    const Database &database = session.database();
    return (session.pool()->saves_unasked_sequences() && !database.facts.snapshot().caches_sequence_values) ||
           session.pool()->asks_for_sequences() || session.pins() != kNotPinned || !session.pool()->saves_sequences();
}

bool is_on_trial(const Session &session, const CachedStatement &statement) {
    const bool has_cache = session.database().facts.snapshot().caches_sequence_values;
    return statement.trial_runs < (has_cache ? kTrialRunsWithCache : kTrialRuns);
}

// Whether the statement is guarded even if its session is not: it may read sequence values, or is on trial.
bool needs_guard(const Session &session, const StatementRef &statement) {
    const uint32_t effects = statement ? statement->effects(session.database().facts) : kOpaque;
    return (effects & (kOpaque | kReadsSequenceState)) != 0 ||
           ((effects & kMovesSequences) != 0 && is_on_trial(session, *statement));
}

// The same for a request. A batch's first message decides for all statements, which must therefore have arrived.
bool request_needs_guard(Session &session, const StatementRef &statement, std::string_view batch) {
    if (batch.empty() || session.server()->open_batch()) {
        return needs_guard(session, statement);
    }
    return !for_each_statement_ahead(session, batch,
                                     [&session](const auto &next) { return !needs_guard(session, next.statement); });
}

// Whether the session's connection may have sequence values of another session, or outdated ones of this session.
bool has_foreign_values(const Session &session) {
    return session.server()->sequence_state().any() && !session.server()->has_sequences_of(session);
}

// Returns the sources of the first statement in `text` whose sources have not been looked up in the catalog yet.
std::string unsearched_sources(Session &session, const StatementRef &statement, std::string_view text) {
    if (statement->what().kind == StatementKind::multiple) {
        for (const std::string_view part : split_statements(text, session.settings.lex_rules())) {
            std::string sources = unsearched_sources(session, classify_for(session, part), part);
            if (!sources.empty()) {
                return sources;
            }
        }
        return {};
    }
    const uint32_t effects = sequence_effects(session, statement);
    std::string sources = effects != 0 ? sources_in(session, statement->what(), effects, text) : std::string();
    return session.database().sequence_sources.find(sources) == nullptr ? sources : std::string();
}

// Whether a function, view or default may read sequence values, and restoring them on a server does not work. Only
// sequence_pin = on assumes that before the first try, because most databases never need one.
bool needs_values_on_server(const Session &session) {
    const Pool::Restores restores = session.pool()->restores_sequences();
    return session.database().facts.reads_sequence_values() &&
           (restores == Pool::Restores::no ||
            (restores == Pool::Restores::unknown && session.pool()->saves_unasked_sequences()));
}

// Whether the statement may advance a sequence through something that it does not name.
bool uses_unnamed_sequences(const Session &session, const Classification &what) {
    return ((what.effects & kOpaque) != 0 && !what.opaque_only_by_schema) ||
           session.database().facts.may_advance_sequence_implicitly(what);
}

bool discards_sequences(const Session &session, const Classification &what, std::string_view text) {
    if (what.kind == StatementKind::multiple && (what.effects & kMayUnpin) != 0) {
        return std::ranges::any_of(split_statements(text, session.settings.lex_rules()), [&](std::string_view part) {
            return part.size() < text.size() && discards_sequences(session, classify_for(session, part)->what(), part);
        });
    }
    return what.kind == StatementKind::discard && (what.name == "all" || what.name == "sequences");
}

// Removes from `known` the values of the sequences that the statement itself may advance or discard.
void drop_outdated(const Session &session, SequenceValueSet &known, const StatementRef &statement,
                   std::string_view text) {
    if (discards_sequences(session, statement->what(), text)) {
        known = {};
    }
    const uint32_t effects = sequence_effects(session, statement);
    if (effects == 0) {
        return;
    }
    const Classification &what = statement->what();
    const auto *sources = session.database().sequence_sources.find(sources_in(session, what, effects, text));
    if (sources == nullptr || uses_unnamed_sequences(session, what)) {
        known = {};
    } else if (!sources->nothing()) {
        known.drop(sources->sequences);
    }
}

} // namespace

bool may_read_sequences(const Session &session) {
    return session.database().reads_sequence_values(session.settings.at_start());
}

std::string sources_in(const Session &session, const Classification &what, uint32_t effects, std::string_view text) {
    const bool knows_path = settings_show_path(session) && what.kind != StatementKind::multiple;
    return sources_of(what, effects, text, session.settings.lex_rules(),
                      {&session.database().facts.snapshot(), knows_path ? &*session.settings.now() : nullptr,
                       session.pool()->user()});
}

// Returns the statement's effects among kMayMoveSequences, and with those also kRunsCode. While the catalog is unknown,
// any cast might be opaque, so only the tables and functions that the statement names count.
uint32_t sequence_effects(const Session &session, const StatementRef &statement) {
    const Classification &what = statement->what();
    const CatalogFacts &facts = session.database().facts;
    const uint32_t shown = what.opaque_only_by_schema ? what.effects & ~kOpaque : what.effects;
    if (statement->is_known(facts)) {
        const uint32_t effects = shown == what.effects ? statement->effects(facts) : shown | facts.effects_of(what);
        return (effects & kMayMoveSequences) != 0 ? effects & (kMayMoveSequences | kRunsCode) : kNoEffect;
    }
    return (shown & kMayMoveSequences) | (what.filled.empty() ? kNoEffect : kSerialInsert) |
           (what.functions.empty() ? kNoEffect : kOpaque);
}

// -- Before a statement is sent.

SessionSequenceValues &SessionSequences::make_values() {
    if (!values_) {
        values_ = std::make_unique<SessionSequenceValues>();
    }
    return *values_;
}

// Whether the waiting statement calls currval() or lastval(), or a later statement is likely to.
bool SessionSequences::will_be_read(const Session &session) const { return reading_ || may_read_sequences(session); }

void SessionSequences::note_asking(Session &session) { session.pool()->note_asking_for_sequences(); }

// Gives up all values of the session, because it advances a sequence where its values cannot be told from others.
void SessionSequences::abandon(Session &session) {
    if (values_) {
        values_.reset();
        session.worker.sequences().disown(session);
        session.sequence_draws++; // outdates a saving that is under way
    }
    session.this_lease.used_sequence = false;
    session.server()->sequence_state().disown();
}

// Makes the server connection's sequence values right for this session. Another session's values are discarded, so they
// stay hidden, and the server answers as it would in a session that never used the sequence.
SequenceAccess SessionSequences::access_values(Session &session, uint32_t effects, const StatementRef &statement,
                                               std::string_view text, std::string_view batch) {
    Lease &lease = session.this_lease;
    const bool asks = (effects & kReadsSequenceState) != 0;
    if (session.pool()->shares_state() || (!asks && !values_ && !session.server()->sequence_state().any())) {
        return SequenceAccess::own;
    }
    text = statement ? statement->readable(text) : text;
    if (asks) {
        note_asking(session);
    } else if (!is_guarded(session) && !request_needs_guard(session, statement, batch)) {
        return SequenceAccess::own;
    }
    if (lease.used_sequence && session.pool()->saves_sequences() && has_foreign_values(session)) {
        abandon(session); // the other values could not be discarded in time
    }
    if (asks && !lease.used_sequence) { // currval() in the same transaction as nextval() needs no pin
        session.database().sequence_readers.note_reader(session.settings.at_start());
        session.database().note_sequence_reads(statement ? sequence_reads_in(text) : SequenceReads::any);
    }
    const bool here = lease.used_sequence || session.server()->has_sequences_of(session);
    if (values_ && values_->has_unsaved() && !here) {
        if (awaits_answers(session)) { // an earlier request could end the lease or begin a probe during the fetch
            return SequenceAccess::wait;
        }
        if (!lease.discards_sequences && session.worker.sequences().fetch(session)) {
            session.await(Wait::sequences);
            return SequenceAccess::wait;
        }
        on_lost(session);
    }
    const bool has_saved = values_ && !values_->saved.empty();
    const bool may_see_others = asks && !has_saved && !here && !session.server()->sequence_state().any() &&
                                session.server()->sequence_state().written_by_another(session.identity());
    if (may_see_others) {
        session.database().suspect_facts(session.worker.now_ms());
    } else if (!session.server()->sequence_state().any() || here) {
        if (!has_saved || session.server()->sequence_state().has_all_values()) {
            return SequenceAccess::own;
        }
        const SequenceAccess caught_up =
            asks || may_read_sequences(session) ? refresh(session, asks, statement, text) : SequenceAccess::own;
        if (caught_up != SequenceAccess::own || (asks && !statement)) { // a FunctionCall: substitute_call() handles it
            return caught_up;
        }
        std::string unsearched;
        const SequenceReads asked = values_read_indirectly(session, statement, text, unsearched);
        if (asked != SequenceReads::nothing || !unsearched.empty()) {
            return restore(session, asked, std::move(unsearched));
        }
        return session.server()->quiet() && may_read_sequences(session) ? SequenceAccess::ahead : SequenceAccess::own;
    }
    if (!asks && !session.pool()->saves_sequences()) {
        return SequenceAccess::own;
    }
    if (!session.server()->quiet()) {
        if (!session.server()->ends_by_itself()) {
            return asks ? SequenceAccess::foreign : SequenceAccess::own; // no internal query can be sent within a batch
        }
        session.await(Wait::ready);
        return SequenceAccess::wait;
    }
    if (session.server()->transaction_status() == 'E') {
        return SequenceAccess::own; // the transaction has failed, so the server refuses the statement anyway
    }
    session.server()->sequence_state().forget();
    session.server()->sequence_state().note_writer(0);
    run_own_query(session, {.sql = "DISCARD SEQUENCES", .purpose = Purpose::settings}, on_state_restored);
    return SequenceAccess::wait;
}

// Finds out which saved values are still valid, for a session that reads sequence values now or may do so later. For
// that, the server reports the session's values on this connection, and the sequences that this statement will use.
SequenceAccess SessionSequences::refresh(Session &session, bool asks, const StatementRef &statement,
                                         std::string_view text) {
    const bool has_unsaved = values_->has_unsaved();
    std::string sources =
        (!asks || !has_unsaved) && statement ? unsearched_sources(session, statement, text) : std::string();
    if ((sources.empty() && !(asks && has_unsaved)) || session.server()->transaction_status() == 'E') {
        return SequenceAccess::own;
    }
    if (has_unsaved && !add_sources(sources, values_->from)) {
        return SequenceAccess::own; // too many sources for one query
    }
    if (session.server()->quiet()) {
        session.worker.sequences().read(*session.server(), session, std::move(sources));
        return SequenceAccess::wait;
    }
    if (session.server()->ends_by_itself()) {
        session.await(Wait::ready);
        return SequenceAccess::wait;
    }
    if (asks) {
        values_->saved = still_valid(session);
    }
    return SequenceAccess::own;
}

// Records the sequences that a statement may use. Call before the statement is sent.
void SessionSequences::note_statement(Session &session, const StatementRef &statement, uint32_t effects,
                                      std::string_view text) {
    Lease &lease = session.this_lease;
    note_use(session, statement, effects, text);
    if ((effects & kMovesSequences) == 0) {
        return;
    }
    const size_t unproven_sequence_use = lease.pending ? lease.pending->unproven_sequence_use.size() : 0;
    const bool first = unproven_sequence_use == 0 && !statement->is_known(session.database().facts) &&
                       may_read_sequences(session) && !lease.traces.ever_had(kMovesSequences);
    if (first || (unproven_sequence_use > 0 && unproven_sequence_use < kMaxUnproven)) {
        lease.make_pending().unproven_sequence_use.push_back(statement);
    }
}

// Records the sources that the statement will use. Their values are fetched if another session needs the server
// connection.
void SessionSequences::note_use(Session &session, const StatementRef &statement, uint32_t effects,
                                std::string_view text) {
    const Classification &what = statement->what();
    if (what.kind == StatementKind::discard) {
        session.server()->sequence_state().forget_restored();
        session.server()->sequence_state().note_temporary(false);
    }
    if (values_ && discards_sequences(session, what, text)) {
        // Only the reply shows whether the values are discarded, so the next request waits for it.
        session.this_lease.barrier = session.this_lease.discards_sequences = true;
    }
    if ((effects & kMayMoveSequences) == 0 || session.pool()->shares_state()) {
        return;
    }
    const bool guarded = is_guarded(session);
    const bool on_trial = !guarded && is_on_trial(session, *statement);
    statement->trial_runs += on_trial ? 1 : 0;
    was_unguarded_ = !guarded && (was_unguarded_ || !on_trial);
    const bool has_values_elsewhere =
        has_unsaved(session) && !session.this_lease.used_sequence && !session.server()->has_sequences_of(session);
    if (!guarded && (has_foreign_values(session) || has_values_elsewhere)) {
        abandon(session);
        return;
    }
    const std::string sources = sources_in(session, what, effects, text);
    const bool hidden =
        sources.empty() || uses_unnamed_sequences(session, what) || !statement->is_known(session.database().facts);
    if (!hidden) {
        const auto *known = session.database().sequence_sources.find(sources);
        if (known != nullptr && known->nothing()) {
            return;
        }
    }
    SessionSequenceValues &used = make_values();
    used.hidden = !add_sources(used.from, sources) || hidden || used.hidden;
    used.on_trial = used.on_trial || on_trial;
    session.this_lease.used_sequence = true;
}

void SessionSequences::note_hidden_use(Session &session) {
    if (session.pool()->shares_state()) {
        return;
    }
    make_values().hidden = true;
    session.this_lease.used_sequence = true;
}

// Called when DISCARD SEQUENCES or DISCARD ALL has succeeded.
void SessionSequences::on_discarded(Session &session) {
    session.worker.sequences().disown(session, session.server());
    if (!session.this_lease.used_sequence) {
        values_.reset();
    } else if (values_) {
        values_->saved = {}; // the sources stay, because a statement after the DISCARD may use them
    }
}

// -- Saving the values, and putting them into statements.

// Whether the values on the session's last server connection must be read before they are discarded.
bool SessionSequences::need_saving(const Session &session) const {
    return session.pool()->saves_sequences() && has_unsaved(session) &&
           (values_->hidden || values_->on_trial || is_guarded(session));
}

bool SessionSequences::has_unsaved(const Session &session) const {
    return session.logged_in() && values_ && values_->has_unsaved();
}

// Takes the values that were read from a server connection and then discarded there.
void SessionSequences::on_saved(Session &session, SequenceValueSet values) {
    make_values().saved.add(std::move(values));
    values_->from.clear();
    values_->hidden = false;
    values_->earlier = false;
    values_->on_trial = false;
    session.this_lease.used_sequence = false;
    if (!session.end_wait(Wait::sequences)) {
        return;
    }
    if (is_cancelled_unsent(session)) {
        // The lease cannot end before the settings that were sent ahead are answered. This query waits for them.
        run_own_query(session, {.sql = "SELECT", .purpose = Purpose::settings}, on_state_restored);
    } else {
        session.resume_input();
        deliver_cancel(session);
    }
}

// Called when the session's values on a server connection are lost, perhaps except for that of lastval().
void SessionSequences::on_lost(Session &session, std::optional<int64_t> last) {
    if (values_) {
        values_->saved = still_valid(session);
    }
    SequenceValueSet values;
    values.last = last;
    on_saved(session, std::move(values));
}

// Returns the saved values whose sequences the session has certainly not advanced since. A doubtful value is dropped,
// because an error is better than an outdated value.
SequenceValueSet SessionSequences::still_valid(const Session &session) const {
    SequenceValueSet left;
    if (!values_->has_unsaved()) {
        return values_->saved;
    }
    const auto *known = values_->hidden ? nullptr : session.database().sequence_sources.find(values_->from);
    if (known != nullptr && known->complete) {
        left = values_->saved;
        left.drop(known->sequences);
    }
    return left;
}

// Returns the text with saved values in place of currval() and lastval(), or an empty string if nothing is replaced.
std::string SessionSequences::substitute(const Session &session, const StatementRef &statement, std::string_view text,
                                         CallTime runs) const {
    if (values_->saved.empty() || session.this_lease.discards_sequences || !statement->can_be_rewritten() ||
        session.server()->sequence_state().has_all_values()) {
        return {};
    }
    SequenceValueSet known = values_->saved;
    const auto answer = [&](const StatementRef &one, std::string_view its) {
        drop_outdated(session, known, one, one->readable(its));
        const CallTime when = one->what().kind == StatementKind::declare_cursor ? CallTime::later : runs;
        return one->what().runs_query ? with_sequence_values(its, session.settings.lex_rules(), known, when)
                                      : std::string();
    };
    if (statement->what().kind != StatementKind::multiple) {
        return answer(statement, text);
    }
    std::string all;
    bool any = false;
    for (const std::string_view part : split_statements(text, session.settings.lex_rules())) {
        const std::string other = answer(classify_for(session, part), part);
        any = any || !other.empty();
        all.append(other.empty() ? part : other);
    }
    return any ? all : std::string();
}

// Turns a FunctionCall of currval() or lastval() into a call of int8up(), which returns its argument, the saved value.
// Returns an empty string if no value is known.
std::string SessionSequences::substitute_call(const Session &session, std::string_view body) const {
    constexpr uint32_t kInt8Up = 1910; // the OID of int8up() in pg_proc.dat
    if (!values_ || values_->has_unsaved() || session.this_lease.discards_sequences) {
        return {};
    }
    FieldReader fields(body);
    const uint32_t function = fields.u32();
    std::optional<int64_t> value;
    const uint16_t formats = fields.u16();
    if (function == kLastval && formats == 0 && fields.u16() == 0) {
        value = values_->saved.last;
    } else if (function == kCurrval && formats == 1 && fields.u16() == 1 /* binary */ && fields.u16() == 1 &&
               fields.u32() == sizeof(uint32_t)) {
        const auto known = std::ranges::find(values_->saved.current, fields.u32(), &SequenceValue::sequence);
        value = known != values_->saved.current.end() ? std::optional(known->value) : std::nullopt;
    }
    const uint16_t format = fields.u16();
    std::string call;
    if (value && fields.ok()) {
        const auto bits = static_cast<uint64_t>(*value);
        MessageWriter w(call);
        w.begin('F').u32(kInt8Up).u16(1).u16(1).u16(1).u32(sizeof bits);
        w.u32(static_cast<uint32_t>(bits >> 32)).u32(static_cast<uint32_t>(bits)).u16(format).end();
    }
    return call;
}

// -- The end of a transaction, and the pin by sequence values.

// Forgets the values of ON COMMIT DROP tables, whose sequences are dropped with them. `effects` are those of the ended
// transaction. Returns them without kSerialInsert if no other sequence was used.
uint32_t SessionSequences::forget_transient(Session &session, uint32_t effects) {
    Lease &lease = session.this_lease;
    if (!lease.pending || lease.pending->transient_tables.empty()) {
        return effects;
    }
    const std::vector<std::string> tables = std::exchange(lease.pending->transient_tables, {});
    // After DDL or opaque code, a table of that name may have been altered or replaced, so keep the values.
    if (!lease.used_sequence || !values_ || session.pins() != kNotPinned ||
        (effects & (kDdl | kOpaque | kPinTempObject)) != 0) {
        return effects;
    }
    for (const std::string &table : tables) {
        if (!session.database().facts.has_relation(table)) {
            remove_source(values_->from, SourceKind::filled, table);
        }
    }
    lease.used_sequence = values_->has_unsaved();
    return lease.used_sequence ? effects : effects & ~kSerialInsert;
}

// Records that the server connection has this session's sequence values, if the ended transaction has used a sequence.
void SessionSequences::end_transaction(Session &session) {
    if (std::exchange(session.this_lease.used_sequence, false)) {
        if (values_) {
            values_->earlier = true;
        }
        session.sequence_draws++;
        session.server()->sequence_state().note_sequence_use(session.sequence_user());
        session.pool()->mark_not_uniform();
    }
}

// Whether to pin a session that has advanced a sequence. True if its application is known to read sequence values, and
// either saved values may not be enough or no other session waits for the connection.
bool sequences_pin_session(const Session &session) {
    return session.pool()->saves_sequences() && may_read_sequences(session) &&
           (needs_values_on_server(session) || !session.worker.pools().has_waiters_for(*session.server()));
}

// Re-examines statements that ran while the catalog was unknown. If the catalog now proves that they advanced no
// sequence, the sequence pin ends, and the probes skipped meanwhile are due. Returns the effects to settle.
uint32_t release_unproven_pin(Session &session, uint32_t effects) {
    Lease &lease = session.this_lease;
    if (!lease.pending || lease.pending->unproven_sequence_use.empty()) {
        return effects;
    }
    const CatalogFacts &facts = current_facts(session);
    const auto is_known = [&facts](const StatementRef &statement) { return statement->is_known(facts); };
    if (!std::ranges::all_of(lease.pending->unproven_sequence_use, is_known)) {
        return effects;
    }
    const std::vector<StatementRef> unproven_sequence_use = std::exchange(lease.pending->unproven_sequence_use, {});
    if (unproven_sequence_use.size() == kMaxUnproven ||
        std::ranges::any_of(unproven_sequence_use, [&facts](const StatementRef &statement) {
            return (statement->effects(facts) & kMovesSequences) != 0;
        })) {
        return effects;
    }
    session.set_pins(session.pins() & static_cast<uint16_t>(~kPinnedBySequence));
    return (effects | lease.traces.earlier_effects()) & ~kMovesSequences;
}

// Whether the session is idle, is pinned only by sequence values, and can give up its connection. If saved values may
// not be enough (needs_values_on_server()), the session must also have been silent for kSequenceKeptMs, which makes a
// currval() unlikely. `urgent` means that another session has waited too long, or that the connection will be closed.
// That skips the delay, and the session's next request may already have arrived.
bool SessionSequences::can_unpin(const Session &session, bool urgent) {
    if (session.pins() != kPinnedBySequence || session.phase() != Phase::ready || !session.server()->quiet() ||
        session.server()->transaction_status() != 'I' || session.this_lease.traces.effects() != 0 ||
        session.buffer.rest() != 0) {
        return false;
    }
    if (urgent) {
        return (session.buffer.waits() & ~(bit_of(Wait::hold) | bit_of(Wait::client))) == 0;
    }
    return session.buffer.can_proceed() && session.buffer.empty() &&
           (!needs_values_on_server(session) || session.worker.now_ms() - session.activity_ms() >= kSequenceKeptMs);
}

// Ends a pin by sequence values. Most probes were skipped during the pin, so one runs before the lease ends.
void SessionSequences::unpin(Session &session) {
    session.set_pins(kNotPinned);
    session.end_wait(Wait::hold); // the request waits again, in the pool's queue
    if ((session.this_lease.traces.earlier_effects() & kProbedEffects) == 0) {
        session.finish_lease();
        return;
    }
    session.this_lease.own_query.set_goal(OwnQuery::Goal::unpin);
    begin_probe(session, ProbedSettings::all);
}

void SessionSequences::carry(StateArchive &archive) {
    archive.field(1, was_unguarded_);
    archive.record(2, values_ != nullptr, [&] {
        SessionSequenceValues &own = make_values();
        archive.field(1, own.from);
        archive.require(own.from.empty() || own.from.back() == '\0');
        archive.field(2, own.hidden);
        archive.field(3, own.earlier);
        archive.field(4, own.on_trial);
        archive.record(5, own.saved.last.has_value(),
                       [&] { own.saved.last = archive.value(1, own.saved.last.value_or(0)); });
        archive.list(6, own.saved.current, [&archive](SequenceValue &each) {
            archive.field(1, each.sequence);
            archive.field(2, each.value);
        });
    });
}

} // namespace pgbalancer
