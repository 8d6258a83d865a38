// init_command.h: `pgbalancer init`: sets up a pgbalancer for an existing cluster. Makes the changes that
// doc/QUICK_START.md describes, and reports them. Runs outside the service.
#pragma once

#include <span>
#include <string>

namespace pgbalancer {

// `words` is what follows `init` on the command line; `config_file` need not exist.
int run_init(const std::string &config_file, std::span<const std::string> words);

} // namespace pgbalancer
