// join_steps.h: what a joining machine does once the site has admitted it. None of this needs the token.
//
// For root. The functions block, print their progress, and may be repeated after an interruption.
#pragma once

#include "cli/site/join_messages.h"
#include "config/config.h"

#include <string>

namespace pgbalancer {

// Writes pgbalancer's files, and prepares the server. What an earlier pgbalancer has left in work_dir is moved aside.
Status install_site_files(const JoinRecord &record, const std::string &config_file);

// Starts pgbalancer, and returns when it votes and its server, if any, streams from the primary. Asks before it
// replaces the data of a standby that cannot catch up, unless `yes` is set.
Status complete_join(const JoinRecord &record, const std::string &config_file, bool yes);

// Returns the sentence that says how well the site is protected. Gives the site some time to settle.
Result<std::string> site_summary(const std::string &config_file);

} // namespace pgbalancer
