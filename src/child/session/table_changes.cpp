// table_changes.cpp: recording which tables and catalogs a session changes, and publishing that to all workers.
//
// The marks of the changed tables are raised twice: when a statement that may commit is sent, and before its answer is
// passed on. The first is needed because other clients can see the commit on the primary before the answer arrives.
#include "child/pool/pool.h"
#include "child/server/server_connection.h"
#include "child/session/serving_worker.h"
#include "child/session/session.h"
#include "common/clock.h"
#include "sql/word_classifier.h"

#include <algorithm>
#include <iterator>
#include <utility>

namespace pgbalancer {

namespace {

// Two ticks of the worker, so that the marks of a running statement never lie in the past.
constexpr int64_t kMarkAheadUs = 200000;

} // namespace

// -- Before a statement is sent.

void Session::note_changes(const StatementRef &statement, uint32_t effects, std::string_view text) {
    const Classification &what = statement->what();
    const bool by_words = what.kind == StatementKind::unknown || what.kind == StatementKind::do_block;
    if (by_words) {
        note_changes_by_words(what.kind, text);
    } else if ((effects & (kDdl | kPinTempObject)) != 0) {
        note_ddl(what, (effects & ~what.effects & kDdl) != 0);
    }
    if (!worker_.notes_changes()) {
        destination_.memory().unnoted = lease_.unnoted = true;
        return;
    }
    if (destination_.is_read()) {
        return;
    }
    if (!by_words) {
        const CatalogFacts &facts = pool_->known().facts;
        const RoutingNeed need = worker_.routing().need_of(*statement, facts, text, nullptr);
        if (need.changes) {
            note_changed_tables(what, statement->tables(facts));
        }
        // Two kinds of read may write any table: one with unknown tables that a standby has refused, and one in a
        // session that has a temporary view or function.
        if ((need.why == RouteReason::refused && statement->tables(facts).read.unknown()) ||
            (has_temporary_code() && !what.relations.empty())) {
            note_unknown_change();
        }
    }
    if (lease_.changes && (!lease_.in_block || what.ends_transaction || by_words)) {
        raise_marks(*server_, monotonic_now_us());
    }
}

// Records changes by a DO block or unparsable text, judging by its words. Such a text's command tags are checked, too.
[[gnu::cold]] void Session::note_changes_by_words(StatementKind kind, std::string_view text) {
    const CatalogFacts &facts = pool_->known().facts;
    const bool block = kind == StatementKind::do_block;
    const Classification words = block ? classify_block(text) : classify_words(text, lex_rules());
    StatementTables tables;
    facts.tables_of(words, tables);
    // Assume DDL if the block's tables are unknown: dynamic SQL in a DO block is mostly a migration's DDL.
    const bool hides_ddl = block && (tables.changed.unknown() || !facts.ever_loaded());
    note_ddl(words, hides_ddl || (facts.effects_of(words) & kDdl) != 0);
    note_changed_tables(words, tables);
    // The words do not show whether a function is called now, or is the default of a new temporary table.
    lease_.may_have_made_code |= !words.temporary.empty() && !tables.changed.empty();
}

// Decides whether the statement changes the catalog for other sessions, or only this session's temporary tables.
[[gnu::cold]] void Session::note_ddl(const Classification &what, bool calls_ddl) {
    const CatalogFacts &facts = pool_->known().facts;
    lease_.may_have_made_code |= what.temporary_code;
    if (!what.transient.empty()) {
        std::ranges::copy(what.transient, std::back_inserter(lease_.to_settle().transient_tables));
    }
    if (what.ddl_scope == DdlScope::shared_objects || what.ddl_scope == DdlScope::both) {
        begin_changes();
        server_->changed_tables().all_databases = true;
    }
    const auto stays_temporary = [&](const std::string &name) {
        const bool created_here = std::ranges::find(what.temporary, name) != what.temporary.end();
        return (created_here && !facts.has_relation(name)) || is_temporary(name);
    };
    const auto is_permanent = [&facts](const std::string &name) { return facts.has_relation(name); };
    if (calls_ddl || what.ddl_scope == DdlScope::database || what.ddl_scope == DdlScope::both ||
        !std::ranges::all_of(what.altered, stays_temporary) || std::ranges::any_of(what.dropped, is_permanent)) {
        note_catalog_change();
        return;
    }
    for (const std::string &name : what.temporary) {
        lease_.to_settle().temporary_tables.add(name);
    }
}

void Session::note_catalog_change() {
    lease_.changes_catalog = lease_.may_have_made_code = true;
    lease_.footprint.add(kDdl);
    note_unknown_change();
}

void Session::note_changed_tables(const Classification &what, const StatementTables &tables) {
    const CatalogFacts &facts = pool_->known().facts;
    begin_changes();
    TableSet &changed = server_->changed_tables().tables;
    changed.add(tables.changed);
    const auto is_listed_or_temporary = [&](const std::string &name) {
        return facts.has_relation(name) || is_temporary(name);
    };
    if (!facts.loaded() || has_temporary_code() ||
        (tables.writes_unlisted && !std::ranges::all_of(what.written, is_listed_or_temporary))) {
        changed.add_unknown();
    }
    lease_.may_have_made_code |= tables.changed.unknown() || (!facts.loaded() && !what.functions.empty());
}

void Session::note_unknown_change() {
    begin_changes();
    server_->changed_tables().tables.add_unknown();
}

bool Session::has_temporary_objects() const {
    return (pins_ & kPinnedByTempObject) != 0 || lease_.footprint.ever_may(kPinTempObject);
}

// Whether the session may have a temporary view, trigger or function. Such code is unknown, and may write any table.
bool Session::has_temporary_code() const { return lease_.may_have_made_code && has_temporary_objects(); }

bool Session::is_temporary(const std::string &relation) {
    return lease_.to_settle().temporary_tables.has(relation, pool_->known().facts, has_temporary_objects());
}

void Session::begin_changes() {
    if (!lease_.changes) {
        lease_.changes = true;
        server_->changed_tables().facts_version = pool_->known().facts_generation;
        bump(worker_.counters().changing);
        if (worker_.announces()) {
            worker_.announcement().make();
        }
    }
}

// -- While the statement runs.

void Session::raise_marks(ServerConnection &server, int64_t time_us) {
    const Database &known = pool_->known();
    ChangedTables &changed = server.changed_tables();
    // The statement may have waited for the lock of another session's DDL, and then have run a new trigger.
    if (changed.facts_version != known.version.facts.load(std::memory_order_acquire)) {
        changed.tables.add_unknown();
    }
    changed.raise_marks(worker_.table_marks(), known.facts, time_us);
}

// Raises the marks at each tick while a statement that may commit is running. DDL is left out: an index that takes an
// hour to build must not keep all reads on the primary.
void Session::mark_running_commit() {
    if (server_ != nullptr && !lease_.changes_catalog && (!lease_.in_block || may_commit(lease_.footprint.sent()))) {
        raise_marks(*server_, monotonic_now_us() + kMarkAheadUs);
    }
}

// -- When the statement has ended.

// Called before the server's ReadyForQuery is passed on. `quiet` means that no further request is in progress.
void Session::note_completion(char status, bool quiet) {
    // After COMMIT AND CHAIN, or COMMIT; BEGIN in one Query, changes are committed although a transaction is open.
    if (lease_.changes && worker_.notes_changes() && (status == 'I' || may_commit(lease_.footprint.sent()))) {
        if (lease_.changes_catalog && (status != 'I' || !quiet)) { // publish_ddl() would come too late
            pool_->known().version.facts.fetch_add(1, std::memory_order_acq_rel);
        }
        const int64_t now_us = monotonic_now_us();
        note_write(destination_.memory(), now_us, lease_.in_block);
        worker_.shared().note_write(now_us);
        raise_marks(*server_, now_us);
        if (News *news = this->news()) {
            news->note_commit();
        }
    }
    if (lease_.unnoted && worker_.shared().node_count() > 1) { // a second node was added during the transaction
        worker_.table_marks().raise(kAllDatabases, monotonic_now_us());
    }
    if (status != 'I') {
        lease_.in_block = true;
        return;
    }
    if (quiet) {
        end_changes(*server_);
        lease_.unnoted = false;
    }
    lease_.in_block = false;
    end_transaction(true); // after a rollback, on_rollback() has already undone the pgbalancer.* settings
}

void Session::end_changes(ServerConnection &server) {
    if (std::exchange(lease_.changes, false)) {
        drop(worker_.counters().changing);
        server.changed_tables().clear();
    }
}

// Announces to all workers that the catalog may have changed.
void Session::publish_ddl() {
    Database &known = pool_->known();
    worker_.shared().ddl_generation().fetch_add(1, std::memory_order_acq_rel);
    if (lease_.unsettled && std::exchange(lease_.unsettled->defines_function, false)) {
        known.functions.note_own_ddl(known.version.functions.fetch_add(1, std::memory_order_acq_rel) + 1);
    }
    if (std::exchange(lease_.changes_catalog, false)) {
        known.version.facts.fetch_add(1, std::memory_order_acq_rel);
        // Mark the whole database: until now, other workers chose the tables to mark from outdated catalog facts.
        mark_whole_database(worker_.table_marks(), known.facts, monotonic_now_us());
    }
}

} // namespace pgbalancer
