// size_text.h: sizes as people write them. Pure.
#pragma once

#include <cstdint>
#include <optional>
#include <string_view>

namespace pgbalancer {

// Parses "10MB", "1.5 GB" or "100" (bytes). Units go up to TB and are powers of 1024, as in PostgreSQL. Fractions of a
// byte are dropped. Returns nullopt if the text is not a size, and UINT64_MAX if the size is too large.
std::optional<uint64_t> parse_bytes(std::string_view text);

} // namespace pgbalancer
