// ctl_command.h: `pgbalancer ctl`: sends a request to the running service and prints its answer. Runs outside the
// service.
#pragma once

#include "config/config.h"

#include <optional>
#include <span>
#include <string>

namespace pgbalancer {

// `words` is what follows `ctl` on the command line. Exit codes are in kCtlHelp. explain_ctl() prints the help or a
// usage error and returns the exit code; it returns nullopt for a valid request, which run_ctl() then sends.
std::optional<int> explain_ctl(std::span<const std::string> words);
int run_ctl(const Config &config, std::span<const std::string> words);

} // namespace pgbalancer
