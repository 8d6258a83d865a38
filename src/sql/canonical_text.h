// canonical_text.h: the token stream that a fingerprint stands for, as a text for the parser.
//
// Each literal is replaced by a fixed constant of its kind, and repetitions are folded (token_folder.h). So the parse
// tree, and with it the Classification, depends only on the fingerprint's tokens. The resulting text is also short and
// free of backslash escapes, and its nesting is measured before any code recurses over it. Pure.
#pragma once

#include "sql/fingerprint.h"

#include <cstddef>
#include <optional>
#include <string>
#include <string_view>

namespace pgbalancer {

struct CanonicalText {
    // Empty if `too_long` is set, which means that more than kMostTokens tokens remain after folding.
    std::string text;
    bool too_long = false;
    // An upper bound for the stack that the parse tree's depth needs, in units of about two kilobytes. An operator
    // counts one, a level of parentheses four. Lists (of values, of AND and OR, of statements) do not nest or count.
    size_t nesting = 0;
};

// Bounds the time for parsing one text, during which the process does nothing else.
constexpr size_t kMostTokens = 8000;

// Returns nullopt if the text is lexically doubtful, exactly when fingerprint() does.
[[nodiscard]] std::optional<CanonicalText> canonical_text(std::string_view sql, LexRules rules);

} // namespace pgbalancer
