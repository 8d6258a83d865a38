#include "cli/commands.h"

namespace pgbalancer {

int run_token(const CommandLine &) { return report_error(Error{"this command is not available"}); }

} // namespace pgbalancer
