#include "child/state/sequences.h"

#include "child/protocol/wire.h"
#include "child/state/parameter_set.h"
#include "common/text.h"
#include "sql/classifier.h"

#include <algorithm>
#include <cctype>
#include <charconv>
#include <fmt/core.h>

namespace pgbalancer {

namespace {

// Markers that appear in the answer in place of a sequence's OID.
constexpr uint32_t kLast = 0;
constexpr uint32_t kComplete = 1;
constexpr uint32_t kMissing = 2;
constexpr uint32_t kReadsLastval = 3;
constexpr uint32_t kReadsCurrval = 4;
constexpr uint32_t kProcess = 5;

constexpr std::string_view kBegin = R"sql(DO $pgb$
DECLARE
  numbers pg_catalog.refcursor := 'pgb_numbers';
  patience pg_catalog.text := pg_catalog.current_setting('lock_timeout');
  found pg_catalog.text := pg_catalog.concat('5 ', pg_catalog.pg_backend_pid(), ';');
  complete pg_catalog.bool := false;
  one record;
BEGIN
  PERFORM pg_catalog.set_config('lock_timeout', '100', true);
  BEGIN
    found := pg_catalog.concat(found, '0 ', pg_catalog.lastval(), ';');
  EXCEPTION WHEN OTHERS THEN NULL;
  END;)sql";

// The catalog search follows the dependencies of relations. The snapshot supplies what the texts of functions add.
// Each step must use an index, whatever the statistics say, because it runs once for each partition. So foreign keys
// are found by their triggers: the functions 1646, 1647 and 1650 to 1653 change the referencing table.
constexpr std::string_view kSearch = R"sql(
  DECLARE
    path pg_catalog.text := pg_catalog.current_setting('search_path');
    compiled pg_catalog.text := pg_catalog.current_setting('jit');
    scans pg_catalog.text := pg_catalog.current_setting('enable_seqscan');
  BEGIN
    PERFORM pg_catalog.set_config('search_path', 'pg_catalog', true), pg_catalog.set_config('jit', 'off', true),
            pg_catalog.set_config('enable_seqscan', 'off', true);
    FOR one IN
      WITH RECURSIVE given AS (SELECT ARRAY[)sql";
constexpr std::string_view kTouched = R"sql(]::text[] AS filled, ARRAY[)sql";
constexpr std::string_view kHiding = R"sql(]::text[] AS touched,
        CASE WHEN NOT EXISTS (SELECT FROM pg_namespace WHERE nspname = ANY (ARRAY[)sql";
constexpr std::string_view kFunctionsKnown = R"sql(]::name[]) AND NOT has_schema_privilege(oid, 'USAGE')) THEN )sql";
constexpr std::string_view kReached = R"sql( END AS functions_known),
      named(namespace, relation, fills) AS (
        SELECT substring(n FROM '^(.*)[.]')::name, substring(n FROM '[^.]*$')::name, n = ANY (filled)
          FROM given, unnest(filled || touched) n),
      reached(class, object, fills) AS (
        SELECT 1259::oid, c.oid, fills FROM named CROSS JOIN LATERAL (
          SELECT oid FROM pg_class WHERE relname = relation AND namespace IS NULL
          UNION ALL SELECT oid FROM pg_class
           WHERE relname = relation AND relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = namespace) OFFSET 0) c
        UNION SELECT n.* FROM reached r CROSS JOIN LATERAL (
          SELECT d.refclassid, d.refobjid, true
            FROM (SELECT 2604::oid, oid FROM pg_attrdef WHERE r.fills AND adrelid = r.object
                  UNION ALL SELECT 1247, atttypid FROM pg_attribute WHERE r.fills AND attrelid = r.object AND NOT atthasdef
                               AND (SELECT typdefaultbin IS NOT NULL FROM pg_type WHERE oid = atttypid)
                  UNION ALL SELECT 2620, oid FROM pg_trigger WHERE tgrelid = r.object AND NOT tgisinternal
                  UNION ALL SELECT 2618, oid FROM pg_rewrite WHERE ev_class = r.object
                  UNION ALL SELECT 3256, oid FROM pg_policy WHERE polrelid = r.object
                  UNION ALL SELECT 2606, oid FROM pg_constraint WHERE conrelid = r.object AND contype = 'c') own(class, object)
            -- OFFSET keeps this an index lookup while the catalog has no statistics
            CROSS JOIN LATERAL (SELECT * FROM pg_depend WHERE classid = own.class AND objid = own.object OFFSET 0) d
           WHERE r.class = 1259 AND d.refclassid IN (1255, 1259) AND d.refobjid >= 16384 AND d.refobjid <> r.object
          UNION ALL SELECT classid, objid, true FROM pg_depend -- of identity columns
           WHERE r.class = 1259 AND r.fills AND refclassid = 1259 AND refobjid = r.object AND classid = 1259 AND deptype = 'i'
          UNION ALL SELECT d.classid, d.objid, true -- since PostgreSQL 17, a partition uses the identity of its root
            FROM pg_attribute, LATERAL (SELECT * FROM pg_depend WHERE refclassid = 1259 AND refobjid = pg_partition_root(attrelid) OFFSET 0) d
           WHERE r.class = 1259 AND r.fills AND attrelid = r.object AND attidentity <> '' AND d.classid = 1259 AND d.deptype = 'i'
          UNION ALL SELECT 1259, inhrelid, false FROM pg_inherits WHERE r.class = 1259 AND inhparent = r.object
          UNION ALL SELECT 1259, tgconstrrelid, false FROM pg_trigger
           WHERE r.class = 1259 AND tgrelid = r.object AND tgfoid IN (1646, 1647, 1650, 1651, 1652, 1653)
        ) n
      ),
      said(text) AS (
        SELECT concat(w.ev_action, w.ev_qual) FROM reached r JOIN pg_rewrite w ON r.class = 1259 AND w.ev_class = r.object
        UNION ALL SELECT concat(d.adbin) FROM reached r JOIN pg_attrdef d ON r.class = 1259 AND r.fills AND d.adrelid = r.object
        UNION ALL SELECT concat(q.polqual, q.polwithcheck) FROM reached r JOIN pg_policy q ON r.class = 1259 AND q.polrelid = r.object
        UNION ALL SELECT concat(c.conbin) FROM reached r JOIN pg_constraint c ON r.class = 1259 AND c.conrelid = r.object
        UNION ALL SELECT concat((SELECT typdefaultbin FROM pg_type WHERE oid = atttypid))
          FROM reached r, LATERAL (SELECT atttypid FROM pg_attribute WHERE attrelid = r.object AND NOT atthasdef OFFSET 0) a
         WHERE r.class = 1259 AND r.fills
      )
      SELECT DISTINCT c.oid FROM reached r JOIN pg_class c ON c.oid = r.object WHERE r.class = 1259 AND c.relkind = 'S'
      UNION ALL
      -- nextval and setval leave no dependency if their sequence is not a constant, as in nextval('s'::text)
      SELECT 1 FROM given, (SELECT WHERE NOT EXISTS (SELECT FROM said WHERE said.text ~ ':funcid (1574|1576|1765) [^{]*[{](?!CONST )')) s
       WHERE functions_known AND NOT EXISTS (SELECT FROM reached r JOIN pg_class c ON r.class = 1259 AND c.oid = r.object
                                              WHERE c.relpersistence = 't' AND c.relhastriggers)
          OR functions_known IS NOT NULL AND NOT EXISTS (SELECT FROM reached r JOIN pg_proc p ON r.class = 1255 AND p.oid = r.object
                                                          WHERE p.prolang > 13)
      UNION ALL
      SELECT 2 FROM named WHERE fills AND NOT EXISTS (SELECT FROM pg_class WHERE relname = relation OFFSET 0)
      UNION ALL
      SELECT DISTINCT asks.for_what FROM said
        JOIN (VALUES (3, ':funcid 2559 '), (4, ':funcid 1575 ')) asks(for_what, pattern) ON strpos(said.text, asks.pattern) > 0
    LOOP
      found := found || one.oid || ' ';
      complete := complete OR one.oid = 1;
      IF one.oid > 4 THEN
        BEGIN
          found := found || currval(one.oid::regclass);
        EXCEPTION WHEN OTHERS THEN NULL;
        END;
      END IF;
      found := found || ';';
    END LOOP;
    PERFORM set_config('enable_seqscan', scans, true), set_config('jit', compiled, true), set_config('search_path', path, true);
  EXCEPTION WHEN lock_not_available THEN complete := false;
  END;)sql";

// Reads pg_sequence, because a scan of pg_class would cost more with every table and index of the database.
constexpr std::string_view kEverywhere = R"sql(
  IF NOT complete THEN
    FOR one IN (SELECT oid FROM pg_catalog.pg_sequence s(oid)
     WHERE oid::pg_catalog.regclass::pg_catalog.text OPERATOR(pg_catalog.!~) '(^|[.])pgb_lastval$')sql";

// currval() locks the sequence until the transaction ends, so an open transaction reads only sequences it has locked.
constexpr std::string_view kLocked = R"sql(
       AND oid OPERATOR(pg_catalog.=) ANY (SELECT relation FROM pg_catalog.pg_locks
                                            WHERE pid OPERATOR(pg_catalog.=) pg_catalog.pg_backend_pid())))sql";

