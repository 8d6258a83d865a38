// auth_hba_parser.h: turns the fields of one pool_hba line into a rule. Pure; any process.
#pragma once

#include "child/login/auth_hba.h"
#include "child/login/auth_records.h"
#include "common/result.h"

#include <vector>

namespace pgbalancer {

// `interfaces` holds this host's addresses with their masks, for samehost and samenet. On failure, the error describes
// the leftmost problem in the line.
Result<HbaRule> parse_hba_rule(const AuthRecord &record, const std::vector<AddressRange> &interfaces);

} // namespace pgbalancer
