// discovery_source.h: what backend_discovery says: who is asked for the nodes, and where. Pure.
#pragma once

#include "common/result.h"

#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

// Why pgbalancer changes no server while it is set.
inline constexpr std::string_view kOthersDecide = "Patroni manages the primary and the standbys: use patronictl";

// 'patroni:http://db1:8008,https://db2:8008': the URLs, without a slash at their ends. Error: what is wrong with the
// text.
Result<std::vector<std::string>> discovery_urls(std::string_view text);

} // namespace pgbalancer
