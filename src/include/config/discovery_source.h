// discovery_source.h: parses backend_discovery, which names the service that supplies the nodes, and its URLs. Pure.
#pragma once

#include "common/result.h"

#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

// The message that explains why pgbalancer changes no server while backend_discovery is set.
inline constexpr std::string_view kOthersDecide = "Patroni manages the primary and the standbys: use patronictl";

// Returns the URLs in 'patroni:http://db1:8008,https://db2:8008', without trailing slashes. An error says what is wrong
// with the text.
Result<std::vector<std::string>> discovery_urls(std::string_view text);

} // namespace pgbalancer
