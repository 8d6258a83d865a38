// text.h: small helpers for text that comes from users or peers: words, numbers, times and regular expressions.
//
// Bytes are treated as ASCII in every locale. Pure; any process.
#pragma once

#include "common/result.h"

#include <charconv>
#include <cstddef>
#include <cstdint>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <type_traits>
#include <vector>

namespace pgbalancer {

class SecretText;

// ---- Words and characters ----

bool is_space(char c);
char lower(char c);
std::string_view trimmed(std::string_view text);
bool equals_ignoring_case(std::string_view a, std::string_view b);
std::string lower_case(std::string_view text);

// Removes and returns the text before the first `end`, and drops that character. Takes all of `text` if it has no
// `end`.
std::string_view take_until(std::string_view &text, char end);

// The text as it may be shown on a terminal: control characters replaced, the length bounded.
std::string printable(std::string_view text);

// Returns the shortest text without an exponent that parses back to the same number.
std::string decimal_text(double value);

// Returns the size in bytes of the UTF-8 character at the start of `text`, or 0 if it is invalid. Overlong forms and
// similar errors are left to the program that displays the text.
size_t utf8_character_size(std::string_view text);

bool has_control_character(std::string_view text);

// Fits a sentence into `max_bytes` bytes: returns it unchanged, or its first words followed by "...".
std::string shortened(std::string_view text, size_t max_bytes);

// Copies text so that it can neither end its line nor control a terminal. Line ends and tabs become blanks. Other
// control characters (including U+0080 to U+009F) and invalid UTF-8 are written as \xNN. Copies as much as fits, and
// returns the number of bytes written.
size_t copy_visible(std::string_view text, std::span<char> room);
std::string visible(std::string_view text); // like copy_visible(), without a length limit

// ---- Typed or pasted text ----
// Such text can have invisible problems: Unicode spaces, typographic quotes and encodings.

// Converts a file's text to UTF-8 with newlines. UTF-16 is recognised by its byte-order mark or its zero bytes, and
// carriage returns count as line ends if the text has no newline at all. Returns nullopt if the text needs no
// conversion.
std::optional<SecretText> as_utf8_lines(std::string_view text);

bool is_utf8(std::string_view text);

// Replaces no-break, thin, zero-width and other Unicode spaces with plain spaces, except inside quotes.
std::string with_plain_spaces(std::string_view text, char quote);

// Removes leading and trailing blanks, including Unicode spaces.
std::string_view without_outer_blanks(std::string_view text);

// Returns true if the text is enclosed in " or `, as strings are in other languages.
bool has_foreign_quotes(std::string_view text);

// Returns true if the text begins with a typographic quotation mark, as word processors insert.
bool begins_with_typographic_quote(std::string_view text);

// ---- Numbers ----

// Like std::from_chars, accepts no blanks or plus sign. Returns nullopt if the text is no number, or out of range.
template <class Number> std::optional<Number> parse_number(std::string_view text, int base = 10) {
    Number value{};
    const char *end = text.data() + text.size();
    std::from_chars_result read{};
    if constexpr (std::is_floating_point_v<Number>) {
        read = std::from_chars(text.data(), end, value);
    } else {
        read = std::from_chars(text.data(), end, value, base);
    }
    return read.ec == std::errc{} && read.ptr == end ? std::optional(value) : std::nullopt;
}

// Parses a value from a server's result. Returns 0 for an invalid text, and for NULL, which arrives as an empty text.
template <class Number> Number number_or_zero(std::string_view text, int base = 10) {
    return parse_number<Number>(text, base).value_or(0);
}

// ---- Points in time (RFC 3339, ISO 8601) ----

enum class TimestampError : uint8_t { unreadable, no_zone };
std::string explain(TimestampError fault, std::string_view text); // an error message for the user

// Returns microseconds since the Unix epoch, but never 0, which means "no time" in many places. Accepts
// "2026-12-24T03:00:00+01:00" and "20261224T030000+01:00". A blank may replace the T. Seconds are optional, and their
// fractions are ignored. The zone may also be Z, UTC, GMT, +01 or +0100, optionally after a blank.
Result<int64_t, TimestampError> parse_timestamp(std::string_view text);

// Formats a time as "2026-12-24T02:00:00Z", with `digits` digits (at most 6) for the fraction of a second.
std::string utc_time(int64_t wall_us, unsigned digits = 0);

// ---- Regular expressions ----
// A POSIX extended regular expression (regcomp(3)) that must match the whole of a text.
//
// Bytes are compared as such, whatever their encoding. An immutable value, movable; any process. Matching may allocate.

class Pattern {
  public:
    enum class Case : uint8_t { matters, ignored };

    // The error's message says what is wrong with the expression.
    [[nodiscard]] static Result<Pattern> compile(const std::string &expression, Case how);

    // `text` must not contain a zero byte.
    [[nodiscard]] bool matches(std::string_view text) const;

  private:
    struct Compiled;
    struct Free {
        void operator()(Compiled *compiled) const;
    };
    explicit Pattern(std::unique_ptr<Compiled, Free> compiled) : compiled_(std::move(compiled)) {}

    std::unique_ptr<Compiled, Free> compiled_;
};

// The patterns of a configuration parameter. Expressions that do not compile are left out: src/config refuses them.
class PatternList {
  public:
    PatternList(const std::vector<std::string> &expressions, Pattern::Case how);

    bool empty() const { return patterns_.empty(); }
    // Whether any of them matches.
    [[nodiscard]] bool matches(std::string_view text) const;

  private:
    std::vector<Pattern> patterns_;
};

} // namespace pgbalancer
