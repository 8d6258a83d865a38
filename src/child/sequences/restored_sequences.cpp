// restored_sequences.cpp: makes a server process answer currval() and lastval() with values from another connection.
// This is needed only for calls in a function, view or default, where the saved value cannot be substituted.
//
// Only nextval() and setval() give a server process a value, and both change the sequence for all sessions. But the
// process remembers a value after a rollback, whereas ALTER SEQUENCE is undone. So if the session's role owns the
// sequence, the query restarts it at the value, calls nextval() and rolls back. No other session sees the change. For
// lastval() alone, a temporary sequence is enough.
#include "child/session/look_ahead.h"
#include "child/session/serving_worker.h"
#include "sql/catalog_facts.h"
#include "sql/statement_text.h"

#include <algorithm>
#include <optional>
#include <utility>

namespace pgbalancer {

namespace {

// Only this many of the most recently used sequences are restored, because each takes a millisecond.
constexpr size_t kMaxRestored = 100;

constexpr std::string_view kRestoreBegin = R"sql(DO $pgb$
DECLARE
  numbers pg_catalog.refcursor := 'pgb_numbers';
  patience pg_catalog.text := pg_catalog.current_setting('lock_timeout');
  tries pg_catalog.int4 := 20;
  outcome pg_catalog.text := '';
  latest pg_catalog.int8;
  one record;
BEGIN
  PERFORM pg_catalog.set_config('lock_timeout', '5', true);)sql";

// Outside a transaction the query commits nothing of value, so its commit waits for neither the disk nor a standby.
constexpr std::string_view kAsynchronousCommit = R"sql(
  PERFORM pg_catalog.set_config('synchronous_commit', 'off', true);)sql";

// The cast to regclass qualifies the name as search_path requires. Bounds and increment are overridden, because they
// may have changed since the value was taken.
constexpr std::string_view kRestartEach = R"sql() k (s, v) LOOP
    LOOP
      BEGIN
        EXECUTE pg_catalog.concat('ALTER SEQUENCE ', one.s::pg_catalog.regclass, ' AS pg_catalog.int8 INCREMENT 1 CACHE 1',
          ' MINVALUE -9223372036854775808 MAXVALUE 9223372036854775807 RESTART ', one.v);
        PERFORM pg_catalog.nextval(one.s::pg_catalog.regclass);
        RAISE EXCEPTION USING ERRCODE = 'PGB01';
      EXCEPTION
        WHEN SQLSTATE 'PGB01' THEN
          latest := one.v;
          EXIT;
        WHEN lock_not_available THEN
          tries := tries OPERATOR(pg_catalog.-) 1;
        WHEN insufficient_privilege THEN
          outcome := outcome OPERATOR(pg_catalog.||) 'd';
          EXIT;
        WHEN query_canceled OR OTHERS THEN
          tries := 0;
      END;
      IF tries OPERATOR(pg_catalog.<=) 0 THEN
        outcome := outcome OPERATOR(pg_catalog.||) 'f';
        EXIT;
      END IF;
      PERFORM pg_catalog.pg_sleep(0.045);
    END LOOP;
  END LOOP;)sql";

constexpr std::string_view kRestoreLastval = R"sql( THEN
    BEGIN
      IF pg_catalog.to_regclass('pg_temp.pgb_lastval') IS NULL THEN
        CREATE SEQUENCE pg_temp.pgb_lastval MINVALUE -9223372036854775808;
        GRANT ALL ON SEQUENCE pg_temp.pgb_lastval TO PUBLIC;
      END IF;
      PERFORM pg_catalog.setval('pg_temp.pgb_lastval', wanted, false), pg_catalog.nextval('pg_temp.pgb_lastval')
         FROM (SELECT )sql";
constexpr std::string_view kLastvalRestored = R"sql(::pg_catalog.int8) w (wanted);
      outcome := outcome OPERATOR(pg_catalog.||) 't';
    EXCEPTION WHEN query_canceled OR OTHERS THEN
      outcome := outcome OPERATOR(pg_catalog.||) 'n';
    END;
  END IF;)sql";

