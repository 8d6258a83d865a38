// server_version.h: converts PostgreSQL versions between text and the format of server_version_num. Pure.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

namespace pgbalancer {

// Converts "16.4", "16" or "9.6.24" to a server_version_num. Returns nullopt if the text is not a valid version.
std::optional<int32_t> version_number(std::string_view text);
// Converts a server_version_num to text, such as "16.4".
std::string version_name(int32_t number);

} // namespace pgbalancer
