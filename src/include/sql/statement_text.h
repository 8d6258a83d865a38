// statement_text.h: reads from a text's tokens, without parsing: its routing hint, its number of parameters, and where
// its statements end. Pure.
//
// Splitting is meant for texts that the classifier has parsed, so they are not lexically doubtful (fingerprint.h).
#pragma once

#include "sql/classification.h"
#include "sql/fingerprint.h"

#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

struct HintValue {
    RoutingHint hint = RoutingHint::none;
    uint16_t node = 0;         // set if `hint` is RoutingHint::node
    std::string_view ticket{}; // if not empty, `hint` is RoutingHint::none

    bool any() const { return hint != RoutingHint::none || !ticket.empty(); }
};

// Returns the first hint in the comments before the first token; other comments are ignored. The hints are:
//   /*NO LOAD BALANCE*/           pgpool's way to choose the primary
//   /*+ pgbalancer: primary */    or standby, or node=N with N up to 65535, or ticket=TEXT
// Case and white space around the words do not matter.
[[nodiscard]] HintValue routing_hint(std::string_view sql);

// Returns the highest N of any $N in the text, or 0 if there is none or the text is lexically doubtful. Pure.
[[nodiscard]] uint32_t parameter_count(std::string_view sql, LexRules rules);

// Returns the position after the first `count` statements and their semicolon, or 0 if no statement follows there.
[[nodiscard]] size_t end_of_statements(std::string_view sql, size_t count, LexRules rules);
// Returns `sql` with its first `answered` statements replaced by spaces, so that error positions stay the same.
// Positions count UTF-8 characters if `utf8` is set, else bytes. Returns "" if no statement is left.
[[nodiscard]] std::string statement_rest(std::string_view sql, size_t answered, LexRules rules, bool utf8);

inline constexpr size_t kMaxShownStatementBytes = 1024;

// Returns the text for a list or the log: on one line, without comments, and with ? for each constant. A list of
// constants becomes "?, ...". Takes any text; the result ends in "..." if the rest is too long or lexically doubtful.
// Names stay as they are, so the result may have control characters and invalid UTF-8.
[[nodiscard]] std::string without_constants(std::string_view sql, LexRules rules);

// Splits the whole text after each semicolon. Returns an empty vector if the text is lexically doubtful.
std::vector<std::string_view> split_statements(std::string_view sql, LexRules rules);

} // namespace pgbalancer