// Each try takes time. So outside a transaction, only this many sequences are tried without a sign of their use.
constexpr int kMaxTried = 1000;

constexpr std::string_view kEach = R"sql( LOOP
      BEGIN
        found := pg_catalog.concat(found, one.oid, ' ', pg_catalog.currval(one.oid::pg_catalog.regclass), ';');
      EXCEPTION WHEN OTHERS THEN NULL;
      END;
    END LOOP;
  END IF;)sql";

constexpr std::string_view kEnd = R"sql(
  PERFORM pg_catalog.set_config('lock_timeout', patience, true);
  OPEN numbers FOR SELECT found;
END $pgb$; FETCH ALL FROM pgb_numbers; CLOSE pgb_numbers; DISCARD SEQUENCES)sql";

void append_currval(std::string &sql, uint32_t sequence) {
    sql.append("pg_catalog.currval(").append(std::to_string(sequence)).append("::pg_catalog.oid::pg_catalog.regclass)");
}

template <class Number> bool take(std::string_view &text, Number &value, char end) {
    const auto read = std::from_chars(text.data(), text.data() + text.size(), value);
    const auto size = static_cast<size_t>(read.ptr - text.data());
    if (read.ec != std::errc() || size == text.size() || *read.ptr != end) {
        return false;
    }
    text.remove_prefix(size + 1);
    return true;
}

} // namespace

