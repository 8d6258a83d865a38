#include "cli/site/join_policy.h"

#include <algorithm>
#include <cstring>
#include <fmt/format.h>
#include <map>

namespace pgbalancer {

namespace {

constexpr const char *kOtherClusterHint =
    "To leave it alone, give the standby another name and port with --cluster-name and --port, or use --no-server";

std::string disk_size_text(int64_t bytes) {
    const double megabytes = static_cast<double>(bytes) / (1 << 20);
    return megabytes < 1024 ? fmt::format("{:.0f} MB", megabytes) : fmt::format("{:.1f} GB", megabytes / 1024);
}

std::string count_of(int64_t count, const char *noun) {
    return fmt::format("{} {}{}", count, noun, count == 1 ? "" : "s");
}

// Names all that is missing at once, so that the user need not try again for each.
Status check_requirements(const SiteDescription &site, const JoiningMachine &machine, bool has_server) {
    std::vector<std::string> problems;
    const auto add = [&](const std::vector<std::string> &missing, const char *what, const char *remedy) {
        if (!missing.empty()) {
            problems.push_back(fmt::format("{}: {}; {}", what, fmt::join(missing, ", "), remedy));
        }
    };
    if (strverscmp(machine.release.c_str(), site.release.c_str()) < 0) {
        problems.push_back(
            fmt::format("the site runs pgbalancer {}, and this machine has {}; install the site's release",
                        site.release, machine.release));
    }
    add(machine.unknown_hosts, "hosts of the site that this machine cannot resolve", "add them to DNS or /etc/hosts");
    add(machine.missing_files, "missing files that pgbalancer's configuration names", "provide them here");
    const std::string &version = site.primary.version;
    if (has_server && std::ranges::count(machine.versions, version) == 0) {
        problems.push_back(fmt::format(
            "the site runs PostgreSQL {0}, and this machine has {1}; install postgresql-{0}, "
            "or use --no-server",
            version, machine.versions.empty() ? "no server" : fmt::format("{}", fmt::join(machine.versions, ", "))));
    } else if (has_server) {
        add(machine.missing_locales, "missing locales", "generate them, as with \"dpkg-reconfigure locales\"");
        add(machine.missing_extensions, "missing extensions", "install their packages");
        add(machine.missing_libraries, "missing preloaded libraries", "install their packages");
        add(machine.missing_server_files, "missing files that the primary's configuration names", "provide them here");
    }
    return problems.empty() ? Status(Ok{}) : make_error("{}", fmt::join(problems, "\n  and "));
}

bool is_site_standby(const LocalCluster &local, const PrimaryDescription &primary) {
    return local.system_identifier == primary.system_identifier && local.cluster.is_standby;
}

// A member guards only its own node. After a join beside it, a former primary would start as a second primary.
Status check_no_former_primary(const SiteDescription &site, const JoiningMachine &machine) {
    const bool has_primary =
        std::ranges::any_of(site.machines, [](const ListedMachine &one) { return one.is_primary && one.is_at_caller; });
    for (const LocalCluster &local : machine.clusters) {
        const DebianCluster &cluster = local.cluster;
        if (!has_primary && local.system_identifier == site.primary.system_identifier && !cluster.is_standby) {
            return make_error("the cluster {} has the site's data, but is no standby, so it could start as a second "
                              "primary. It may have commits of its own: save what you need, and then delete it with "
                              "\"pg_dropcluster --stop {} {}\"",
                              cluster.label(), cluster.version, cluster.name);
        }
    }
    return Ok{};
}

// Returns the cluster that would become the site's server, or null if it must be created.
const LocalCluster *choose_cluster(const PrimaryDescription &primary, const JoiningMachine &machine,
                                   const JoinChoices &choices) {
    const std::string &name = choices.cluster_name.empty() ? primary.cluster_name : choices.cluster_name;
    const LocalCluster *chosen = nullptr;
    for (const LocalCluster &local : machine.clusters) {
        const bool is_named = local.cluster.name == name;
        const bool is_standby = choices.cluster_name.empty() && is_site_standby(local, primary);
        const bool has_standby = chosen != nullptr && is_site_standby(*chosen, primary);
        if (local.cluster.version == primary.version &&
            (has_standby ? is_named && is_standby : is_named || is_standby)) {
            chosen = &local;
        }
    }
    return chosen;
}

Status check_existing_cluster(const LocalCluster &local, const PrimaryDescription &primary,
                              const JoinChoices &choices) {
    const DebianCluster &cluster = local.cluster;
    if (!cluster.supervisor.empty()) {
        return make_error("{} runs the cluster {}. {}", cluster.supervisor, cluster.label(), kOtherClusterHint);
    }
    if (!choices.data_directory.empty() && choices.data_directory != cluster.data_directory) {
        return make_error("--data-directory is for a new cluster, but {} exists in \"{}\"", cluster.label(),
                          cluster.data_directory);
    }
    if (is_site_standby(local, primary)) {
        return choices.port == 0 || choices.port == cluster.port
                   ? Status(Ok{})
                   : make_error("the standby {} keeps its port {}: omit --port", cluster.label(), cluster.port);
    }
    if (local.system_identifier == primary.system_identifier) {
        return make_error(
            "the cluster {} has the site's data, but is no standby, so it may have commits of its own. {}",
            cluster.label(), kOtherClusterHint);
    }
    if (local.content == ClusterContent::used) {
        return make_error("the cluster {} has data of its own. {}", cluster.label(), kOtherClusterHint);
    }
    if (local.content == ClusterContent::unknown) {
        return make_error("the cluster {} may have data of its own: start it, so that join can look into it. {}",
                          cluster.label(), kOtherClusterHint);
    }
    return Ok{};
}

Result<JoinDecision> decide_join_server(const PrimaryDescription &primary, const JoiningMachine &machine,
                                        const JoinChoices &choices) {
    const LocalCluster *local = choose_cluster(primary, machine, choices);
    if (const Status usable = local != nullptr ? check_existing_cluster(*local, primary, choices) : Ok{}; !usable) {
        return usable.error();
    }
    const std::string &name = local != nullptr               ? local->cluster.name
                              : choices.cluster_name.empty() ? primary.cluster_name
                                                             : choices.cluster_name;
    if (Status usable = check_cluster_name(name); !usable) {
        return usable.error();
    }
    const uint16_t usual_port = local != nullptr ? local->cluster.port : primary.port;
    JoinDecision decision{
        .plan = {.server = local != nullptr && is_site_standby(*local, primary) ? ServerPlan::adopt : ServerPlan::copy,
                 .version = primary.version,
                 .cluster_name = name,
                 .port = choices.port != 0 ? choices.port : usual_port,
                 .data_directory = local != nullptr ? local->cluster.data_directory
                                   : choices.data_directory.empty()
                                       ? fmt::format("/var/lib/postgresql/{}/{}", primary.version, name)
                                       : choices.data_directory},
        .has_cluster = local != nullptr,
        .moves_aside =
            local != nullptr && local->content == ClusterContent::unused && !is_site_standby(*local, primary)};
    for (const LocalCluster &other : machine.clusters) {
        if (&other != local && other.cluster.port == decision.plan.port) {
            return make_error("the cluster {} has port {}: choose another port for the standby with --port",
                              other.cluster.label(), other.cluster.port);
        }
    }
    if (!primary.collation_version.empty() && primary.collation_version != machine.collation_version) {
        decision.warnings.push_back(fmt::format("the primary sorts text with version {} of the C library, and this "
                                                "machine has {}; indexes on text may give wrong results here",
                                                primary.collation_version, machine.collation_version));
    }
    return decision;
}

// Returns the first reason why the loss of a machine could stop the site or lose commits, or an empty string.
std::string weakness_of(std::span<const ListedMachine> machines) {
    if (std::ranges::none_of(machines, &ListedMachine::is_primary)) {
        return "this member knows no primary";
    }
    for (const ListedMachine &one : machines) {
        if (one.is_member && !(one.is_alive && one.votes)) {
            return fmt::format("pgbalancer on {} {}", one.name, one.is_alive ? "does not vote yet" : "does not answer");
        }
        if (one.server_port != 0 && !(one.is_primary ? one.server_answers : one.streams)) {
            return fmt::format("the server on {} {}", one.name,
                               one.server_answers ? "does not stream, or is not in use" : "is down");
        }
    }
    return std::ranges::any_of(machines, &ListedMachine::is_synchronous) ? "" : "no standby is synchronous";
}

} // namespace

Result<JoinDecision> decide_join(const SiteDescription &site, const JoiningMachine &machine,
                                 const JoinChoices &choices) {
    if (const Status complete = check_requirements(site, machine, choices.has_server); !complete) {
        return complete.error();
    }
    if (Status safe = check_no_former_primary(site, machine); !safe) {
        return safe.error();
    }
    auto decision = choices.has_server ? decide_join_server(site.primary, machine, choices) : JoinDecision{};
    if (!decision) {
        return decision;
    }
    const auto replaced = find_replaced(site.machines, machine.name, decision->plan.port);
    if (!replaced) {
        return replaced.error();
    }
    if (const ListedMachine *former = *replaced) {
        if (former->server_answers && decision->plan.server != ServerPlan::adopt) {
            return make_error("the site's server on {} is running, so it cannot be replaced", former->name);
        }
        decision->plan.replaces = former->number;
        decision->replaces_member = former->is_member || !former->is_at_caller;
    } else if (const auto number = free_machine_number(site.machines); !number) {
        return number.error();
    }
    const auto max_pool = choices.is_witness ? site.max_pool : max_pool_after_join(site, decision->plan.replaces);
    return max_pool ? decision : max_pool.error();
}

Status check_copy_room(std::span<const CopyTarget> targets) {
    constexpr int64_t kRoomForWal = int64_t{128} << 20;
    std::map<uint64_t, int64_t> by_device;
    for (const CopyTarget &target : targets) {
        int64_t &needed = by_device.try_emplace(target.device, kRoomForWal).first->second;
        needed += target.needed_bytes + target.needed_bytes / 10;
    }
    for (const CopyTarget &target : targets) {
        if (by_device[target.device] > target.free_bytes) {
            return make_error("the copy needs {} on the file system of \"{}\", where {} are free",
                              disk_size_text(by_device[target.device]), target.path, disk_size_text(target.free_bytes));
        }
    }
    return Ok{};
}

std::vector<std::string> describe_join(const SiteDescription &site, const JoinDecision &decision,
                                       const JoinChoices &choices, const std::string &name, const std::string &aside) {
    const JoinPlan &plan = decision.plan;
    const std::string label = plan.version + "/" + plan.cluster_name;
    std::vector<std::string> lines;
    if (const ListedMachine *former = listed_with_number(site.machines, plan.replaces); decision.replaces_member) {
        lines.push_back(fmt::format("replace the lost machine {} ({}), which must never return with its old disk",
                                    former->name, former->host));
    }
    lines.push_back(fmt::format("make {} ({}) a {} of the site, copy the site's configuration, and start pgbalancer",
                                name, site.caller_host, choices.is_witness ? "witness" : "member"));
    if (decision.moves_aside) {
        lines.push_back(fmt::format("stop the unused cluster {}, and move its files to {}", label, aside));
    } else if (decision.has_cluster && plan.server == ServerPlan::copy) {
        lines.push_back(fmt::format("replace the configuration of {}, whose data directory {} is empty or not mounted, "
                                    "and keep a copy in {}",
                                    label, plan.data_directory, aside));
    }
    if (plan.server == ServerPlan::copy) {
        int64_t bytes = 0;
        for (const SiteTablespace &tablespace : site.primary.tablespaces) {
            bytes += tablespace.bytes;
        }
        lines.push_back(fmt::format("make {} a standby on port {}, with a copy of the primary's settings and data ({})",
                                    label, plan.port, disk_size_text(bytes)));
    } else if (plan.server == ServerPlan::adopt) {
        lines.push_back(fmt::format("restart the standby {} with the site's replication settings; its data stays, "
                                    "unless it is too far behind to catch up",
                                    label));
    }
    if (const auto pool = max_pool_after_join(site, plan.replaces); !choices.is_witness && *pool != site.max_pool) {
        lines.push_back(
            fmt::format("lower max_pool from {} to {} on all members, to fit max_connections", site.max_pool, *pool));
    }
    return lines;
}

const ListedMachine *listed_with_number(std::span<const ListedMachine> machines, int number) {
    const auto found = std::ranges::find(machines, number, &ListedMachine::number);
    return found == machines.end() ? nullptr : &*found;
}

Result<const ListedMachine *> find_replaced(std::span<const ListedMachine> machines, const std::string &name,
                                            uint16_t server_port) {
    const ListedMachine *found = nullptr;
    for (const ListedMachine &one : machines) {
        const bool has_name = one.name == name && (one.is_member || server_port != 0);
        if (!has_name && !(one.is_at_caller && (one.is_member || one.server_port == server_port))) {
            continue;
        }
        if (one.is_alive || (one.server_answers && !one.is_at_caller)) {
            return has_name ? make_error("the site has a running machine with the name {} ({}); give this machine "
                                         "another name with \"hostnamectl set-hostname NAME\"",
                                         name, one.host)
                            : make_error("the running member {} has this machine's address", one.name);
        }
        if (found != nullptr) {
            return make_error("this machine has the name or address of both {} and {}; remove one of them with "
                              "\"pgbalancer remove\"",
                              found->name, one.name);
        }
        found = &one;
    }
    return found;
}

Result<int> free_machine_number(std::span<const ListedMachine> machines) {
    const int first = machines.empty() ? 0 : std::clamp(machines.back().number, -1, kMaxPeers - 1) + 1;
    for (int step = 0; step < kMaxPeers; step++) {
        if (const int number = (first + step) % kMaxPeers; listed_with_number(machines, number) == nullptr) {
            return number;
        }
    }
    return make_error("a site has at most {} machines", kMaxPeers);
}

Result<int> max_pool_after_join(const SiteDescription &site, int replaces) {
    const auto serves = [](const ListedMachine &one) { return one.is_member && !one.is_witness; };
    const ListedMachine *former = listed_with_number(site.machines, replaces);
    const int serving = static_cast<int>(std::ranges::count_if(site.machines, serves)) + 1;
    if (serving <= kPlannedMembers || (former != nullptr && serves(*former))) {
        return site.max_pool;
    }
    const int fitting = site_max_pool(site.primary.max_connections, serving, site.workers);
    if (fitting == 0) {
        return make_error(
            "max_connections = {} is too low for {} members that serve clients: raise it, or use --witness",
            site.primary.max_connections, serving);
    }
    return std::min(fitting, site.max_pool);
}

SiteProtection judge_site(std::span<const ListedMachine> machines, const std::string &failover_obstacle) {
    const auto members = std::ranges::count_if(machines, &ListedMachine::is_member);
    const auto servers = std::ranges::count_if(machines, [](const ListedMachine &one) { return one.server_port != 0; });
    const std::string size = fmt::format("{} and {}", count_of(members, "member"), count_of(servers, "server"));
    if (members < 3) {
        return {true, fmt::format("The site has {}, and no protection yet: a failover needs three members. Join "
                                  "another machine.",
                                  size)};
    }
    if (servers < 2) {
        return {true, fmt::format("The site has {}, and no protection yet: a failover needs a standby. Join a machine "
                                  "with PostgreSQL.",
                                  size)};
    }
    const std::string weakness = weakness_of(machines);
    if (!weakness.empty() || !failover_obstacle.empty()) {
        return {false, fmt::format("The site has {}, but is not fully protected: {}.", size,
                                   weakness.empty() ? failover_obstacle : weakness)};
    }
    return {true, fmt::format("Ready: {}. Any one machine may fail, and no acknowledged commit is lost.", size)};
}

} // namespace pgbalancer