// Makes lastval() undefined, by drawing from a temporary sequence whose creation is rolled back.
constexpr std::string_view kNoLastval = R"sql(
  IF latest IS NOT NULL THEN
    BEGIN
      CREATE SEQUENCE pg_temp.pgb_none;
      PERFORM pg_catalog.nextval('pg_temp.pgb_none');
      RAISE EXCEPTION USING ERRCODE = 'PGB01';
    EXCEPTION
      WHEN SQLSTATE 'PGB01' THEN NULL;
      WHEN query_canceled OR OTHERS THEN outcome := outcome OPERATOR(pg_catalog.||) 'n';
    END;
  END IF;)sql";

constexpr std::string_view kRestoreEnd = R"sql(
  IF pg_catalog.strpos(outcome, 'n') OPERATOR(pg_catalog.>) 0 THEN
    DISCARD SEQUENCES;
  END IF;
  PERFORM pg_catalog.set_config('lock_timeout', patience, true);
  OPEN numbers FOR SELECT outcome;
END $pgb$; FETCH ALL FROM pgb_numbers; CLOSE pgb_numbers)sql";

} // namespace

std::string restore_sequences_query(const SequenceValueSet &values, SequenceReads asked, bool in_transaction) {
    std::vector<SequenceValue> current;
    if (asked == SequenceReads::any) {
        const size_t count = std::min(values.current.size(), kMaxRestored);
        current.assign(values.current.end() - static_cast<std::ptrdiff_t>(count), values.current.end());
        // The sequence restored last determines lastval().
        std::ranges::stable_partition(current, [&](const SequenceValue &one) { return one.value != values.last; });
    }
    std::string sql(kRestoreBegin);
    sql.append(in_transaction ? "" : kAsynchronousCommit);
    if (!current.empty()) {
        sql.append("\n  FOR one IN SELECT k.s, k.v FROM (VALUES ");
        for (const SequenceValue &one : current) {
            sql.append(&one == current.data() ? "(" : ", (").append(std::to_string(one.sequence));
            sql.append("::pg_catalog.oid, '").append(std::to_string(one.value)).append("'::pg_catalog.int8)");
        }
        sql.append(kRestartEach);
    }
    if (values.last) {
        const std::string last = "'" + std::to_string(*values.last) + "'";
        sql.append("\n  IF latest IS NULL OR latest OPERATOR(pg_catalog.<>) ").append(last);
        sql.append(kRestoreLastval).append(last).append(kLastvalRestored);
    } else {
        sql.append(kNoLastval);
    }
    return sql.append(kRestoreEnd);
}

std::optional<RestoreResult> parse_restore_result(std::string_view text) {
    RestoreResult restored;
    text.remove_suffix(text.ends_with(kNextColumn) ? 1 : 0);
    for (const char letter : text) {
        switch (letter) {
        case 'd': restored.denied = true; break;
        case 'f': restored.failed = true; break;
        case 't': restored.temporary = true; break;
        case 'n': restored.last = false; break;
        default: return std::nullopt;
        }
    }
    return restored;
}

