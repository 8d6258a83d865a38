// client_encoding.h: text of pgbalancer's own in the encoding that a client has asked for (manual: Character Set
// Support).
#pragma once

#include <string>
#include <string_view>

namespace pgbalancer {

inline bool is_ascii(char c) { return static_cast<unsigned char>(c) < 0x80; }

// `text` is UTF-8, as far as it is valid. `encoding`: as a server reports client_encoding. What is not valid, and what
// the encoding lacks, becomes '?'. For a text that is not ASCII the C library may read a file of its own.
std::string in_client_encoding(std::string_view text, std::string_view encoding);

} // namespace pgbalancer
