// table_changes.cpp: recording which tables a session changes, and publishing that to all workers. DDL is in
// catalog_changes.cpp.
//
// A commit of the changed tables is under way (shm/table_marks.h) from when a statement that may commit is sent, until
// the server has answered all requests. If no answer comes, the server connection passes the commit on when it closes.
#include "child/session/serving_worker.h"
#include "common/clock.h"
#include "sql/catalog_facts.h"
#include "sql/classifier.h"

#include <algorithm>
#include <iterator>
#include <utility>

namespace pgbalancer {

namespace {

// A plain server may be the primary. Returns whether DDL through another entry may be missing in the plain pool's
// facts.
[[gnu::cold]] bool lacks_ddl_of_other_entry(Session &session) {
    Database &known = session.database();
    if (known.covers(session.worker.shared().catalog_version(known.name()).changed_us.load())) {
        return false;
    }
    known.suspect_facts(session.worker.now_ms());
    return true;
}

// Calls `visit` with the key of each mark that a commit on this connection must raise.
template <class Visit> void for_each_changed_table(Session &session, ServerConnection &server, Visit visit) {
    const CatalogFacts &facts = current_facts(session);
    ChangedTables &changed = memory_of(server).changed_tables;
    if (changed.facts_version != session.database().seen_version()) [[unlikely]] {
        changed.facts_version = session.database().seen_version();
        for (const StatementRef &statement : changed.statements) {
            changed.tables.add(statement->tables(facts).changed);
        }
        // Renaming a schema waits for no writer. The statements' names then no longer lead to the changed tables.
        const bool may_be_renamed = !changed.tables.empty() &&
                                    session.database().version.unbounded_us.load() / 1000 >= session.waiting_since_ms();
        if (changed.lacks_statements || may_be_renamed) {
            changed.tables.add_unknown();
        }
    }
    visit(facts.any_change_key());
    std::ranges::for_each(changed.tables.keys(), visit);
    if (changed.tables.unknown() || (!session.pool()->routes_reads() &&
                                     (session.this_lease.changes.of_catalog() || lacks_ddl_of_other_entry(session)))) {
        visit(facts.unknown_change_key());
    }
    if (changed.all_databases || (changed.tables.unknown() && facts.snapshot().reaches_other_databases)) {
        visit(kAllDatabases);
    }
}

} // namespace

// -- Before a statement is sent.

void TableChanges::note_statement(Session &session, const StatementRef &statement, uint32_t effects,
                                  std::string_view text) {
    const Classification &what = statement->what();
    if (session.pool()->is_for_standbys()) [[unlikely]] {
        note_exported_snapshot(session, what);
        if (runs_on_standby(session)) {
            return;
        }
    }
    const bool by_words = what.kind == StatementKind::unknown || what.kind == StatementKind::do_block;
    const bool defines = !by_words && ((effects & (kDdl | kPinTempObject)) != 0 || has_code_with_ddl_);
    if (by_words) {
        note_by_words(session, what.kind, text);
    } else if (defines) {
        note_definition(session, statement, text);
    }
    if (!session.worker.tracks_changes()) {
        session.node_choice.memory().untracked_statement = unnoted_ = true;
        note_sent(session);
        return;
    }
    if (session.node_choice.is_read()) {
        return;
    }
    if (!by_words) {
        const CatalogFacts &facts = session.database().facts;
        const RoutingNeed need = session.worker.routing().need_of(*statement, facts, text, nullptr);
        if (need.changes && !defines) {
            const StatementTables &tables = statement->tables(facts);
            note_tables(session, what,
                        tables.depends_on_path ? facts.tables_in_path(what, tables, search_path_of(session)) : tables);
            keep_statement(session, statement);
        }
        // Two kinds of read may write any table: one with unknown tables that a standby has refused, and one in a
        // session that has a temporary view or function.
        if ((need.why == RouteReason::refused && statement->tables(facts).read.unknown()) ||
            (has_temporary_code(session) && !what.relations.empty())) {
            note_unknown_tables(session);
        }
        // The text shows no write, but decide_loss() must not promise that nothing was committed.
        if (need.why == RouteReason::refused || need.why == RouteReason::function_list) {
            session.this_lease.traces.follow(sent_kind(StatementKind::write));
        }
    }
    note_sent(session);
}

void TableChanges::note_tables(Session &session, const Classification &what, const StatementTables &tables) {
    const CatalogFacts &facts = session.database().facts;
    begin(session);
    TableSet &changed = memory_of(*session.server()).changed_tables.tables;
    changed.add(tables.changed);
    const auto is_listed_or_temporary = [&](const std::string &name) {
        return facts.has_relation(name) || is_temporary(session, name);
    };
    if (has_temporary_code(session) ||
        (tables.writes_unlisted && !std::ranges::all_of(what.written, is_listed_or_temporary))) {
        changed.add_unknown();
    }
    // Before the catalog has been read, any table may be a foreign table.
    memory_of(*session.server()).changed_tables.all_databases |=
        !facts.loaded() && !session.pool()->is_plain() && !(what.written.empty() && what.functions.empty());
    memory_of(*session.server()).changed_tables.all_databases |=
        tables.changed.unknown() && facts.may_change_roles(what);
    may_have_defined_code_ |= tables.changed.unknown() && (!what.functions.empty() || facts.knows(what));
}

// Keeps a statement whose tables were noted, for ChangedTables::statements.
void TableChanges::keep_statement(Session &session, const StatementRef &statement) {
    ChangedTables &changed = memory_of(*session.server()).changed_tables;
    if (std::ranges::contains(changed.statements, statement)) {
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
    memory_of(*session.server()).changed_tables.tables.add_unknown();
}

// Records a statement whose text is not known, and which may therefore change any table.
void TableChanges::note_unread(Session &session) {
    if (runs_on_standby(session)) {
        return;
    }
    note_unknown_tables(session);
    add_to_commit(session, *session.server());
    announce_ddl(session);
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
        memory_of(*session.server()).changed_tables.facts_version = session.database().seen_version();
        bump(session.worker.counters().changing);
        if (session.worker.announces()) {
            session.worker.announcement().make();
        }
    }
}

// -- While the statement runs.

void TableChanges::begin_commit_if_due(Session &session) {
    if (!in_block_ || session.this_lease.traces.has_sent(kSentEnds)) {
        add_to_commit(session, *session.server());
        if (of_catalog_) {
            announce_ddl(session);
        }
    }
}

void TableChanges::add_to_commit(Session &session, ServerConnection &server) {
    if (session.worker.tracks_changes()) {
        commits_ = true;
        CommitShm &commit = server.commit();
        commit.server_pid = server.server_pid();
        for_each_changed_table(session, server,
                               [&](TableKey table) { session.worker.table_marks().add(commit, table); });
        commit.database = session.database().facts.unknown_change_key();
        commit.catalog = of_catalog_ ? SharedState::name_key(session.database().name()) : 0;
        if (of_catalog_ && session.this_lease.traces.has_sent(kSentEnds)) {
            session.worker.table_marks().hold_database(commit);
        }
    }
}

// Called at each tick, because DDL of other sessions can add tables to a statement that waits for its lock.
void TableChanges::update_commit(Session &session) {
    if (commits_ && session.server() != nullptr) {
        add_to_commit(session, *session.server());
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
    const int64_t now_us = may_have_committed && session.worker.tracks_changes() ? monotonic_now_us() : 0;
    if (now_us != 0) {
        note_write(session.node_choice.memory(), now_us, in_block_);
        session.worker.shared().note_write(now_us);
        add_to_commit(session, *session.server());
        may_have_committed_ = true;
        if (RouteReport *report = session.options.report()) {
            report->note_commit();
        }
    }
    if (commits_ && quiet) {
        end_commit(session, *session.server(), now_us);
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
    if (commits_ && server.state() != ServerConnection::State::closed) {
        if (server.quiet()) {
            end_commit(session, server, now_us);
        } else if (of_catalog_) { // the DDL may commit long after it has been published
            session.worker.table_marks().add(server.commit(), server.commit().database);
        }
    }
    for_each_changed_table(session, server, [&](TableKey table) { session.worker.table_marks().raise(table, now_us); });
    commits_ = false;
    end(session, server);
}

// `time_us` is 0 if the last answer has not followed a commit.
void TableChanges::end_commit(Session &session, ServerConnection &server, int64_t time_us) {
    commits_ = false;
    if (std::exchange(may_have_committed_, false)) {
        time_us = time_us != 0 ? time_us : monotonic_now_us();
        session.worker.want_sample();
    }
    session.worker.table_marks().end(server.commit(), time_us);
}

void TableChanges::end(Session &session, ServerConnection &server) {
    if (std::exchange(any_, false)) {
        // Another worker that reads the lower value of `changing` must see the write's time too.
        std::atomic_thread_fence(std::memory_order_release);
        drop(session.worker.counters().changing);
        memory_of(server).changed_tables.clear();
        if (std::exchange(of_catalog_, false)) {
            session.this_lease.pending->ddl = {};
        }
    }
}

} // namespace pgbalancer