SequenceSearch plan_sequence_search(std::string_view sources, const CatalogFacts &facts) {
    std::vector<std::string> filled;
    std::vector<std::string> touched;
    std::vector<std::string> relations;
    std::vector<std::string> functions;
    std::vector<std::string> hiding;
    bool calls_unknown = false;
    bool lists_all = true;
    for_each_source(sources, [&](SourceKind kind, std::string_view name) {
        const bool known = facts.knows_all_behind(name);
        if (kind == SourceKind::hiding) {
            hiding.emplace_back(take_until(name, '.'));
        } else if (kind == SourceKind::called) {
            functions.emplace_back(name);
            const bool listed = facts.snapshot().functions.contains(CatalogSnapshot::key_of(name));
            calls_unknown |= !builtin_function_effects(name) && (!known || !listed);
        } else {
            relations.emplace_back(name);
            (kind == SourceKind::filled ? filled : touched).emplace_back(name);
            lists_all =
                lists_all && known && (facts.has_relation(name_without_schema(name)) || kind == SourceKind::touched);
        }
    });
    const SequenceUse use = facts.sequence_use_behind(relations, functions);
    const auto list = [](const std::vector<std::string> &own, const std::vector<std::string> &of_functions) {
        std::string text;
        for (const auto *names : {&own, &of_functions}) {
            for (const std::string &name : *names) {
                text.append(text.empty() ? "" : ", ").append(quote_literal(name));
            }
        }
        return text;
    };
    // With NULL the search is incomplete. With false it is incomplete if it meets a function.
    const char *functions_known = use.unnamed || calls_unknown ? "NULL::bool" : lists_all ? "true" : "false";
    SequenceSearch search{.asked = calls_unknown && facts.reads_sequence_values() ? SequenceReads::any : use.asked};
    search.sql.append(kSearch).append(list(filled, use.filled)).append(kTouched).append(list(touched, use.touched));
    search.sql.append(kHiding).append(list(hiding, {}));
    search.sql.append(kFunctionsKnown).append(functions_known).append(kReached);
    return search;
}

