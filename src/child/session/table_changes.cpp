// table_changes.cpp: recording which tables a session changes, and publishing that to all workers. DDL is in
// catalog_changes.cpp.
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

// -- Before a statement is sent.

void TableChanges::note_statement(Session &session, const StatementRef &statement, uint32_t effects,
                                  std::string_view text) {
    const Classification &what = statement->what();
    const bool by_words = what.kind == StatementKind::unknown || what.kind == StatementKind::do_block;
    const bool defines = !by_words && ((effects & (kDdl | kPinTempObject)) != 0 || has_code_with_ddl_);
    if (by_words) {
        note_by_words(session, what.kind, text);
    } else if (defines) {
        note_definition(session, statement, text);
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
        if (need.changes && !defines) {
            note_tables(session, what, statement->tables(facts));
            keep_statement(session, statement);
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

void TableChanges::note_tables(Session &session, const Classification &what, const StatementTables &tables) {
    const CatalogFacts &facts = session.database().facts;
    begin(session);
    TableSet &changed = session.server()->changed_tables().tables;
    changed.add(tables.changed);
    const auto is_listed_or_temporary = [&](const std::string &name) {
        return facts.has_relation(name) || is_temporary(session, name);
    };
    if (has_temporary_code(session) ||
        (tables.writes_unlisted && !std::ranges::all_of(what.written, is_listed_or_temporary))) {
        changed.add_unknown();
    }
    may_have_defined_code_ |= tables.changed.unknown() && (!what.functions.empty() || facts.knows(what));
}

// Keeps a statement whose tables were noted, for ChangedTables::statements.
void TableChanges::keep_statement(Session &session, const StatementRef &statement) {
    ChangedTables &changed = session.server()->changed_tables();
    if (std::ranges::find(changed.statements, statement) != changed.statements.end()) {
        return;
    }
    if (changed.statements.size() < ChangedTables::kMaxStatements) {
        changed.statements.push_back(statement);
    } else {
        changed.lacks_statements = true;
    }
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

bool TableChanges::has_temporary_objects(const Session &session) {
    return (session.pins() & kPinnedByTempObject) != 0 || session.this_lease.traces.ever_had(kPinTempObject);
}

bool TableChanges::is_temporary(Session &session, const std::string &relation) {
    return session.this_lease.make_pending().temporary_tables.has(relation, session.database().facts,
                                                                  has_temporary_objects(session));
}

// Whether the session may have a temporary view, trigger or function. Such code is unknown, and may write any table.
bool TableChanges::has_temporary_code(const Session &session) const {
    return may_have_defined_code_ && has_temporary_objects(session);
}

void TableChanges::begin(Session &session) {
    if (!any_) {
        any_ = true;
        session.server()->changed_tables().facts_version = session.database().seen_version();
        bump(session.worker.counters().changing);
        if (session.worker.announces()) {
            session.worker.announcement().make();
        }
    }
}

// -- While the statement runs.

void raise_table_marks(Session &session, ServerConnection &server, int64_t time_us) {
    const CatalogFacts &facts = current_facts(session);
    ChangedTables &changed = server.changed_tables();
    if (changed.facts_version != session.database().seen_version()) [[unlikely]] {
        changed.facts_version = session.database().seen_version();
        for (const StatementRef &statement : changed.statements) {
            changed.tables.add(statement->tables(facts).changed);
        }
        if (changed.lacks_statements) {
            changed.tables.add_unknown();
        }
    }
    changed.raise_marks(session.worker.table_marks(), facts, time_us);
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
    const bool may_have_committed = any_ && (status == 'I' || may_commit(session.this_lease.traces.sent()));
    if (may_have_committed) {
        publish_ddl(session);
    }
    if (may_have_committed && session.worker.tracks_changes()) {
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
    publish_ddl(session);
    const int64_t now_us = monotonic_now_us();
    session.worker.shared().note_write(now_us);
    raise_table_marks(session, server, now_us);
    end(session, server);
}

void TableChanges::end(Session &session, ServerConnection &server) {
    if (std::exchange(any_, false)) {
        drop(session.worker.counters().changing);
        server.changed_tables().clear();
        if (std::exchange(of_catalog_, false)) {
            session.this_lease.pending->ddl = {};
        }
    }
}

} // namespace pgbalancer
