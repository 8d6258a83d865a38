// list_text.h: comma-separated lists as configuration text. An item that is empty, has space at
// an end or holds a comma or a double quote is written in double quotes, with double quotes doubled, as PostgreSQL
// writes identifiers. Pure.
#pragma once

#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace pgbalancer {

// Parses a list: `a, "b,c"` has the items `a` and `b,c`. An empty text is an empty list. Returns nullopt if an unquoted
// item is empty, or a double quote is misplaced.
std::optional<std::vector<std::string>> parse_list(std::string_view text);
std::string list_text(const std::vector<std::string> &items);

// "name:word, name:word". A word is never quoted and has no colon; a name may have one.
using NamedWords = std::vector<std::pair<std::string, std::string>>;
std::optional<NamedWords> parse_named_words(std::string_view text);
std::string named_words_text(const NamedWords &pairs);

// For lists whose items have parts of their own. Splits the text at separators outside double quotes, and trims the
// pieces. Quotes are not checked here: an unbalanced quote makes its item malformed.
std::vector<std::string_view> split_unquoted(std::string_view text, char separator);
std::optional<std::string> unquoted(std::string_view item);
std::string quoted_if_needed(std::string_view item, std::string_view separators = ",");

} // namespace pgbalancer
