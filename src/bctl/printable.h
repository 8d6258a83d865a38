// printable.h: makes untrusted text safe for a terminal or for a line of tab-separated fields. Pure.
#pragma once

#include <cstddef>
#include <string>
#include <string_view>

namespace pgbalancer::bctl {

// Escapes control characters and invalid UTF-8 (\n, \t, \x1b), and doubles backslashes. The result cannot move the
// cursor, change colours or begin a new field.
std::string printable(std::string_view text);

// Returns the width of printable text in terminal columns.
size_t columns(std::string_view text);

} // namespace pgbalancer::bctl
