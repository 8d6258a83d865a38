// public_values.h: which parameters' values may go into a file that strangers read, such as a bug report. Pure.
#pragma once

#include <string_view>

namespace pgbalancer {

// Returns true for numbers, choices, names, hosts and paths. Returns false for secrets, commands, SQL, URLs, other free
// text, and unknown parameters.
bool has_public_value(std::string_view name);

// Whether the word names a parameter of pgbalancer or of pgbouncer, and so is no secret.
bool names_parameter(std::string_view word);

} // namespace pgbalancer
