// pooler_report.h: the columns of each SHOW POOL_… command, and the function that produces its rows.
//
// The rows come from shared memory, this worker's configuration and the asking session. Nothing is cached.
#pragma once

#include "shm/layout.h"

#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

struct Asker;

using PoolerRow = std::vector<std::optional<std::string>>; // nullopt stands for SQL NULL
using PoolerRows = std::vector<PoolerRow>;

struct PoolerReport {
    std::span<const std::string_view> columns;
    // `text` is the command; for EXPLAIN ROUTE it is the statement to explain.
    PoolerRows (*rows)(const Asker &asker, std::string_view text);
};

extern const PoolerReport kNodesReport;
extern const PoolerReport kHealthCheckReport;
extern const PoolerReport kProcessesReport;
extern const PoolerReport kPoolsReport;
extern const PoolerReport kStatusReport;
extern const PoolerReport kVersionReport;
extern const PoolerReport kMaintenanceReport;
extern const PoolerReport kWatchdogReport;
extern const PoolerReport kRoutesReport;
extern const PoolerReport kProbesReport;
extern const PoolerReport kBackendStatsReport;
extern const PoolerReport kExplainRouteReport;

// Formats a wall-clock time in UTC. Returns an empty string for 0.
std::string time_text(int64_t us);

} // namespace pgbalancer
