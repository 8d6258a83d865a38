// reload.h: from the configuration file as it is now to what a running service makes of it. Supervisor only.
#pragma once

#include "common/result.h"
#include "common/unique_fd.h"
#include "config/config.h"

#include <string>
#include <vector>

namespace pgbalancer {

struct Reloaded {
    Config config;             // in force from now on
    std::string text;          // the same file
    UniqueFd sealed;           // and as a sealed memfd, which children get
    std::string unusable = {}; // why a file that it names cannot be used, so that its former contents stay in force
    std::vector<std::string> pending = {}; // parameters that take a restart
    std::string changes = {};              // what is changed, from what to what; empty: nothing
};

// Reads the file that `running` came from, and what operators have changed besides. `changes`: more of that, taken over
// for good if it makes sense (see config/overrides.h), with the files that the configuration names then. Logs every
// problem, every change, and what takes a restart; applies the log settings to this process. Error: there were
// mistakes, and everything stays as it is.
Result<Reloaded> reload_configuration(const Config &running, const std::string &changes = {});

// Likewise with other members (config/members.h), which are kept for the next start, too. Reads no file: `text` is what
// `running` was read from.
Result<Reloaded> reload_members(const Config &running, const std::string &text,
                                const std::vector<DiscoveredNode> &members);
// Writes config.members to work_dir. A failure is logged.
void store_members(const Config &config);

} // namespace pgbalancer
