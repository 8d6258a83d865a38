// parameter_count.h: how many parameters a statement's text has.
#pragma once

#include "sql/fingerprint.h"

#include <cstdint>
#include <string_view>

namespace pgbalancer {

// Returns the highest N of any $N in the text, or 0 if there is none or the text is lexically doubtful. Pure.
[[nodiscard]] uint32_t parameter_count(std::string_view sql, LexRules rules);

} // namespace pgbalancer
