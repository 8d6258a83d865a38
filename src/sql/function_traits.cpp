// function_traits.cpp: decides what a user's function does by itself, from its declaration and its text. Pure.
#include "sql/catalog_graph.h"

#include "common/text.h"
#include "sql/classifier.h"

#include <algorithm>
#include <cctype>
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

// A function with one of these in its text, even in a literal, is opaque if it has dynamic SQL or another language than
// SQL or PL/pgSQL. It needs the primary in any case, even if it is declared stable or immutable.
constexpr std::string_view kSessionWords[] = {"set_config", "advisory_lock", "setseed", "dblink"};
constexpr std::string_view kSequenceWords[] = {"currval", "lastval"};
// A function with one of these in its text may return different results on different nodes.
constexpr std::string_view kNodeWords[] = {
    "pg_stat",
    "pg_locks",
    "pg_is_in_recovery",
    "pg_backend_pid",
    "pg_postmaster",
    "pg_last_",
    "pg_xact",
    "pg_current_",
    "txid_",
    "inet_server",
    "inet_client",
    "hot_standby",
    "transaction_read_only",
    "transaction_isolation",
    "pg_settings",
};

constexpr std::string_view kDefiningCommands[] = {"create", "alter", "import"};
constexpr std::string_view kModifiers[] = {"or",        "replace",      "unlogged", "unique", "constraint",
                                           "recursive", "materialized", "event",    "foreign"};
constexpr std::string_view kObjectKinds[] = {"table",   "view",     "index",     "function",  "procedure",
                                             "trigger", "rule",     "policy",    "type",      "domain",
                                             "cast",    "operator", "aggregate", "extension", "schema"};

bool is_listed(std::span<const std::string_view> list, std::string_view word) {
    return std::ranges::find(list, word) != list.end();
}

bool contains_any(std::string_view text, std::span<const std::string_view> parts) {
    return std::ranges::any_of(parts, [text](std::string_view part) { return text.find(part) != std::string::npos; });
}

// Returns all words of the text, including those in literals, because EXECUTE and other languages keep their SQL there.
std::vector<std::string_view> every_word(std::string_view text) {
    const auto is_part = [](unsigned char c) { return c >= 0x80 || std::isalnum(c) != 0 || c == '_'; };
    std::vector<std::string_view> words;
    while (!text.empty()) {
        const auto length = static_cast<size_t>(std::ranges::find_if_not(text, is_part) - text.begin());
        if (length > 0) {
            words.push_back(text.substr(0, length));
        }
        text.remove_prefix(std::max<size_t>(length, 1));
    }
    return words;
}

bool has_defining_command(const std::vector<std::string_view> &words) {
    bool in_command = false;
    for (const std::string_view word : words) {
        if (in_command && is_listed(kObjectKinds, word)) {
            return true;
        }
        in_command = is_listed(kDefiningCommands, word) || (in_command && is_listed(kModifiers, word));
    }
    return false;
}

// Whether the words look like a direct read of a sequence, as in SELECT last_value FROM a_sequence.
bool reads_sequence(const std::vector<std::string_view> &words) {
    return std::ranges::adjacent_find(words, [](std::string_view word, std::string_view next) {
               return word.ends_with("_value") && next == "from";
           }) != words.end();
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
    if (traits.is_volatile) {
        verdict.effects = known && name != "set_limit" ? kVolatile : kOpaque;
        const bool has_no_settings = traits.extension == "pgcrypto" || traits.extension == "uuid-ossp";
        verdict.effects |= traits.library && !has_no_settings ? kPinLoad : kNoEffect;
    } else if (traits.stable) {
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
    const bool sets_by_update = std::ranges::find(body.written, "pg_settings") != body.written.end();
    return (body.effects & kOpaque) != 0 || sets_by_update || body.ddl_scope != DdlScope::none ||
           (body.uses_unnamed_tables && (traits.is_volatile || has_session_word));
}

FunctionEffects classify_source(const FunctionTraits &traits, std::string_view text) {
    const std::string lowered = lower_case(text);
    const std::vector<std::string_view> words = every_word(lowered);
    FunctionEffects verdict;
    Classification &body = verdict.body;
    if (traits.sql) {
        body = classify_body(text);
    }
    // The end of a literal with \' depends on the caller's standard_conforming_strings, so the scan may be wrong.
    body.effects |= traits.is_volatile && text.find("\\'") != std::string_view::npos ? kOpaque : kNoEffect;
    body.uses_unnamed_tables |= !traits.sql;
    const bool has_session_word = contains_any(lowered, kSessionWords);
    if (leaves_state(traits, body, has_session_word)) {
        verdict.effects = kOpaque;
    } else if (traits.is_volatile || has_session_word) {
        verdict.effects = kRunsCode;
    } else if (contains_any(lowered, kNodeWords) || reads_sequence(words)) {
        verdict.effects = kNodeBound;
    } else if (traits.stable) {
        verdict.effects = kNow;
    }
    verdict.settings = setting_calls_in(text);
    verdict.effects |= (body.effects & kPinSequence) | (verdict.settings.resets.empty() ? kNoEffect : kResetsInside);
    if (verdict.settings.keeps_state && (verdict.effects & (kOpaque | kRunsCode)) != 0) {
        verdict.effects |= kOpaque | kPinSession;
    }
    if (contains_any(lowered, kSequenceWords)) {
        verdict.effects |= kRunsCode | kPinSequence | kReadsSequenceState;
    }
    const auto calls = std::ranges::count(words, "nextval") + std::ranges::count(words, "setval");
    verdict.sequences.filled = calls > 0 ? sequences_named(text, {}) : std::vector<std::string>();
    // An SQL-standard body has no text.
    verdict.sequences.unnamed =
        text.empty() || body.uses_unnamed_tables || std::ssize(verdict.sequences.filled) < calls;
    verdict.sequences.asked = sequence_reads_in(lowered);
    if (verdict.sequences.asked == SequenceReads::any) {
        std::ranges::move(sequences_named(text, {}, true), std::back_inserter(verdict.sequences.filled));
    }
    verdict.creates_objects = has_defining_command(words);
    if (body.uses_unnamed_tables) {
        body.functions.insert(body.functions.end(), words.begin(), words.end());
        for (const std::string_view word : every_word(text)) {
            body.functions.emplace_back(word); // a quoted name keeps its case
        }
        sort_unique(body.functions);
    }
    // PostgreSQL lets only volatile functions write.
    verdict.reads_unknown_tables = body.uses_unnamed_tables;
    verdict.changes_unknown_tables =
        traits.is_volatile && (body.uses_unnamed_tables || body.ddl_scope != DdlScope::none);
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
        if (word.starts_with(kExtension)) {
            in_extension = true;
            extension = word.substr(kExtension.size());
        }
    }
}

bool FunctionTraits::has_known_extension() const { return is_listed(kKnownExtensions, extension); }

bool creates_objects(std::string_view text) { return has_defining_command(every_word(lower_case(text))); }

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
