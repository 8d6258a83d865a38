// value_text.h: parses and prints durations, sizes and comma-separated lists, as people write them. Pure.
//
// A list item that is empty, has space at an end or holds a comma or a double quote is written in double quotes, with
// double quotes doubled, as PostgreSQL writes identifiers.
#pragma once

#include <chrono>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace pgbalancer {

// Like with_plain_spaces(), but quick for the usual text in ASCII.
std::string without_unicode_spaces(std::string_view text, char quote);

// The unit of a bare number; a number with a unit of its own is accepted everywhere.
enum class DurationUnit : uint8_t { milliseconds, seconds };

// Parses a number, with an optional fraction, and a unit (ms, s, min, h or d; the default is `bare_unit`). Rounds to
// milliseconds. Returns nullopt if the text has another form or exceeds a century.
std::optional<std::chrono::milliseconds> parse_duration(std::string_view text, DurationUnit bare_unit);

// The shortest form in whole units: "0", "200ms", "90s", "2min".
std::string duration_text(std::chrono::milliseconds duration);

// Parses "10MB", "1.5 GB" or "100" (bytes). Units go up to TB and are powers of 1024, as in PostgreSQL. Fractions of a
// byte are dropped. Returns nullopt if the text is not a size, and UINT64_MAX if the size is too large.
std::optional<uint64_t> parse_bytes(std::string_view text);
// The shortest form in whole units: "0", "100", "256MB".
std::string size_with_unit(uint64_t bytes);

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
