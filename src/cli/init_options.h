// init_options.h: parses the arguments of `pgbalancer init`. Pure.
#pragma once

#include "common/result.h"

#include <span>
#include <string>

namespace pgbalancer {

struct InitOptions {
    std::string conninfo; // empty = log in as an earlier run's cluster_admin_user, or else with libpq's defaults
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
