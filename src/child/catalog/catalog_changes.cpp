// catalog_changes.cpp: recording what a session's DDL changes, and telling all workers when its transaction ends.
//
// Another session can run the new definition as soon as the server has committed it, a moment before it is told. So DDL
// also counts as a write to the tables that its code can change. Code that can leave session state is announced when
// the commit is sent; until then, no other session can run it.
#include "child/session/serving_worker.h"
#include "common/clock.h"
#include "sql/catalog_facts.h"
#include "sql/classifier.h"
#include "sql/ddl_change.h"
#include "sql/parsed_commands.h"

#include <algorithm>
#include <iterator>
#include <optional>
#include <utility>

namespace pgbalancer {

namespace {

// A probe finds the state behind these effects only if the snapshot shows them.
constexpr uint32_t kHiddenState = kPinSession | kPinLoad | kResetsInside;

DdlChange unbounded_change() { return read_ddl_change({}, {}); }

// Returns the tables that a change affects besides those that it names: the ones that its code may write, and the
// parents of dropped partitions.
TableSet tables_affected_by(const DdlChange &change, const CatalogFacts &facts) {
    StatementTables tables;
    if (!change.redefined.empty() || !change.writes_redefined.empty() || !change.functions.empty()) {
        facts.tables_in_snapshot(change.code, tables);
        const auto is_known = [&facts](const std::string &name) { return facts.knows(name); };
        if (!std::ranges::all_of(change.code.functions, is_known) ||
            !std::ranges::all_of(change.code.written, is_known)) {
            tables.changed.add_unknown();
        }
    }
    TableSet affected = tables.changed;
    for (const std::string &name : change.dropped_tables) {
        Classification read;
        read.relations = {name};
        facts.tables_in_snapshot(read, tables);
        if (facts.has_relation(name)) {
            affected.add(tables.read);
        }
    }
    if (change.reach >= DdlChange::Reach::any_table ||
        (!change.dropped_tables.empty() && !facts.knows(kAnyPartition))) {
        affected.add_unknown();
    }
    return affected;
}

} // namespace

// Records changes by a DO block or unparsable text, judging by its words. Such a text's command tags are checked, too.
void TableChanges::note_by_words(Session &session, StatementKind kind, std::string_view text) {
    const CatalogFacts &facts = session.database().facts;
    const bool block = kind == StatementKind::do_block;
    Classification words = block ? classify_block(text) : classify_words(text, session.settings.lex_rules());
    if (const BlockParts parts = block ? split_block(text) : BlockParts(); !parts.ddl.empty()) {
        // The block may write through a temporary object at once, so its words must stay together then.
        if (const StatementRef ddl = classify_for(session, parts.ddl);
            ddl->what().kind != StatementKind::unknown && (ddl->what().effects & kPinTempObject) == 0) {
            note_definition(session, ddl, parts.ddl);
            words = classify_body(parts.rest);
        }
    }
    StatementTables tables;
    facts.tables_in_snapshot(words, tables);
    // Assume DDL if the block's tables are unknown: dynamic SQL in a DO block is mostly a migration's DDL.
    if (note_ddl(session, words,
                 (block && tables.changed.unknown()) || facts.runs_hidden_ddl(words) ||
                     may_call_own_ddl(session, words))) {
        note_ddl_change(session, unbounded_change(), text);
    }
    facts.tables_of(words, tables);
    note_tables(session, words, tables);
    memory_of(*session.server()).changed_tables.lacks_statements |= !tables.changed.empty();
    // The words do not show whether a function is called now, or is the default of a new temporary table.
    may_have_defined_code_ |= !words.temporary.empty() && !tables.changed.empty();
}

// Records a parsed text that has or runs DDL, or names a temporary object.
void TableChanges::note_definition(Session &session, const StatementRef &statement, std::string_view text) {
    const CatalogFacts &facts = session.database().facts;
    const Classification &what = statement->what();
    const bool runs_hidden_ddl = facts.runs_hidden_ddl(what) || may_call_own_ddl(session, what);
    if (!note_ddl(session, what, runs_hidden_ddl)) {
        if (session.worker.tracks_changes() &&
            session.worker.routing().need_of(*statement, facts, text, nullptr).changes) {
            note_tables(session, what, statement->tables(facts));
            keep_statement(session, statement);
        }
        return;
    }
    session.worker.schema_changes().note_ddl(session, what);
    DdlChange change = read_ddl_change(what, text);
    if (change.code_has_ddl || facts.runs_hidden_ddl(change.code)) {
        // Other sessions must see in the snapshot that this code runs DDL. This session may call it sooner.
        change.hides_code = has_code_with_ddl_ = true;
    }
    if (runs_hidden_ddl || may_call_own_ddl(session, what)) {
        change.reach = DdlChange::Reach::any_object;
    }
    // The change's code stands for the functions that the text both defines and calls.
    Classification rest = what;
    std::erase_if(rest.functions,
                  [&change](const std::string &name) { return std::ranges::contains(change.functions, name); });
    StatementTables tables;
    facts.tables_of(rest, tables);
    note_tables(session, rest, tables);
    if (what.kind != StatementKind::ddl && rest.functions.size() == what.functions.size()) {
        keep_statement(session, statement);
    }
    note_ddl_change(session, change, text);
}

// Whether the statement may call a function with DDL that this session has defined, and that the snapshot lacks.
bool TableChanges::may_call_own_ddl(Session &session, const Classification &what) const {
    const CatalogFacts &facts = session.database().facts;
    const auto is_listed = [&facts](const std::string &name) { return facts.snapshot().functions.contains(name); };
    return has_code_with_ddl_ && !what.functions.empty() &&
           (of_catalog_ || (what.effects & kDdl) != 0 || !facts.knows(what) ||
            !std::ranges::all_of(what.functions, is_listed));
}

// Returns whether the statement may change the catalog for other sessions, and not only its session's temporary tables.
bool TableChanges::note_ddl(Session &session, const Classification &what, bool runs_hidden_ddl) {
    const CatalogFacts &facts = session.database().facts;
    may_have_defined_code_ |= what.temporary_code;
    if (!what.transient.empty()) {
        std::ranges::copy(what.transient, std::back_inserter(session.this_lease.make_pending().transient_tables));
    }
    if (what.ddl_scope == DdlScope::shared_objects || what.ddl_scope == DdlScope::both) {
        begin(session);
        memory_of(*session.server()).changed_tables.all_databases = true;
    }
    const auto stays_temporary = [&](const std::string &name) {
        const bool created_here = std::ranges::contains(what.temporary, name);
        return (created_here && !facts.has_relation(name)) || is_temporary(session, name);
    };
    // DROP … IF EXISTS may mean a table that DDL has made since the snapshot without naming it.
    const auto may_be_permanent = [&](const std::string &name) {
        return facts.has_relation(name) || (!facts.knows(name) && !stays_temporary(name));
    };
    if (runs_hidden_ddl || what.ddl_scope == DdlScope::database || what.ddl_scope == DdlScope::both ||
        !std::ranges::all_of(what.altered, stays_temporary) ||
        (what.by_words ? std::ranges::any_of(what.dropped, [&](const auto &name) { return facts.has_relation(name); })
                       : std::ranges::any_of(what.dropped, may_be_permanent))) {
        return true;
    }
    for (const std::string &name : what.temporary) {
        session.this_lease.make_pending().temporary_tables.add(name);
    }
    return false;
}

void TableChanges::note_ddl_change(Session &session, const DdlChange &change, std::string_view text) {
    const CatalogFacts &facts = session.database().facts;
    PendingWork &pending = session.this_lease.make_pending();
    begin(session);
    memory_of(*session.server()).changed_tables.tables.add(tables_affected_by(change, facts));
    memory_of(*session.server()).changed_tables.all_databases |=
        change.reach == DdlChange::Reach::any_object && changes_roles(text);
    may_have_defined_code_ |= change.keeps_temporary_function;
    if (change.reach != DdlChange::Reach::nothing) {
        of_catalog_ = may_have_defined_code_ = true;
        session.this_lease.traces.add(kDdl);
        pending.ddl.add(change, facts);
    }
    if (change.reach == DdlChange::Reach::any_object || !change.redefined.empty() || !change.writes_redefined.empty() ||
        change.has_temporary_function) {
        note_new_code(session, change, text);
    }
}

// Decides what state the new definitions can leave in a session, and whether a probe finds it with today's snapshot.
void TableChanges::note_new_code(Session &session, const DdlChange &change, std::string_view text) {
    Database &known = session.database();
    PendingWork &pending = session.this_lease.make_pending();
    const SettingCalls settings = setting_calls_in(text);
    known.share_settings(settings.sets); // other sessions may run the code before a snapshot has it
    uint32_t effects = known.facts.state_effects_of(change.code) | (settings.keeps_state ? kPinSession : kNoEffect);
    bool hides = change.hides_code || !settings.resets.empty() || sequence_reads_in(text) != SequenceReads::nothing ||
                 !std::ranges::includes(known.facts.snapshot().custom_settings, settings.sets);
    // The snapshot may lack the hidden state that the new code reaches.
    hides |= (effects & kOpaque) != 0 && !known.covers(known.version.hidden_us.load(std::memory_order_acquire));
    if (change.reach == DdlChange::Reach::any_object) {
        // Reads of listed relations are not probed after such DDL, so its state must be in the snapshot soon.
        CodeNames words;
        words.add_words(text);
        const uint32_t named = words.effects(known.facts);
        hides |= (named & kPinSession) != 0 || may_define_function(text) ||
                 ((named & (kOpaque | kPinAdvisoryLock | kPinSequence)) != 0 && (named & kDdl) == 0);
        effects = (effects & ~kOpaque) | ((named & kDdl) != 0 ? kOpaque : kNoEffect);
    }
    pending.ddl.keeps_state |= (effects & kPinSession) != 0;
    if ((effects & kPinSession) != 0 && change.has_temporary_function) {
        session.this_lease.traces.add(kPinSession);
    }
    hides |= (effects & kHiddenState) != 0;
    if (!change.functions.empty() &&
        change.code.uses_unnamed_tables) { // only a snapshot shows what dynamic SQL reaches
        const auto has_hidden_state = [](const CatalogUse &use) { return (use.effects & kHiddenState) != 0; };
        hides |= std::ranges::any_of(known.facts.snapshot().uses, has_hidden_state);
    }
    pending.defines_code |= hides || (effects & kOpaque) != 0;
    if (change.reach != DdlChange::Reach::nothing) {
        pending.ddl.brings_state |= hides || (effects & kOpaque) != 0 || change.renames_schema;
        pending.ddl.hides_state |= hides;
        pending.needs_snapshot |= hides;
    }
}

// Records DDL that was not recognized when it was sent. It may have changed a role, which concerns all databases.
void TableChanges::note_hidden_ddl(Session &session) {
    DdlChange change = unbounded_change();
    // The words of a text that was read have been judged already.
    change.hides_code = !of_catalog_ || session.this_lease.pending->needs_snapshot;
    note_ddl_change(session, change, {});
    memory_of(*session.server()).changed_tables.all_databases = true;
}

// Warns other sessions that code with state may be committed now. Called when such a request is sent, and at each tick.
void TableChanges::announce_ddl(Session &session) {
    if (!of_catalog_) {
        return;
    }
    const Traces &traces = session.this_lease.traces;
    const PendingDdl &ddl = session.this_lease.pending->ddl;
    const bool in_block = in_block_ || traces.has_sent(sent_kind(StatementKind::begin));
    // Other unbounded DDL may run for long, and would have all writes probed meanwhile. A COMMIT alone is short.
    if (ddl.brings_state ? !in_block || traces.has_sent(kSentEnds)
                         : ddl.reach == DdlChange::Reach::any_object && traces.has_sent(kSentPlainEnds)) {
        session.database().announce(ddl);
    }
}

// Passes the knowledge of DDL on from PREPARE TRANSACTION to COMMIT PREPARED, which any session may send. A change of
// a role counts as DDL, although it leaves the database's catalog as it is.
void TableChanges::note_two_phase(Session &session, StatementKind kind, std::string_view text) {
    PreparedDdlShm &prepared = session.worker.shared().prepared_ddl();
    const bool finishes = kind == StatementKind::commit_prepared;
    // Until the health process has listed the transactions from before the start, any may have run DDL.
    const bool is_unlisted =
        !session.worker.table_marks().has_inherited.load() && session.worker.topology().expects_positions();
    const std::optional<std::string> identifier =
        !finishes || is_unlisted || !prepared.empty() ? read_transaction_identifier(text) : std::nullopt;
    if (!identifier) {
        return;
    }
    const uint64_t key = PreparedDdlShm::key_of(*identifier);
    const bool commits_ddl = finishes && (is_unlisted || prepared.has(key));
    if (!finishes || commits_ddl) {
        session.this_lease.make_pending().prepared_key = key;
    }
    if (commits_ddl) {
        note_hidden_ddl(session);
        note_sent(session);
    }
}

// Called for the command tags of two-phase commit, in a transaction with DDL.
void TableChanges::on_two_phase_tag(Session &session, std::string_view tag) {
    const uint64_t key = std::exchange(session.this_lease.make_pending().prepared_key, 0);
    if (tag == "PREPARE TRANSACTION") {
        session.worker.shared().prepared_ddl().add(key != 0 ? key : PreparedDdlShm::kAny);
    } else {
        session.worker.shared().prepared_ddl().remove(key);
    }
}

void TableChanges::publish_pending_ddl(Session &session) {
    session.database().publish(session.this_lease.pending->ddl);
    session.worker.tell_peers_of_ddl(session.database().qualified_name(), session.this_lease.pending->ddl.brings_state);
    if (!session.pool()->routes_reads() && session.worker.tracks_changes()) { // the pool's server may be the primary
        session.worker.shared().catalog_version(session.database().name()).note_unknown_change(monotonic_now_us());
    }
}

} // namespace pgbalancer
