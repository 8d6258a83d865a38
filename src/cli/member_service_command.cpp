#include "cli/commands.h"

namespace pgbalancer {

int run_member_service(const CommandLine &) { return report_error(Error{"this command is not available"}); }
int run_member_request(const CommandLine &) { return report_error(Error{"this command is not available"}); }

} // namespace pgbalancer
