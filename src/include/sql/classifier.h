// classifier.h: computes a text's Classification. Pure: no catalog, no connection, no state. Usable in any process.
//
// The classifier parses the text's canonical form, so texts with the same fingerprint get the same Classification. A
// text gets kind `unknown` if it has doubtful tokens or syntax newer than the grammar, or is too long or too deeply
// nested. Such a text counts as able to do anything that a probe could find. A parse costs 10 to 100 µs, or some
// milliseconds for the longest texts; statement_cache.h avoids that cost.
#pragma once

#include "sql/classification.h"
#include "sql/fingerprint.h"

#include <algorithm>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

// The effects of a text of kind `unknown`.
constexpr uint32_t kUnknownEffects = kOpaque | kSetsSetting | kMayUnpin | kTransactionControl | kResetsInside;

[[nodiscard]] Classification classify_text(std::string_view sql, LexRules rules);
// Returns kind `unknown`, with the text's routing hint.
[[nodiscard]] Classification classify_unparsed(std::string_view sql);

// Brings a list of names into the form that a Classification has: sorted and without repetitions.
template <class Names> void sort_unique(Names &names) {
    std::ranges::sort(names);
    names.erase(std::ranges::unique(names).begin(), names.end());
    names.shrink_to_fit();
}

constexpr std::string_view name_without_schema(std::string_view name) { return name.substr(name.rfind('.') + 1); }

// -- Classification from tokens, without the grammar (word_classifier.cpp).
//
// For the bodies of functions and DO blocks, and for statements that the grammar cannot read. The result errs on the
// safe side: every identifier counts as a relation and a type, and every identifier before a parenthesis as a function.
// Names have no schema. Only the names and the members about changes are filled in, and `by_words` is set. Pure.

// Classifies a text of statements that a client has sent.
[[nodiscard]] Classification classify_words(std::string_view sql, LexRules rules);
// Classifies the body of an SQL or PL/pgSQL function. Also sets `filled` and the body's own `effects`: kOpaque if it
// may leave state in the session, kPinSequence if it advances a sequence.
[[nodiscard]] Classification classify_body(std::string_view body);
// Classifies a DO statement. Any block that is not dollar-quoted PL/pgSQL counts as DDL with dynamic SQL.
[[nodiscard]] Classification classify_block(std::string_view statement);
// The static DDL statements of a DO block, which the grammar can read, and the remaining code. `ddl` may be empty.
struct BlockParts {
    std::string ddl;
    std::string rest;
};
[[nodiscard]] BlockParts split_block(std::string_view statement);

// What a function's text, in any language, does with settings (setting_calls.cpp). Names are in lower case.
struct SettingCalls {
    std::vector<std::string> sets;   // custom settings, which have a dot in their name
    std::vector<std::string> resets; // "all" if the name is computed
    // The text leaves state that no probe finds: a setting whose name is computed, a random seed, a dblink connection.
    bool keeps_state = false;
};
[[nodiscard]] SettingCalls setting_calls_in(std::string_view text);

// -- What is known without a catalog about the names in pg_catalog (builtin_names.cpp).
//
// Generated from PostgreSQL 15 (make_builtin_names.sh), plus the functions that only other versions have. A name that
// is missing here counts as unknown, which is the cautious answer. Constant data, pure functions.

// Returns the effects of calling any overload of this builtin function (kNoEffect for most immutable and stable ones),
// or nullopt if the name is not builtin. Names are case-sensitive, because the parser has already folded them.
[[nodiscard]] std::optional<uint32_t> builtin_function_effects(std::string_view name);
// Whether this builtin function runs a query or reads relations that its arguments name, as query_to_xml() does.
[[nodiscard]] bool builtin_runs_queries(std::string_view name);
// Whether a builtin function or type of this name looks objects up in the catalog, as to_regclass() and regclass do.
[[nodiscard]] bool builtin_reads_catalog(std::string_view name);
// Whether a builtin setting, named in lower case, depends only on the session, the catalog or the server's build.
[[nodiscard]] bool is_same_on_all_nodes(std::string_view setting);
[[nodiscard]] bool is_builtin_operator(std::string_view name);
// Also returns true for the pseudo-types that only CREATE TABLE accepts (serial …).
[[nodiscard]] bool is_builtin_type(std::string_view name);
// Returns the effects of reading this pg_catalog relation: kNodeBound if it differs between nodes or server processes.
[[nodiscard]] uint32_t builtin_relation_effects(std::string_view name);

// A 32-bit hash (FNV-1a) of a column's or field's name. All non-ASCII names have the same hash,
// because their bytes depend on the client's encoding. At worst, a collision makes a harmless statement count as
// opaque.
constexpr uint32_t attribute_hash(std::string_view name) {
    uint32_t hash = 2166136261U;
    for (const char c : name) {
        if (static_cast<unsigned char>(c) >= 0x80) {
            return 0;
        }
        hash = (hash ^ static_cast<unsigned char>(c)) * 16777619U;
    }
    return hash;
}

} // namespace pgbalancer