std::string search_sequences_query(const SequenceSearch &search, const SequenceValueSet &saved, bool in_transaction) {
    std::string sql(kBegin);
    if (!search.is_partial) {
        sql.append(search.sql);
    } else if (!in_transaction) {
        sql += fmt::format(
            "\n  IF EXISTS (SELECT FROM pg_catalog.pg_sequence OFFSET {}) THEN{} complete := false; END IF;", kMaxTried,
            search.sql);
    }
    sql.append(kEverywhere);
    if (in_transaction) {
        sql.append(kLocked);
    } else {
        std::string list;
        for (const SequenceValue &value : saved.current) {
            list.append(list.empty() ? "" : ",").append(std::to_string(value.sequence));
        }
        sql += fmt::format(" LIMIT {}) UNION SELECT pg_catalog.unnest('{{{}}}'::pg_catalog.oid[])", kMaxTried, list);
    }
    return sql.append(kEach).append(kEnd);
}

std::string safe_sequence_query(const std::vector<uint32_t> &sequences) {
    std::string sql(kBegin);
    for (const uint32_t sequence : sequences) {
        sql.append("\n  BEGIN\n    found := pg_catalog.concat(found, '")
            .append(std::to_string(sequence))
            .append(" ', ");
        append_currval(sql, sequence);
        sql.append(", ';');\n  EXCEPTION WHEN OTHERS THEN NULL;\n  END;");
    }
    return sql.append(kEnd);
}

std::string quick_sequence_query(const std::vector<uint32_t> &sequences) {
    std::string sql = "SELECT pg_catalog.set_config('lock_timeout', '100', true)";
    for (const uint32_t sequence : sequences) {
        append_currval(sql.append(", "), sequence);
    }
    return sql.append(", pg_catalog.lastval()");
}

std::optional<SavedSequenceValues> parse_quick_values(std::string_view text, const std::vector<uint32_t> &sequences) {
    SavedSequenceValues saved;
    int64_t value = 0;
    text.remove_prefix(std::min(text.size(), text.find(kNextColumn) + 1)); // skip the lock_timeout column
    for (const uint32_t sequence : sequences) {
        if (!take(text, value, kNextColumn)) {
            return std::nullopt;
        }
        saved.values.current.push_back({.sequence = sequence, .value = value});
    }
    if (!take(text, value, kNextColumn)) {
        return std::nullopt;
    }
    saved.values.last = value;
    return saved;
}

