// statement_rest.h: splits a Query's text into statements, and removes those that have already been answered.
//
// Pure. Meant for texts that the classifier has parsed, so they are not lexically doubtful (fingerprint.h).
#pragma once

#include "sql/fingerprint.h"

#include <cstddef>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

// Returns `sql` with its first `answered` statements replaced by spaces, so that error positions stay the same.
// Positions count UTF-8 characters if `utf8` is set, else bytes. Returns "" if no statement is left.
[[nodiscard]] std::string statement_rest(std::string_view sql, size_t answered, LexRules rules, bool utf8);

// Splits the whole text after each semicolon. Returns an empty vector if the text is lexically doubtful.
std::vector<std::string_view> split_statements(std::string_view sql, LexRules rules);

} // namespace pgbalancer
