// machine_removal.h: takes a machine out of a site, for `pgbalancer remove`.
//
// A member that stays does the work. It detaches the machine's node, asks the machine to leave if it can be reached,
// removes its vote, and at last deletes its parameters. Every step can be repeated, and the machine is listed until the
// last one, so an interrupted removal is finished by running it again. No data is deleted. The functions block.
#pragma once

#include "cli/services/member_request.h"
#include "common/result.h"
#include "config/config.h"

#include <string>
#include <string_view>

namespace pgbalancer {

// Returns a member's number. `name` is that number, the name of the member's node, or the member's host name or
// address. May ask a name server.
Result<int> find_member_by_name(const Config &config, std::string_view name);

// Removes another member than this one. With `only_plan`, makes the checks and prints what would change.
Status remove_machine(const std::string &config_file, int member, bool only_plan, const LinePrinter &print);

// The removed machine's part: revokes its tokens, and stops its pgbalancer and its standby.
Status leave_site(const Config &config, const LinePrinter &print);

} // namespace pgbalancer