// Returns which sequence values a statement may read indirectly: in functions, views, defaults, DO blocks or stored
// text. `statement` is null for an unread text. `unsearched` gets sources to look up in the catalog first.
SequenceReads values_read_indirectly(const Session &session, const StatementRef &statement, std::string_view text,
                                     std::string &unsearched) {
    if (!statement) {
        return may_read_sequences(session) ? SequenceReads::any : SequenceReads::nothing;
    }
    const Classification &what = statement->what();
    if ((what.effects & kReadsSequenceState) != 0 && !statement->can_be_rewritten()) {
        return SequenceReads::any;
    }
    if (what.kind == StatementKind::multiple) {
        SequenceReads asked = SequenceReads::nothing;
        for (const std::string_view part : split_statements(text, session.settings.lex_rules())) {
            asked = std::max(asked, values_read_indirectly(session, classify_for(session, part), part, unsearched));
        }
        return asked;
    }
    constexpr uint32_t kExecutes = kNamesPrepared | kOpaque;
    if ((what.effects & kExecutes) == kExecutes && may_read_sequences(session)) {
        return SequenceReads::any; // an EXECUTE, whose prepared statement may read any value
    }
    const bool is_unread = what.kind == StatementKind::do_block || what.kind == StatementKind::unknown;
    const bool keeps_question = (what.effects & kReadsSequenceState) != 0 && !what.runs_query;
    const SequenceReads asked = is_unread || keeps_question ? sequence_reads_in(text) : SequenceReads::nothing;
    const CatalogFacts &facts = session.database().facts;
    if (statement->is_known(facts) && (!facts.reads_sequence_values() || sequence_effects(session, statement) == 0)) {
        return asked;
    }
    const std::string sources = sources_in(session, what, kOpaque, text);
    if (sources.empty()) {
        return is_unread ? SequenceReads::any : asked;
    }
    const auto *known = session.database().sequence_sources.find(sources);
    if (known == nullptr) {
        unsearched = sources;
        return asked;
    }
    return std::max(asked, known->asked);
}

// Restores the saved values on the server, for calls that cannot be replaced in the statement's text. `unsearched` is
// as in values_read_indirectly().
SequenceAccess SessionSequences::restore(Session &session, SequenceReads asked, std::string unsearched) {
    SequenceState &there = session.server()->sequence_state();
    if ((unsearched.empty() && there.has_restored(asked)) || session.server()->transaction_status() == 'E' ||
        there.take_attempt(session.sequence_user())) {
        return SequenceAccess::own;
    }
    if (!session.server()->quiet()) {
        if (!session.server()->ends_by_itself()) {
            return SequenceAccess::own; // no internal query can be sent within a batch
        }
        session.await(Wait::ready);
        return SequenceAccess::wait;
    }
    if (!unsearched.empty() || values_->has_unsaved()) {
        if (!add_sources(unsearched, values_->from)) {
            return SequenceAccess::own; // too many sources for one query
        }
        session.worker.sequences().read(*session.server(), session, std::move(unsearched));
    } else {
        session.worker.sequences().restore(*session.server(), session, asked);
    }
    return SequenceAccess::wait;
}

// Before a batch is sent, restores the sequence values that its statements need. They cannot be restored in the middle
// of a batch, and drivers send BEGIN and the first statement together. Returns false if the message must wait.
bool SessionSequences::restore_for_batch(Session &session, SequenceAccess sequences, std::string_view batch) {
    if (sequences != SequenceAccess::ahead) {
        return sequences != SequenceAccess::wait;
    }
    SequenceReads asked = SequenceReads::nothing;
    std::string unsearched;
    for_each_statement_ahead(session, batch, [&](const StatementAhead &next) {
        if (next.statement) {
            asked = std::max(asked, values_read_indirectly(session, next.statement, next.text, unsearched));
        }
        return true;
    });
    return (asked == SequenceReads::nothing && unsearched.empty()) ||
           restore(session, asked, std::move(unsearched)) != SequenceAccess::wait;
}

// Returns a hint for a currval() or lastval() error that a direct connection might not give.
std::string_view SessionSequences::on_error(Session &session, const ServerReport &report) {
    if (report.sqlstate != "55000" || (report.routine != "currval_oid" && report.routine != "lastval")) {
        return {};
    }
    note_asking(session); // the call may have been hidden in dynamic SQL
    if (std::exchange(was_unguarded_, false)) {
        return "pgbalancer has not kept the value, because no client of this database had called currval() or "
               "lastval(). It keeps such values from now on. See sequence_pin.";
    }
    if (!values_ || values_->saved.empty()) {
        return {};
    }
    return "Call nextval() in the same transaction. Inside a function, view or default, currval() from an earlier "
           "transaction is known only if your role owns the sequence, directly or by membership. It is not known while "
           "another open transaction uses the sequence.";
}

} // namespace pgbalancer
