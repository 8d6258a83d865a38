#include "cli/setup/node_matching.h"

#include "common/network.h"
#include "failover/commands.h"
#include "pgclient/logins.h"
#include "pgclient/server_text.h"

#include <algorithm>
#include <map>

namespace pgbalancer {

namespace {

// Returns advice on how to make an unreachable standby reachable.
std::string unreachable_standby_hint(const UnreachableStandby &standby, const ServerAddress &primary) {
    if (const auto admission = hba_advice(standby.address, standby.reason)) {
        return fmt::format("{}\n    Then run \"pgbalancer init\" again", *admission);
    }
    if (find_sqlstate(standby.reason) == "28P01") {
        return "the standby has not replayed the new roles yet. Run \"pgbalancer init\" again when it has caught up";
    }
    return fmt::format("{}. Give the standby's host and port: pgbalancer init postgresql://{},{}:PORT", standby.reason,
                       name_of_server(primary), standby.address.host);
}

std::string recovery_hint(const Config &config, const BackendConfig &backend) {
    return fmt::format(
        "run \"bctl nodes recover {}\" to make it a standby{}", backend.id,
        config.recovery_command.empty() ? ", after you set recovery_command (see \"Recovery\" in FAILOVER.md)" : "");
}

Result<BlockingConnection> connect_as_admin(const Config &config, const ServerAddress &server) {
    BackendConfig backend = config.backends.front();
    backend.hostname = server.host;
    backend.port = server.port;
    LoginAttempt attempt = log_in(backend, admin_login(config), kInitLoginTimeout);
    return attempt.problem.empty()
               ? Result<BlockingConnection>(BlockingConnection(std::move(attempt.connection), server))
               : Error{classify_login_failure(attempt.problem, attempt.needs_password).reason};
}

// Matches the configured nodes with the servers that were found. Returns the nodes that are former primaries.
std::vector<ServerInfo> match_configured_nodes(InspectedCluster &cluster, const Config &before, const Config &config,
                                               InitReport &report) {
    std::vector<ServerInfo> former_nodes;
    std::map<std::string, const BackendConfig *> known; // keyed by ServerInfo::instance
    for (const BackendConfig &backend : before.backends) {
        const ServerAddress address = backend_address(backend);
        const auto link = cluster.find_unreachable(address) == nullptr ? connect_as_admin(config, address)
                                                                       : Result<BlockingConnection>(Error{});
        const auto server_info = link ? inspect_server(*link) : Result<ServerInfo>(link.error());
        if (!server_info) {
            continue;
        }
        const auto [first, is_first] = known.emplace(server_info->instance, &backend);
        const auto member = std::ranges::find(cluster.members, server_info->instance, &ServerInfo::instance);
        if (!is_first) {
            report.add_to_do("{} is the same server as {}: remove one of them from {}", configured_node_label(backend),
                             configured_node_label(*first->second), config.source_path);
        } else if (member != cluster.members.end()) {
            member->address = address;
        } else if (server_info->cluster == cluster.members.front().cluster && server_info->in_recovery) {
            cluster.members.push_back(*server_info);
        } else if (!std::ranges::contains(cluster.former, server_info->instance, &ServerInfo::instance)) {
            report.add_to_do("{} is not a standby of {}: {}", configured_node_label(backend),
                             name_of_server(cluster.members.front().address), recovery_hint(config, backend));
            if (server_info->cluster == cluster.members.front().cluster) {
                former_nodes.push_back(*server_info);
            }
        }
    }
    for (const ServerInfo &former : cluster.former) {
        const std::string primary = name_of_server(cluster.members.front().address);
        if (const BackendConfig *node = node_at(before, former.address)) {
            former_nodes.emplace_back(former).address = backend_address(*node);
            report.add_to_do("{} is an old primary that has been replaced by {}: {}", configured_node_label(*node),
                             primary, recovery_hint(config, *node));
        } else {
            report.add_to_do(
                "{} is an old primary that has been replaced by {}, so it was not added. Make the old primary a "
                "standby, then run \"pgbalancer init\" again",
                name_of_server(former.address), primary);
        }
    }
    return former_nodes;
}

} // namespace

const BackendConfig *node_at(const Config &config, const ServerAddress &server) {
    const auto found = std::ranges::find_if(config.backends, [&](const BackendConfig &backend) {
        return is_same_server(server, backend_address(backend));
    });
    return found == config.backends.end() ? nullptr : &*found;
}

std::vector<ServerInfo> find_standbys(InspectedCluster &cluster, const Config &before, const Config &config,
                                      InitReport &report) {
    std::vector<ServerInfo> former_nodes = match_configured_nodes(cluster, before, config, report);
    MemberSearchResult found = find_members(
        std::move(cluster.members), [&](const ServerAddress &server) { return connect_as_admin(config, server); });
    cluster.members = std::move(found.members);
    for (const UnreachableStandby &standby : found.unreachable) {
        report.add_to_do("the standby \"{}\" at {} could not be reached: {}", standby.name, standby.address.host,
                         unreachable_standby_hint(standby, cluster.members.front().address));
    }
    for (ServerInfo &member : cluster.members) {
        member.address = node_at(before, member.address) == nullptr ? fastest_address(member) : member.address;
    }
    return former_nodes;
}

} // namespace pgbalancer
