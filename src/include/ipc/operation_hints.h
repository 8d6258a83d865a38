// operation_hints.h: words in the outcome of an operation that bctl acts on. Other releases of bctl depend on them.
#pragma once

#include <string_view>

namespace pgbalancer {

// A restart or switchover has stopped no server, because a standby cannot start with a lower limit than the primary's.
inline constexpr std::string_view kRestartPrimaryFirst = "restart the primary with the lower value first";

} // namespace pgbalancer
