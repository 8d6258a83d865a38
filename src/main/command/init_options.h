// init_options.h: parses the arguments of `pgbalancer init`. Pure.
#pragma once

#include "common/result.h"

#include <span>
#include <string>

namespace pgbalancer {

struct InitOptions {
    std::string conninfo; // empty = connect as psql does without arguments
    std::string directory;
    std::string role = "pgbalancer";
    std::string listen; // empty = leave listen_addresses as it is
    bool print_sql = false;
    bool start = true;
    bool help = false;
};

extern const char *const kInitHelp;
Result<InitOptions> parse_init(std::span<const std::string> words);

} // namespace pgbalancer