std::optional<SavedSequenceValues> parse_saved_values(std::string_view text) {
    SavedSequenceValues saved;
    text.remove_suffix(text.ends_with(kNextColumn) ? 1 : 0);
    while (!text.empty()) {
        uint32_t sequence = 0;
        if (!take(text, sequence, ' ')) {
            return std::nullopt;
        }
        int64_t value = 0;
        const bool values = !text.starts_with(';');
        if (values && !take(text, value, ';')) {
            return std::nullopt;
        }
        text.remove_prefix(values ? 0 : 1);
        if (sequence == kComplete) {
            saved.complete = true;
        } else if (sequence == kMissing) {
            saved.missing = true;
        } else if (sequence == kReadsLastval || sequence == kReadsCurrval) {
            saved.asked = std::max(saved.asked, sequence == kReadsLastval ? SequenceReads::last : SequenceReads::any);
        } else if (sequence == kProcess) {
            saved.process = value;
        } else if (sequence == kLast) {
            saved.values.last = value;
        } else {
            saved.sequences.push_back(sequence);
            if (values) {
                saved.values.current.push_back({.sequence = sequence, .value = value});
            }
        }
    }
    return saved;
}

namespace {

constexpr size_t kLongest = 4096;

void append_whole(std::string &sources, SourceKind kind, std::string_view name) {
    std::string one(1, static_cast<char>(kind));
    one.append(name).push_back('\0');
    add_sources(sources, one);
}

void append(std::string &sources, SourceKind kind, std::string_view name) {
    append_whole(sources, kind, name_without_schema(name));
}

// The role is part of the source, so that each role gets its own search.
void append_hiding(std::string &sources, std::string_view relation, const NameScope &scope) {
    std::string source = std::string(take_until(relation, '.')).append(".").append(scope.user);
    for (const char *name : {"session_authorization", "role"}) {
        if (const std::string *statement = scope.settings->find(name)) {
            source.append(" ").append(*statement);
        }
    }
    append_whole(sources, SourceKind::hiding, source);
}

void append_relation(std::string &sources, SourceKind kind, const std::string &name, NameScope scope) {
    const std::string_view bare = name_without_schema(name);
    const auto dots = std::ranges::count(name, '.');
    std::vector<std::string> candidates;
    if (dots == 1 && scope.snapshot != nullptr) {
        candidates = {name};
    } else if (dots == 0 && scope.settings != nullptr && std::ranges::count(scope.settings->schemas(), "$user") == 0) {
        candidates = scope.settings->schemas();
        std::ranges::for_each(candidates, [&name](std::string &schema) { schema.append(".").append(name); });
    }
    for (size_t i = 0; i < candidates.size(); i++) {
        const CatalogSnapshot::Index &relations = scope.snapshot->relations;
        const auto found = relations.find(candidates[i]);
        if (found == relations.end()) {
            continue;
        }
        if (const auto all = relations.find(bare); all == relations.end() || all->second == found->second) {
            break; // no other schema has the name
        }
        for (size_t earlier = 0; earlier <= i; earlier++) { // the snapshot may lack a table in an earlier schema
            append_whole(sources, kind, candidates[earlier]);
        }
        const auto exists = [&relations](const std::string &later) { return relations.contains(later); };
        if (std::any_of(candidates.begin() + static_cast<std::ptrdiff_t>(i) + 1, candidates.end(), exists)) {
            append_hiding(sources, candidates[i], scope);
        }
        return;
    }
    append_whole(sources, kind, bare);
}

} // namespace

std::string sources_of(const Classification &what, uint32_t effects, std::string_view text, LexRules rules,
                       NameScope scope) {
    std::string sources;
    for (const std::string &name : what.filled) {
        append_relation(sources, SourceKind::filled, name, scope);
    }
    if ((effects & kPinSequence) != 0) {
        const std::vector<std::string> named = sequences_named(text, rules);
        if (named.empty()) {
            return {}; // the sequence's name is a parameter, or is computed
        }
        for (const std::string &sequence : named) {
            append(sources, SourceKind::filled, sequence);
        }
    }
    if ((effects & (kOpaque | kRunsCode)) != 0 || sources.empty()) {
        for (const std::string &name : what.relations) {
            if (!std::ranges::contains(what.filled, name)) {
                append_relation(sources, SourceKind::touched, name, scope);
            }
        }
        for (const auto *names : {&what.functions, &what.builtins}) {
            for (const std::string &name : *names) {
                append(sources, SourceKind::called, name);
            }
        }
    }
    return sources;
}

