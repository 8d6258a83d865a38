// word_classifier.h: classifies the queries and row changes that the grammar cannot read. Pure.
//
// Servers have newer syntax than the grammar. But whatever its syntax, a query runs only the code behind its names. So
// each name counts as all that it may be, and the catalog says what it is. sql/classifier.h declares the other uses of
// word_classifier.cpp.
#pragma once

#include "sql/classification.h"
#include "sql/fingerprint.h"

#include <optional>
#include <string_view>

namespace pgbalancer {

// Returns a result with `by_words`, without the routing hint. It has at least the effects and names that a parser would
// find. Returns nullopt unless every statement is a query, INSERT, UPDATE, DELETE or MERGE. Also returns nullopt if the
// words alone show state that only a probe can judge, as SELECT INTO does.
[[nodiscard]] std::optional<Classification> classify_query_words(std::string_view sql, LexRules rules);

// Returns what to look up in the catalog for such a result. A word before a parenthesis may be a key word or an alias,
// so it is a call only if the catalog has the function. That does not hold for a name with a schema. Nor does it for a
// name that begins with pg_, as all newer builtin functions with session state do.
[[nodiscard]] Classification with_optional_calls(Classification words);

} // namespace pgbalancer
