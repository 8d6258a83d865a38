// passwd_command.h: `pgbalancer passwd`: writes a user's line in pool_passwd. Asks for the password on the terminal, or
// reads it from standard input. Runs outside the service.
#pragma once

#include "config/config.h"

#include <optional>
#include <span>
#include <string>

namespace pgbalancer {

// `words` is what follows `passwd` on the command line. Prints the help or a usage error and returns the exit code.
// Returns nullopt if the words are valid; the caller then calls run_passwd().
std::optional<int> explain_passwd(std::span<const std::string> words);
int run_passwd(const Config &config, std::span<const std::string> words);

} // namespace pgbalancer
