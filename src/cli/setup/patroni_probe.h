// patroni_probe.h: looks for Patroni's REST API on the machines of a cluster that Patroni manages. Blocks.
#pragma once

#include <string>
#include <vector>

namespace pgbalancer {

// Returns a value for backend_discovery, or an empty string if no host answers on Patroni's default port.
std::string find_patroni(const std::vector<std::string> &hosts);

} // namespace pgbalancer
