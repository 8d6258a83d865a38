#include "child/session/sequence_values.h"

#include "child/state/sequences.h"

#include <algorithm>
#include <vector>

namespace pgbalancer {

namespace {

// Only this many of the most recently used sequences are restored, because each takes a millisecond.
constexpr size_t kMostRestored = 100;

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
constexpr std::string_view kHasNothingToLose = R"sql(
  PERFORM pg_catalog.set_config('synchronous_commit', 'off', true);)sql";

// The cast to regclass qualifies the name as search_path requires. Bounds and increment are overridden, because they
// may have changed since the value was drawn.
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

constexpr std::string_view kTellLast = R"sql( THEN
    BEGIN
      IF pg_catalog.to_regclass('pg_temp.pgb_lastval') IS NULL THEN
        CREATE SEQUENCE pg_temp.pgb_lastval MINVALUE -9223372036854775808;
        GRANT ALL ON SEQUENCE pg_temp.pgb_lastval TO PUBLIC;
      END IF;
      PERFORM pg_catalog.setval('pg_temp.pgb_lastval', wanted, false), pg_catalog.nextval('pg_temp.pgb_lastval')
         FROM (SELECT )sql";
constexpr std::string_view kLastTold = R"sql(::pg_catalog.int8) w (wanted);
      outcome := outcome OPERATOR(pg_catalog.||) 't';
    EXCEPTION WHEN query_canceled OR OTHERS THEN
      outcome := outcome OPERATOR(pg_catalog.||) 'n';
    END;
  END IF;)sql";

// Makes lastval() undefined, by drawing from a temporary sequence whose creation is rolled back.
constexpr std::string_view kNoLastNumber = R"sql(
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

std::string restore_numbers_query(const SequenceNumbers &numbers, Asked asked, bool in_transaction) {
    std::vector<SequenceNumber> current;
    if (asked == Asked::any) {
        const size_t count = std::min(numbers.current.size(), kMostRestored);
        current.assign(numbers.current.end() - static_cast<std::ptrdiff_t>(count), numbers.current.end());
        // The sequence restored last determines lastval(). std::ranges is avoided, because clang 14 cannot compile it.
        std::stable_partition(current.begin(), current.end(),
                              [&](const SequenceNumber &one) { return one.value != numbers.last; });
    }
    std::string sql(kRestoreBegin);
    sql.append(in_transaction ? "" : kHasNothingToLose);
    if (!current.empty()) {
        sql.append("\n  FOR one IN SELECT k.s, k.v FROM (VALUES ");
        for (const SequenceNumber &one : current) {
            sql.append(&one == current.data() ? "(" : ", (").append(std::to_string(one.sequence));
            sql.append("::pg_catalog.oid, '").append(std::to_string(one.value)).append("'::pg_catalog.int8)");
        }
        sql.append(kRestartEach);
    }
    if (numbers.last) {
        const std::string last = "'" + std::to_string(*numbers.last) + "'";
        sql.append("\n  IF latest IS NULL OR latest OPERATOR(pg_catalog.<>) ").append(last);
        sql.append(kTellLast).append(last).append(kLastTold);
    } else {
        sql.append(kNoLastNumber);
    }
    return sql.append(kRestoreEnd);
}

std::optional<RestoredNumbers> read_restored_numbers(std::string_view text) {
    RestoredNumbers restored;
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

} // namespace pgbalancer
