// function_traits.cpp: decides what a user's function does by itself, from its declaration and its text. Pure.
#include "sql/catalog/catalog_graph.h"

#include "common/text.h"
#include "sql/classifier.h"
#include "sql/ddl_change.h"
#include "sql/statement_text.h"
#include "sql/text/token_reader.h"
#include "sql/text/word_search.h"

#include <algorithm>
#include <iterator>
#include <span>
#include <string>
#include <vector>

namespace pgbalancer {

namespace {

// The C functions of these extensions leave no state in the session. Except for dblink and postgis_topology, they use
// only tables that the statement names.
constexpr std::string_view kKnownExtensions[] = {
    "adminpack",
    "amcheck",
    "bloom",
    "btree_gin",
    "btree_gist",
    "citext",
    "cube",
    "dblink",
    "earthdistance",
    "file_fdw",
    "fuzzystrmatch",
    "hstore",
    "intarray",
    "lo",
    "ltree",
    "moddatetime",
    "pageinspect",
    "pg_buffercache",
    "pg_freespacemap",
    "pg_prewarm",
    "pg_stat_statements",
    "pg_trgm",
    "pg_visibility",
    "pg_walinspect",
    "pgcrypto",
    "pgrowlocks",
    "pgstattuple",
    "postgis",
    "postgis_raster",
    "postgis_sfcgal",
    "postgis_topology",
    "postgres_fdw",
    "seg",
    "sslinfo",
    "tcn",
    "unaccent",
    "uuid-ossp",
    "vector",
};

// These C functions of TimescaleDB are volatile, but leave no state, and change at most TimescaleDB's own catalog. The
// first three only mark a query for gap filling. Older versions put the others on hypertables as triggers.
constexpr std::string_view kHarmlessInTimescale[] = {"time_bucket_gapfill", "locf", "interpolate", "insert_blocker",
                                                     "continuous_agg_invalidation_trigger"};

// A function with one of these in its text, even in a literal, is opaque if it has dynamic SQL or another language than
// SQL or PL/pgSQL. It needs the primary in any case, even if it is declared stable or immutable.
constexpr std::string_view kSessionWords[] = {"set_config", "advisory_lock", "setseed", "dblink"};
constexpr std::string_view kSequenceWords[] = {"currval", "lastval"};
// The key words and the literals for the start of the transaction.
constexpr std::string_view kTimeWords[] = {"current_date", "current_time",   "current_timestamp",
                                           "localtime",    "localtimestamp", "now",
                                           "today",        "tomorrow",       "yesterday"};

constexpr std::string_view kDefiningCommands[] = {"create", "alter", "import"};
constexpr std::string_view kModifiers[] = {"or",        "replace",      "unlogged", "unique", "constraint",
                                           "recursive", "materialized", "event",    "foreign"};
constexpr std::string_view kObjectKinds[] = {"table",   "view",     "index",     "function",  "procedure",
                                             "trigger", "rule",     "policy",    "type",      "domain",
                                             "cast",    "operator", "aggregate", "extension", "schema"};

bool is_listed(std::span<const std::string_view> list, std::string_view word) {
    return std::ranges::contains(list, word);
}

bool contains_any(std::string_view text, std::span<const std::string_view> parts) {
    return std::ranges::any_of(parts, [text](std::string_view part) { return text.contains(part); });
}

// One character may stand before a command: the letter of an escape such as \n, or a byte of a parameter's length.
bool is_command(std::span<const std::string_view> commands, std::string_view word) {
    return is_listed(commands, word) || is_listed(commands, word.substr(1));
}

bool has_defining_command(const std::vector<std::string_view> &words) {
    bool in_command = false;
    for (const std::string_view word : words) {
        if (in_command && is_listed(kObjectKinds, word)) {
            return true;
        }
        in_command = is_command(kDefiningCommands, word) || (in_command && is_listed(kModifiers, word));
    }
    return false;
}

// Whether a call of current_setting() may name a builtin setting that differs between nodes. `text` is in lower case.
bool shows_setting_of_node(std::string_view text) {
    for (TokenReader tokens(text); tokens.seek("current_setting");) {
        if (!tokens.take("(") && !tokens.take("\"", "(")) {
            continue;
        }
        while (tokens.take("(")) {
        }
        const bool is_literal = tokens.next_tolerant().text.starts_with('\'');
        const std::string_view name = tokens.rest().substr(0, tokens.rest().find('\''));
        if (!is_literal || (!name.contains('.') && !is_same_on_all_nodes(name))) {
            return true;
        }
    }
    return false;
}

// Whether a text takes locks that last until COMMIT. PostgreSQL refuses FOR UPDATE in a function that is not volatile,
// unless it inlines the function.
bool takes_locks(const std::vector<std::string_view> &words) {
    static constexpr std::string_view kBefore[] = {"for", "key"};
    static constexpr std::string_view kStrengths[] = {"update", "share"};
    const auto is_clause = [](std::string_view first, std::string_view second) {
        return is_listed(kBefore, first) && is_listed(kStrengths, second);
    };
    const auto is_function = [](std::string_view word) { return word.find("advisory_xact_lock") != word.npos; };
    return std::ranges::adjacent_find(words, is_clause) != words.end() || std::ranges::any_of(words, is_function);
}

// Returns what keeps a call of a non-volatile function on the primary. The builtins in its text have the same effects
// as in a statement. In dynamic SQL, any word may be called.
uint32_t routing_effects(const FunctionTraits &traits, const Classification &body, std::string_view lowered,
                         const std::vector<std::string_view> &words) {
    uint32_t effects = traits.stable && body.uses_unnamed_tables ? kNow : body.effects & kNow;
    for (const std::string &name : body.functions) {
        effects |= builtin_function_effects(name).value_or(kNoEffect);
    }
    for (const std::string_view word : words) {
        effects |= builtin_relation_effects(word) | (is_listed(kTimeWords, word) ? kNow : kNoEffect) |
                   (body.uses_unnamed_tables ? builtin_function_effects(word).value_or(kNoEffect) : kNoEffect);
    }
    effects |= body.uses_unnamed_tables && std::ranges::count(words, "last_value") != 0 ? kNodeBound : kNoEffect;
    effects |= (effects & kShowsSetting) != 0 && shows_setting_of_node(lowered) ? kNodeBound : kNoEffect;
    return (effects & (kVolatile | kNodeBound | kNow)) | (takes_locks(words) ? kLocks : kNoEffect);
}

// Whether a compiled function keeps state in the server process that no probe finds. A user's own library may keep any.
bool keeps_state(const FunctionTraits &traits, std::string_view name) {
    return (traits.library && traits.is_volatile && !traits.in_extension) ||
           (traits.extension == "dblink" && name.starts_with("dblink_connect")) ||
           (traits.extension == "isn" && name == "isn_weak");
}

FunctionEffects classify_compiled(const FunctionTraits &traits, std::string_view name) {
    const bool known = traits.has_known_extension();
    FunctionEffects verdict;
    if (traits.extension == "timescaledb" && is_listed(kHarmlessInTimescale, name)) {
        return verdict;
    }
    // A real-time continuous aggregate reads its materialized rows up to this time, and its hypertable after it.
    verdict.is_watermark = traits.extension == "timescaledb" && name == "cagg_watermark";
    if (traits.is_volatile) {
        verdict.effects = known && name != "set_limit" ? kVolatile : kOpaque;
        verdict.is_unreadable = !known;
        const bool has_no_settings = traits.extension == "pgcrypto" || traits.extension == "uuid-ossp";
        verdict.effects |= traits.library && !has_no_settings ? kPinLoad : kNoEffect;
    } else if (traits.stable && !known) {
        verdict.effects = kNow;
    }
    const bool may_use_tables = !known || traits.extension == "dblink" || traits.extension == "postgis_topology";
    verdict.reads_unknown_tables = may_use_tables && (traits.is_volatile || traits.stable);
    verdict.changes_unknown_tables = may_use_tables && traits.is_volatile;
    return verdict;
}

// Whether a function's own statements may leave state in the session. PostgreSQL lets a non-volatile function run only
// queries, so its dynamic SQL counts only if its text has one of kSessionWords.
bool leaves_state(const FunctionTraits &traits, const Classification &body, bool has_session_word) {
    const bool sets_by_update = std::ranges::contains(body.written, "pg_settings");
    return (body.effects & kOpaque) != 0 || sets_by_update || body.ddl_scope != DdlScope::none ||
           (body.uses_unnamed_tables && (traits.is_volatile || has_session_word));
}

// Moves the names that dynamic SQL computes from the verdict's body into its patterns.
void take_computed_names(const StaticBody &source, FunctionEffects &verdict) {
    for (const ComputedName &name : source.names) {
        const bool is_written = std::erase(verdict.body.written, name.placeholder) > 0;
        std::erase(verdict.body.filled, name.placeholder);
        (is_written ? verdict.computed_writes : verdict.computed_reads).push_back(name.pattern);
    }
}

// Sets the two members that only advice uses.
void judge_for_advice(const FunctionTraits &traits, std::string_view lowered,
                      const std::vector<std::string_view> &words, FunctionEffects &verdict) {
    static constexpr std::string_view kNotInStable[] = {"call",    "copy",   "create",   "delete", "drop",   "execute",
                                                        "explain", "insert", "lock",     "merge",  "notify", "set",
                                                        "share",   "show",   "truncate", "update"};
    static constexpr std::string_view kTemporary[] = {"pg_temp", "temp", "temporary"};
    const auto has_any = [&words](const auto &list) { return std::ranges::find_first_of(words, list) != words.end(); };
    if (!traits.is_volatile || contains_any(lowered, kSessionWords)) {
        return;
    }
    // A function such as max(n) + 1 numbers new rows, so it must see those of the calling statement.
    static constexpr std::string_view kLastNumber[] = {"count", "limit", "max", "order"};
    const bool numbers_rows = has_any(kLastNumber) && lowered.contains('+');
    const bool is_random = std::ranges::count(words, "tablesample") > 0;
    verdict.only_reads = verdict.effects == kRunsCode && !numbers_rows && !is_random && !has_any(kNotInStable) &&
                         (routing_effects(traits, verdict.body, lowered, words) & ~kNow) == 0;
    verdict.is_unreadable = verdict.body.uses_unnamed_tables && (verdict.body.effects & kOpaque) == 0 &&
                            (verdict.effects & (kPinSession | kResetsInside)) == 0 && verdict.settings.sets.empty() &&
                            !has_any(kTemporary) && !lowered.contains("'set ");
}

FunctionEffects classify_source(const FunctionTraits &traits, std::string_view text) {
    const std::string lowered = lower_case(text);
    const std::vector<std::string_view> words = every_word(lowered);
    FunctionEffects verdict;
    Classification &body = verdict.body;
    if (traits.sql) {
        body = classify_body(text);
    }
    // A function that is not volatile is trusted with any dynamic SQL.
    const auto source = body.uses_unnamed_tables && traits.is_volatile ? with_static_sql(text) : std::nullopt;
    if (source) {
        body = classify_body(source->text);
        take_computed_names(*source, verdict);
    }
    const std::string_view code = source ? std::string_view(source->text) : text;
    // The end of a literal with \' depends on the caller's standard_conforming_strings, so the scan may be wrong.
    body.effects |= traits.is_volatile && text.contains("\\'") ? kOpaque : kNoEffect;
    body.uses_unnamed_tables |= !traits.sql;
    const bool has_session_word = contains_any(lowered, kSessionWords);
    if (leaves_state(traits, body, has_session_word)) {
        verdict.effects = kOpaque;
    } else if (traits.is_volatile || has_session_word) {
        verdict.effects = kRunsCode;
    } else {
        verdict.effects = routing_effects(traits, body, lowered, words);
    }
    verdict.settings = setting_calls_in(code);
    verdict.effects |= (body.effects & kPinSequence) | (verdict.settings.resets.empty() ? kNoEffect : kResetsInside);
    if (verdict.settings.keeps_state && (verdict.effects & (kOpaque | kRunsCode)) != 0) {
        verdict.effects |= kOpaque | kPinSession;
    }
    const std::string with_dynamic_sql = source ? lowered + ' ' + lower_case(code) : lowered;
    if (contains_any(with_dynamic_sql, kSequenceWords)) {
        verdict.effects |= kRunsCode | kPinSequence | kReadsSequenceState;
    }
    const auto calls = std::ranges::count(words, "nextval") + std::ranges::count(words, "setval");
    verdict.sequences.filled = calls > 0 ? sequences_named(code, {}) : std::vector<std::string>();
    // An SQL-standard body has no text.
    verdict.sequences.unnamed = text.empty() || body.uses_unnamed_tables || (source && !source->names.empty()) ||
                                std::ssize(verdict.sequences.filled) < calls;
    verdict.sequences.asked = sequence_reads_in(with_dynamic_sql);
    if (verdict.sequences.asked == SequenceReads::any) {
        std::ranges::move(sequences_named(code, {}, true), std::back_inserter(verdict.sequences.filled));
    }
    verdict.creates_objects = has_defining_command(words);
    judge_for_advice(traits, lowered, words, verdict);
    if (body.uses_unnamed_tables) {
        body.functions.insert(body.functions.end(), words.begin(), words.end());
        for (const std::string_view word : every_word(text)) {
            body.functions.emplace_back(word); // a quoted name keeps its case
        }
        sort_unique(body.functions);
    }
    // PostgreSQL lets only volatile functions write.
    verdict.reads_unknown_tables = body.uses_unnamed_tables || is_listed(words, "lo_get");
    verdict.changes_unknown_tables =
        traits.is_volatile && (body.uses_unnamed_tables || body.ddl_scope != DdlScope::none);
    verdict.effects |= verdict.changes_unknown_tables && changes_roles(text) ? kChangesRoles : kNoEffect;
    return verdict;
}

} // namespace

FunctionTraits::FunctionTraits(std::string_view words) {
    constexpr std::string_view kExtension = "extension=";
    while (!words.empty()) {
        const std::string_view word = take_until(words, ' ');
        is_volatile |= word == "volatile";
        stable |= word == "stable";
        compiled |= word == "compiled";
        sql |= word == "sql";
        system |= word == "system";
        library |= word == "library";
        support |= word == "support";
        attribute |= word == "attribute";
        trigger |= word == "trigger";
        if (word.starts_with(kExtension)) {
            in_extension = true;
            extension = word.substr(kExtension.size());
        }
    }
}

bool FunctionTraits::has_known_extension() const { return is_listed(kKnownExtensions, extension); }

bool creates_objects(std::string_view text) {
    WordSearch search(text, {"cre", "lte", "mpo"}); // parts of kDefiningCommands
    for (std::string_view word; !(word = search.next()).empty();) {
        if (word.size() <= 7 && is_command(kDefiningCommands, lower_case(word))) {
            search.charge(WordSearch::kWindow);
            const std::string_view command(word.begin(), text.end());
            if (has_defining_command(every_word(lower_case(command.substr(0, WordSearch::kWindowBytes))))) {
                return true;
            }
        }
    }
    return search.gave_up();
}

bool changes_roles(std::string_view text) {
    static constexpr std::string_view kDefinitions[] = {"create", "alter", "drop"};
    static constexpr std::string_view kRoles[] = {"role", "user", "group"};
    static constexpr std::string_view kGrants[] = {"grant", "revoke"};
    const std::string lowered = lower_case(text);
    bool defines = false;
    bool grants = false; // only a grant of a role has no ON
    for (const std::string_view word : every_word(lowered)) {
        if ((defines && is_listed(kRoles, word)) || (grants && (word == "to" || word == "from"))) {
            return true;
        }
        defines = is_command(kDefinitions, word);
        grants = is_command(kGrants, word) || (grants && word != "on");
    }
    return false;
}

FunctionEffects classify_function(const FunctionTraits &traits, std::string_view name, std::string_view text) {
    // Ignore support functions of indexes and the planner: they often declare no volatility, and so look volatile.
    if (traits.support && !keeps_state(traits, name)) {
        return {};
    }
    FunctionEffects verdict =
        traits.compiled || traits.system ? classify_compiled(traits, name) : classify_source(traits, text);
    if (keeps_state(traits, name)) {
        verdict.effects = kPinSession | kVolatile;
    }
    return verdict;
}

} // namespace pgbalancer
