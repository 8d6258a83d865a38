// cluster_report.h: formats nodes, history and operations from shared memory as the tables of `pgbalancer ctl`.
#pragma once

#include <string>

namespace pgbalancer {

class SharedState;
struct Config;

std::string report_nodes(const SharedState &shared);
std::string report_history(const SharedState &shared); // the latest event last
std::string report_schedules(const SharedState &shared);
std::string report_operations(const SharedState &shared);
std::string report_forecast(const SharedState &shared, const Config &config);

// Returns "maintenance: on since TIME: EXPLANATION", or "maintenance: off".
std::string maintenance_text(const SharedState &shared);
std::string weight_text(double weight);

} // namespace pgbalancer
