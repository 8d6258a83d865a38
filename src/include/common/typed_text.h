// typed_text.h: handles invisible problems in text that people type or paste: Unicode spaces, typographic quotes and
// encodings. Pure.
#pragma once

#include "common/auth_crypto.h"

#include <cstddef>
#include <optional>
#include <string>
#include <string_view>

namespace pgbalancer {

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
bool is_enclosed_otherwise(std::string_view text);

// Returns true if the text begins with a typographic quotation mark, as word processors insert.
bool begins_with_typographic_quote(std::string_view text);

} // namespace pgbalancer
