// hba_test_command.h: `pgbalancer hba-test`: shows which line of pool_hba matches a client, and its method. Does not
// contact the running service.
#pragma once

#include "config/config.h"

#include <optional>
#include <span>
#include <string>

namespace pgbalancer {

// `words` is what follows `hba-test` on the command line. Prints the help or a usage error and returns the exit code.
// Returns nullopt if the words are valid; the caller then calls run_hba_test().
std::optional<int> explain_hba_test(std::span<const std::string> words);
// Returns the exit code: 0 = the client may log in if it authenticates; 1 = it is refused; 2 = the test was impossible.
int run_hba_test(const Config &config, std::span<const std::string> words);

} // namespace pgbalancer
