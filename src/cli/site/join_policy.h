// join_policy.h: the decisions of a join. Whether a machine can join, what becomes of its PostgreSQL cluster, which
// number it gets, and how well the site is protected afterwards. Pure.
#pragma once

#include "cli/site/join_messages.h"
#include "cli/site/machine_setup.h"

#include <span>
#include <string>
#include <vector>

namespace pgbalancer {

struct JoinChoices {
    bool has_server = true;
    bool is_witness = false;
    std::string cluster_name = {};   // empty = a standby that exists, or else the primary's name
    uint16_t port = 0;               // 0 = that of the existing cluster, or else the primary's
    std::string data_directory = {}; // of a new cluster; empty = Debian's default
};

enum class ClusterContent : uint8_t {
    empty,
    unused, // it has only what initdb has created
    used,
    unknown, // it has run, and does not answer now
};

struct LocalCluster {
    DebianCluster cluster;
    ClusterContent content = ClusterContent::unknown;
    std::string system_identifier = {};
};

// What a joining machine knows about itself. The lists hold what the site's description names, and this machine lacks.
struct JoiningMachine {
    std::string name;
    std::string release;
    std::vector<std::string> versions = {}; // of the installed servers
    std::vector<LocalCluster> clusters = {};
    std::string collation_version = {};
    std::vector<std::string> unknown_hosts = {};
    std::vector<std::string> missing_locales = {};
    std::vector<std::string> missing_extensions = {};
    std::vector<std::string> missing_libraries = {};
    std::vector<std::string> missing_files = {};
    std::vector<std::string> missing_server_files = {};
};

struct JoinDecision {
    JoinPlan plan = {};
    bool has_cluster = false;     // the plan's cluster exists
    bool moves_aside = false;     // and is unused
    bool replaces_member = false; // this needs the user's consent, also without a terminal
    std::vector<std::string> warnings = {};
};

// An error is a refusal, with its remedy.
Result<JoinDecision> decide_join(const SiteDescription &site, const JoiningMachine &machine,
                                 const JoinChoices &choices);

// A directory into which a copy goes: the data directory, or a tablespace's.
struct CopyTarget {
    std::string path;
    int64_t needed_bytes = 0;
    uint64_t device = 0;
    int64_t free_bytes = 0;
};
// Fails if a file system lacks room for its targets and some growth.
Status check_copy_room(std::span<const CopyTarget> targets);

// Returns the lines that tell the user what the join will change.
std::vector<std::string> describe_join(const SiteDescription &site, const JoinDecision &decision,
                                       const JoinChoices &choices, const std::string &name, const std::string &aside);

// ---- On both sides ----

// Returns null if no machine has the number.
const ListedMachine *listed_with_number(std::span<const ListedMachine> machines, int number);
// A joining machine replaces a listed machine with the same name or address, and takes its number. Returns that
// machine, or null. Fails if it is alive. `server_port` is that of the joining machine's server, or 0.
Result<const ListedMachine *> find_replaced(std::span<const ListedMachine> machines, const std::string &name,
                                            uint16_t server_port);
// Returns the number after the highest, while there is one: a removed machine that returns still claims its number.
Result<int> free_machine_number(std::span<const ListedMachine> machines);
// Returns max_pool for the site with a further member that serves clients, in place of the number `replaces`.
Result<int> max_pool_after_join(const SiteDescription &site, int replaces);

// ---- The result ----

struct SiteProtection {
    bool is_final = false; // waiting will not change the text
    std::string text;
};
// `failover_obstacle` is from the failover forecast, and empty if a standby would be promoted.
SiteProtection judge_site(std::span<const ListedMachine> machines, const std::string &failover_obstacle);

} // namespace pgbalancer
