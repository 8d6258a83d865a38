// promotion.h: makes a standby a primary, and has seen it.
#pragma once

#include "cluster/workbench.h"

namespace pgbalancer {

// The SQLSTATE of an error after which the standby is known to stay in recovery, although it was told to leave it.
inline constexpr std::string_view kPromotionWithdrawn = "57014";

// By failover_command where there is one, else over SQL. Returns when the server has left recovery. For a standby that
// hangs in its restore_command see restore_command.h.
Status promote(Workbench &bench, int node);
// Over SQL.
Status promote_over_sql(Workbench &bench, int node, std::chrono::milliseconds timeout);

} // namespace pgbalancer
