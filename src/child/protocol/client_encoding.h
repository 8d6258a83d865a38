// client_encoding.h: converts pgbalancer's own text to the client's encoding (manual: Character Set Support).
#pragma once

#include <string>
#include <string_view>

namespace pgbalancer {

inline bool is_ascii(char c) { return static_cast<unsigned char>(c) < 0x80; }

// Converts `text` from UTF-8 to `encoding`, a value of client_encoding as a server reports it. Invalid bytes and
// characters that the encoding lacks become '?'. For non-ASCII text, the C library may read a file from disk.
// For SQL_ASCII, the text is returned unchanged.
std::string in_client_encoding(std::string_view text, std::string_view encoding);

} // namespace pgbalancer
