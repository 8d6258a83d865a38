// words.h: small helpers for text that comes from users or peers. Bytes are treated as ASCII in every locale. Pure.
#pragma once

#include <cstddef>
#include <span>
#include <string>
#include <string_view>

namespace pgbalancer {

bool is_space(char c);
char lower(char c);
std::string_view trimmed(std::string_view text);
bool same_word(std::string_view a, std::string_view b); // without regard to case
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

// Fits a sentence into `most` bytes: returns it unchanged, or its first words followed by "...".
std::string shortened(std::string_view text, size_t most);

// Copies text so that it can neither end its line nor control a terminal. Line ends and tabs become blanks. Other
// control characters (including U+0080 to U+009F) and invalid UTF-8 are written as \xNN. Copies as much as fits, and
// returns the number of bytes written.
size_t copy_visible(std::string_view text, std::span<char> room);
std::string visible(std::string_view text); // like copy_visible(), without a length limit

} // namespace pgbalancer
