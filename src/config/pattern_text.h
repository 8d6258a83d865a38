// pattern_text.h: lists of regular expressions as configuration text, with pgpool's separators. Pure.
//
// Backslashes are written in the file as in the expression; the escapes of postgresql.conf do not apply (conf_reader.h,
// Setting::verbatim). \' is a quote.
#pragma once

#include "config/config.h"

#include <optional>
#include <string>
#include <string_view>
#include <variant>
#include <vector>

namespace pgbalancer {

// A value, or an error message that is phrased to follow the text in a sentence.
template <class T> using TextResult = std::variant<T, std::string>;

// Parses query patterns such as "a.*;b". \; is a semicolon inside a pattern. Empty items are skipped.
[[nodiscard]] TextResult<std::vector<std::string>> parse_query_patterns(std::string_view text);
std::string query_patterns_text(const std::vector<std::string> &patterns);

// Parses name patterns such as `get_.*, "f{1,2}"`, in the list syntax of list_text.h.
[[nodiscard]] TextResult<std::vector<std::string>> parse_name_patterns(std::string_view text);

// Parses "app[0-9]:standby, batch:1(0.5)": a pattern, then primary, standby or a node number, then an optional ratio.
[[nodiscard]] TextResult<std::vector<RedirectEntry>> parse_redirects(std::string_view text);
std::string redirects_text(const std::vector<RedirectEntry> &entries);

} // namespace pgbalancer
