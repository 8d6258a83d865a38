// server_user_text.h: parses and prints server_user_map, which maps client users to server users. Pure.
#pragma once

#include "config/config.h"
#include "config/pattern_text.h"

#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

// Parses `alice:reports, shop:all:shop_app, "a:b":"x, y"`. An unquoted `all` matches every database or user.
[[nodiscard]] TextResult<std::vector<ServerUserEntry>> parse_server_users(std::string_view text);
std::string server_users_text(const std::vector<ServerUserEntry> &entries);
std::string server_user_text(const ServerUserEntry &entry);

} // namespace pgbalancer
