// auth_hba_options.h: parses the method of a pool_hba rule and the options that follow it. Pure; any process.
#pragma once

#include "child/login/auth_hba.h"
#include "child/login/auth_hba_lexer.h"

#include <span>
#include <string>

namespace pgbalancer {

// Stores the method and its options in `rule`, whose connection type must be set. `options` are the fields after the
// method. Returns an empty string, or the first error as PostgreSQL words it. For a method that only PostgreSQL
// supports, the error says what to use instead.
std::string set_hba_method(const std::string &method, std::span<const HbaField> options, HbaRule &rule);

} // namespace pgbalancer
