// conf_reader.h: reads the `key = value` syntax of pgpool-II and PostgreSQL.
//
// Each line holds one setting. `=` is optional, and `#` starts a comment outside quotes. A value in single quotes may
// contain '' and the escapes \b \f \n \r \t \ooo, and \x for x itself (PostgreSQL manual, 20.1.2). An unquoted value
// ends at white space, # or a quote. An unreadable line is reported and skipped, so the result is always complete.
// Pure.
#pragma once

#include "config/problem_list.h"
#include "config/setting.h"

#include <string>
#include <string_view>

namespace pgbalancer {

Settings read_conf(std::string_view text, ProblemList &problems);

// conf_quoted() quotes a value so that read_conf() returns it unchanged in Setting::value. With `keep`, backslashes are
// not doubled, and the unchanged value is in Setting::verbatim.
enum class Backslashes : uint8_t { escape, keep };
std::string conf_quoted(std::string_view value, Backslashes backslashes = Backslashes::escape);

} // namespace pgbalancer
