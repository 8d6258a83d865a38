#include "cli/commands.h"

namespace pgbalancer {

int run_may_start(const CommandLine &) { return report_error(Error{"this command is not available"}); }

} // namespace pgbalancer
