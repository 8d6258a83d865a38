// pgpass.h: recognises a line of libpq's password file, which users easily mistake for pool_passwd. Pure.
#pragma once

#include "common/number_text.h"
#include "common/words.h"

#include <algorithm>
#include <cstdint>
#include <string_view>

namespace pgbalancer {

// host:port:database:user:password, where the port is a number or *.
inline bool is_pgpass_line(std::string_view line) {
    take_until(line, ':');
    const std::string_view port = take_until(line, ':');
    return (port == "*" || parse_number<uint16_t>(port)) && std::ranges::count(line, ':') >= 2;
}

} // namespace pgbalancer
