// reset_names.h: which settings a text resets. Pure.
//
// Finds RESET a, SET a TO DEFAULT and SET TIME ZONE DEFAULT wherever a statement may begin, also in a block, a function
// or a string (for EXECUTE). Also finds set_config('a', NULL, …) and UPDATE pg_settings SET setting = NULL. A false
// match costs little, so the text is scanned, not parsed. An ordinary UPDATE … SET a = DEFAULT does not match.
#pragma once

#include "sql/classification.h"

#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

// Returns the names in lower case and text order. "all" stands for RESET ALL, DISCARD ALL, or a name that is not shown.
std::vector<std::string> settings_reset_in(const Classification &what, std::string_view text);

} // namespace pgbalancer