bool add_sources(std::string &to, std::string_view more) {
    bool fits = true;
    while (!more.empty()) {
        const std::string_view one = more.substr(0, more.find('\0') + 1);
        more.remove_prefix(one.size());
        const size_t at = to.find(one);
        if (at == std::string::npos && to.size() + one.size() <= kLongest) {
            to.append(one);
        } else {
            fits = fits && at != std::string::npos;
        }
    }
    return fits;
}

void remove_source(std::string &sources, SourceKind kind, std::string_view name) {
    std::string one;
    append(one, kind, name);
    if (const size_t at = sources.find(one); at != std::string::npos) {
        sources.erase(at, one.size());
    }
}

const SequenceSources::Known *SequenceSources::find(const std::string &sources) const {
    const auto at = known_.find(sources);
    return at == known_.end() ? nullptr : &at->second;
}

void SequenceSources::learn(const std::string &sources, const SavedSequenceValues &saved) {
    if (known_.size() == kMaxEntries) {
        known_.clear();
    }
    const bool sure = saved.complete && saved.values.last && saved.values.current.size() == saved.sequences.size() &&
                      !unreliable_.contains(sources);
    known_[sources] = {.sequences = saved.sequences,
                       .complete = saved.complete,
                       .missing = saved.missing,
                       .sure = sure,
                       .asked = saved.asked};
}

void SequenceSources::confirm(const std::string &sources, const SequenceValueSet &values) {
    const auto at = known_.find(sources);
    if (at != known_.end() && at->second.complete && !at->second.sure && values.last &&
        values.current.size() == at->second.sequences.size()) {
        at->second.sure = !unreliable_.contains(sources);
    }
}

void SequenceSources::forget_if(const std::function<bool(std::string_view)> &has_changed) {
    std::erase_if(known_, [&has_changed](const auto &entry) {
        bool changed = false;
        for_each_source(entry.first,
                        [&](SourceKind, std::string_view name) { changed = changed || has_changed(name); });
        return changed;
    });
}

void SequenceSources::mark_unreliable(const std::string &sources) {
    if (unreliable_.size() == kMaxEntries) {
        unreliable_.clear();
    }
    unreliable_.insert(sources);
    if (const auto at = known_.find(sources); at != known_.end()) {
        at->second.sure = false;
    }
}

SequenceSaving SequenceSources::choose_costly_saving(const std::string &sources, SequenceReads asked) const {
    const auto at = costly_.find(sources);
    if (asked == SequenceReads::any || at == costly_.end() || at->second.count < kFullSavings) {
        return SequenceSaving::all;
    }
    return !at->second.some_lacked_last                                  ? SequenceSaving::last
           : at->second.some_had_last || asked != SequenceReads::nothing ? SequenceSaving::last_safely
                                                                         : SequenceSaving::nothing;
}

void SequenceSources::note_costly_saving(const std::string &sources, bool had_last) {
    if (costly_.size() == kMaxEntries) {
        costly_.clear();
    }
    Savings &savings = costly_[sources];
    savings.count = std::min(savings.count + 1, kFullSavings);
    (had_last ? savings.some_had_last : savings.some_lacked_last) = true;
}

bool SequenceReaders::is_known_reader(const ParameterSetRef &startup) const {
    return std::ranges::contains(asked_, startup);
}

void SequenceReaders::note_reader(const ParameterSetRef &startup) {
    if (!all_read() && !is_known_reader(startup)) {
        asked_.push_back(startup);
    }
}

} // namespace pgbalancer
