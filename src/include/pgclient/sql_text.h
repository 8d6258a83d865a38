// sql_text.h: quotes values and names for use in SQL statements. Pure.
#pragma once

#include <string>
#include <string_view>

namespace pgbalancer {

// Quotes `text` as a string constant that is valid with any value of standard_conforming_strings.
std::string sql_literal(std::string_view text);
// Quotes `name` as an identifier.
std::string sql_name(std::string_view name);

} // namespace pgbalancer
