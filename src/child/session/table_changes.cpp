// table_changes.cpp: recording which tables and catalogs a session changes, and publishing that to all workers.
//
// The marks of the changed tables are raised twice: when a statement that may commit is sent, and before its answer is
// passed on. The first is needed because other clients can see the commit on the primary before the answer arrives.
#include "child/session/serving_worker.h"
#include "common/clock.h"
#include "sql/catalog_facts.h"
#include "sql/classifier.h"

#include <algorithm>
#include <iterator>
#include <utility>

namespace pgbalancer {

namespace {

bool has_temporary_objects(const Session &session) {
    return (session.pins() & kPinnedByTempObject) != 0 || session.this_lease.traces.ever_had(kPinTempObject);
}

bool is_temporary(Session &session, const std::string &relation) {
    return session.this_lease.make_pending().temporary_tables.has(relation, session.database().facts,
                                                                  has_temporary_objects(session));
}

} // namespace

// -- Before a statement is sent.

void TableChanges::note_statement(Session &session, const StatementRef &statement, uint32_t effects,
                                  std::string_view text) {
    const Classification &what = statement->what();
    const bool by_words = what.kind == StatementKind::unknown || what.kind == StatementKind::do_block;
    if (by_words) {
        note_by_words(session, what.kind, text);
    } else if ((effects & (kDdl | kPinTempObject)) != 0) {
        note_ddl(session, what, (effects & ~what.effects & kDdl) != 0);
    }
    if (!session.worker.tracks_changes()) {
        session.node_choice.memory().untracked_statement = unnoted_ = true;
        return;
    }
    if (session.node_choice.is_read()) {
        return;
    }
    if (!by_words) {
        const CatalogFacts &facts = session.database().facts;
        const RoutingNeed need = session.worker.routing().need_of(*statement, facts, text, nullptr);
        if (need.changes) {
            note_tables(session, what, statement->tables(facts));
        }
        // Two kinds of read may write any table: one with unknown tables that a standby has refused, and one in a
        // session that has a temporary view or function.
        if ((need.why == RouteReason::refused && statement->tables(facts).read.unknown()) ||
            (has_temporary_code(session) && !what.relations.empty())) {
            note_unknown_tables(session);
        }
    }
    if (any_ && (!in_block_ || what.ends_transaction || by_words)) {
        raise_table_marks(session, *session.server(), monotonic_now_us());
    }
}

// Records changes by a DO block or unparsable text, judging by its words. Such a text's command tags are checked, too.
void TableChanges::note_by_words(Session &session, StatementKind kind, std::string_view text) {
    const CatalogFacts &facts = session.database().facts;
    const bool block = kind == StatementKind::do_block;
    const Classification words = block ? classify_block(text) : classify_words(text, session.settings.lex_rules());
    StatementTables tables;
    facts.tables_of(words, tables);
    // Assume DDL if the block's tables are unknown: dynamic SQL in a DO block is mostly a migration's DDL.
    const bool hides_ddl = block && (tables.changed.unknown() || !facts.ever_loaded());
    note_ddl(session, words, hides_ddl || (facts.effects_of(words) & kDdl) != 0);
    note_tables(session, words, tables);
    // The words do not show whether a function is called now, or is the default of a new temporary table.
    may_have_defined_code_ |= !words.temporary.empty() && !tables.changed.empty();
}

// Decides whether the statement changes the catalog for other sessions, or only this session's temporary tables.
void TableChanges::note_ddl(Session &session, const Classification &what, bool calls_ddl) {
    const CatalogFacts &facts = session.database().facts;
    may_have_defined_code_ |= what.temporary_code;
    if (!what.transient.empty()) {
        std::ranges::copy(what.transient, std::back_inserter(session.this_lease.make_pending().transient_tables));
    }
    if (what.ddl_scope == DdlScope::shared_objects || what.ddl_scope == DdlScope::both) {
        begin(session);
        session.server()->changed_tables().all_databases = true;
    }
    const auto stays_temporary = [&](const std::string &name) {
        const bool created_here = std::ranges::find(what.temporary, name) != what.temporary.end();
        return (created_here && !facts.has_relation(name)) || is_temporary(session, name);
    };
    const auto is_permanent = [&facts](const std::string &name) { return facts.has_relation(name); };
    if (calls_ddl || what.ddl_scope == DdlScope::database || what.ddl_scope == DdlScope::both ||
        !std::ranges::all_of(what.altered, stays_temporary) || std::ranges::any_of(what.dropped, is_permanent)) {
        note_catalog_change(session);
        return;
    }
    for (const std::string &name : what.temporary) {
        session.this_lease.make_pending().temporary_tables.add(name);
    }
}

void TableChanges::note_catalog_change(Session &session) {
    of_catalog_ = may_have_defined_code_ = true;
    session.this_lease.traces.add(kDdl);
    note_unknown_tables(session);
}

// Records DDL that was not recognized when it was sent. It may have changed a role, which concerns all databases.
void TableChanges::note_hidden_ddl(Session &session) {
    note_catalog_change(session);
    session.server()->changed_tables().all_databases = true;
}

void TableChanges::note_tables(Session &session, const Classification &what, const StatementTables &tables) {
    const CatalogFacts &facts = session.database().facts;
    begin(session);
    TableSet &changed = session.server()->changed_tables().tables;
    changed.add(tables.changed);
    const auto is_listed_or_temporary = [&](const std::string &name) {
        return facts.has_relation(name) || is_temporary(session, name);
    };
    if (!facts.loaded() || has_temporary_code(session) ||
        (tables.writes_unlisted && !std::ranges::all_of(what.written, is_listed_or_temporary))) {
        changed.add_unknown();
    }
    may_have_defined_code_ |= tables.changed.unknown() || (!facts.loaded() && !what.functions.empty());
}

void TableChanges::note_unknown_tables(Session &session) {
    begin(session);
    session.server()->changed_tables().tables.add_unknown();
}

// Records a statement whose text is not known, and which may therefore change any table.
void TableChanges::note_unread(Session &session) {
    note_unknown_tables(session);
    if (!in_block_) {
        raise_table_marks(session, *session.server(), monotonic_now_us());
    }
}

// Whether the session may have a temporary view, trigger or function. Such code is unknown, and may write any table.
bool TableChanges::has_temporary_code(const Session &session) const {
    return may_have_defined_code_ && has_temporary_objects(session);
}

void TableChanges::begin(Session &session) {
    if (!any_) {
        any_ = true;
        session.server()->changed_tables().facts_version = session.database().facts_generation;
        bump(session.worker.counters().changing);
        if (session.worker.announces()) {
            session.worker.announcement().make();
        }
    }
}

// -- While the statement runs.

void raise_table_marks(Session &session, ServerConnection &server, int64_t time_us) {
    const Database &known = session.database();
    ChangedTables &changed = server.changed_tables();
    // The statement may have waited for the lock of another session's DDL, and then have run a new trigger.
    if (changed.facts_version != known.version.facts.load(std::memory_order_acquire)) {
        changed.tables.add_unknown();
    }
    changed.raise_marks(session.worker.table_marks(), known.facts, time_us);
}

// Raises the marks at each tick while a statement that may commit is running. DDL is left out: an index that takes an
// hour to build must not keep all reads on the primary.
void TableChanges::mark_running_commit(Session &session) {
    if (session.server() != nullptr && !of_catalog_ && (!in_block_ || may_commit(session.this_lease.traces.sent()))) {
        raise_table_marks(session, *session.server(), monotonic_now_us() + kMarkAheadUs);
    }
}

// -- When the statement has ended.

// Called before the server's ReadyForQuery is passed on. `quiet` means that no further request is in progress.
void TableChanges::on_ready(Session &session, char status, bool quiet) {
    // After COMMIT AND CHAIN, or COMMIT; BEGIN in one Query, changes are committed although a transaction is open.
    if (any_ && session.worker.tracks_changes() && (status == 'I' || may_commit(session.this_lease.traces.sent()))) {
        if (of_catalog_ && (status != 'I' || !quiet)) { // publish_ddl() would come too late
            session.database().version.facts.fetch_add(1, std::memory_order_acq_rel);
        }
        const int64_t now_us = monotonic_now_us();
        note_write(session.node_choice.memory(), now_us, in_block_);
        session.worker.shared().note_write(now_us);
        raise_table_marks(session, *session.server(), now_us);
        if (RouteReport *report = session.options.report()) {
            report->note_commit();
        }
    }
    if (unnoted_ && session.worker.shared().node_count() > 1) { // a second node was added during the transaction
        session.worker.table_marks().raise(kAllDatabases, monotonic_now_us());
    }
    if (status != 'I') {
        in_block_ = true;
        return;
    }
    if (quiet) {
        end(session, *session.server());
        unnoted_ = false;
    }
    in_block_ = false;
    end_transaction(session, true); // after a rollback, on_rollback() has already undone the pgbalancer.* settings
}

// Called when the session gives up `server` before the outcome is known. The changes then count as committed.
void TableChanges::assume_committed(Session &session, ServerConnection &server) {
    const int64_t now_us = monotonic_now_us();
    session.worker.shared().note_write(now_us);
    raise_table_marks(session, server, now_us);
    end(session, server);
}

void TableChanges::end(Session &session, ServerConnection &server) {
    if (std::exchange(any_, false)) {
        drop(session.worker.counters().changing);
        server.changed_tables().clear();
    }
}

// Announces to all workers that the catalog may have changed.
void TableChanges::publish_ddl(Session &session) {
    Database &known = session.database();
    session.worker.shared().ddl_generation().fetch_add(1, std::memory_order_acq_rel);
    if (session.this_lease.pending && std::exchange(session.this_lease.pending->defines_function, false)) {
        known.functions.note_own_ddl(known.version.functions.fetch_add(1, std::memory_order_acq_rel) + 1);
    }
    if (std::exchange(of_catalog_, false)) {
        known.version.facts.fetch_add(1, std::memory_order_acq_rel);
        // Mark the whole database: until now, other workers chose the tables to mark from outdated catalog facts.
        mark_whole_database(session.worker.table_marks(), known.facts, monotonic_now_us());
    }
}

} // namespace pgbalancer
