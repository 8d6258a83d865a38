// import_command.h: `pgbalancer import`: converts a pgpool.conf or a pgbouncer.ini to a configuration. Prints the
// result, or writes files to a directory. Runs outside the service.
#pragma once

#include <span>
#include <string>

namespace pgbalancer {

// `words` is what follows `import` on the command line. Returns the exit code.
int run_import(std::span<const std::string> words);

} // namespace pgbalancer
