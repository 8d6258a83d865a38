// promotion.h: promotes a standby, and waits until it is a primary.
#pragma once

#include "failover/workbench.h"

namespace pgbalancer {

// The SQLSTATE of an error that means the promotion request was withdrawn: the standby is known to stay in recovery.
inline constexpr std::string_view kPromotionWithdrawn = "57014";

// Promotes with failover_command if it is set, else with SQL. Waits until the server has left recovery. For a standby
// that hangs in its restore_command, see restore_command.h.
Status promote(Workbench &bench, int node);
// Promotes with pg_promote(), even if failover_command is set.
Status promote_over_sql(Workbench &bench, int node, std::chrono::milliseconds timeout);

} // namespace pgbalancer
