// reload.h: rereads the configuration file and computes the new configuration of a running service. Supervisor only.
#pragma once

#include "common/result.h"
#include "common/unique_fd.h"
#include "config/config.h"

#include <string>
#include <vector>

namespace pgbalancer {

struct Reloaded {
    Config config;                         // the configuration in effect from now on
    std::string text;                      // the text that it was loaded from
    UniqueFd sealed;                       // that text as a sealed memfd, for the children
    std::string unusable = {};             // why a configured file is unusable; its old contents stay in effect
    std::vector<std::string> pending = {}; // parameters that need a restart
    std::string changes = {};              // the changed parameters with old and new values; empty = none
};

// Reads the file that `running` came from, and the operators' overrides (config/overrides.h). `changes` are new
// overrides, which are stored if the resulting configuration and the files that it names are valid. Logs every problem
// and change, and what needs a restart. Applies the log settings to this process. On an error, nothing changes.
Result<Reloaded> reload_configuration(const Config &running, const std::string &changes = {});

// Like reload_configuration(), for a new list of discovered members (config/members.h), which is also saved for the
// next start. Reads no file: `text` is the text that `running` was loaded from.
Result<Reloaded> reload_members(const Config &running, const std::string &text,
                                const std::vector<DiscoveredNode> &members);
// Writes config.members to work_dir. A failure is logged.
void store_members(const Config &config);

} // namespace pgbalancer
