// site_config.h: pgbalancer's configuration on the first machine of a site.
//
// pgbalancer.conf is the same on all machines, and the lists of members and nodes are overrides. So the draft moves the
// nodes of an earlier plain `init` from the file to the overrides. Other settings of the user stay, unless a site
// cannot work with them. These functions read files and resolve host names, but write nothing.
#pragma once

#include "cli/setup/config_files.h"
#include "cli/site/machine_setup.h"

#include <optional>
#include <string>
#include <vector>

namespace pgbalancer {

// Returns the configuration if this machine is a member of a site.
std::optional<Config> load_site_config(const std::string &config_file);

// What this machine has before it becomes a member. A file that does not exist counts as empty.
struct FormerSetup {
    ExistingConfig file;
    std::string overrides;
    Config config; // from both
    ConfigSources sources;
};
// Fails if the configuration is that of a hand-written group, or takes its nodes from another tool.
Result<FormerSetup> read_former_setup(const std::string &config_file);

struct SiteWishes {
    SiteMachine machine;
    DebianCluster cluster;
    std::string address; // the virtual address, or empty
    int max_connections = 0;
    OwnRoles roles;
    ClientPasswords passwords = ClientPasswords::from_servers;
    ServiceOwner owner;
};

struct SiteDraft {
    std::string text; // of pgbalancer.conf
    std::string overrides;
    Config config;                     // from both; pgbalancer_node_id is this machine's number
    std::vector<std::string> replaced; // the user's settings that get another value
};
Result<SiteDraft> draft_site(const FormerSetup &former, const SiteWishes &wishes);

} // namespace pgbalancer
