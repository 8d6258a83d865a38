// masking.h: hides passwords that are embedded in other text, before it is logged or returned. Pure; any process.
#pragma once

#include <cstddef>
#include <string>
#include <string_view>

namespace pgbalancer {

// Shown in place of a secret, whatever its length.
inline constexpr std::string_view kMask = "********";

// Returns true if the text contains a password in the form used by connection strings, URLs or pg_hba.conf.
bool holds_password(std::string_view text);

// The first `most` bytes of an SQL text, for the log. A text that mentions a password, a secret or encryption is masked
// from its first string constant on. It is not parsed: a password may be in a DO block, or in a text with a mistake.
std::string masked_statement(std::string_view sql, size_t most);

} // namespace pgbalancer
