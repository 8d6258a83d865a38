#include "failover/decisions/site_policy.h"

#include <algorithm>
#include <fmt/core.h>
#include <tuple>

namespace pgbalancer {

namespace {

// Returns true if the history of `primary` contains the timeline of `node`, however long that timeline has become.
bool contains_timeline(const ServerHistory &primary, ServerHistory node) {
    node.lsn = 1;
    return relate(start_anew({}, primary), node) == Relation::behind;
}

} // namespace

std::string OtherServer::name() const { return fmt::format("{}:{}", address.host, address.port); }

const OtherServer *find_other_primary(std::span<const OtherServer> servers) {
    const OtherServer *found = nullptr;
    for (const OtherServer &server : servers) {
        if (server.state == OtherServer::State::primary &&
            (found == nullptr || has_later_wal(server.history, found->history))) {
            found = &server;
        }
    }
    return found;
}

bool has_later_wal(const ServerHistory &one, const ServerHistory &other) {
    return std::tuple(one.timeline, one.lsn) > std::tuple(other.timeline, other.lsn);
}

bool needs_rewind(const ServerHistory &node, const ServerHistory &primary) {
    return node.is_primary || node.timeline > primary.timeline ||
           relate(start_anew({}, primary), node) == Relation::diverged;
}

std::string why_not_followed(const ServerHistory &own, std::span<const OtherServer> servers) {
    if (const OtherServer *primary = find_other_primary(servers)) {
        const uint32_t first_later = own.timeline + (own.is_primary ? 1 : 0);
        const bool is_later = primary->history.timeline >= first_later && contains_timeline(primary->history, own);
        return is_later ? ""
                        : fmt::format("{} is a primary on timeline {}, which does not continue this site's timeline "
                                      "{}, so this site may have the newer data",
                                      primary->name(), primary->history.timeline, own.timeline);
    }
    if (std::ranges::any_of(servers, &OtherServer::answers)) {
        return {};
    }
    const auto refuses = std::ranges::find(servers, OtherServer::State::refuses, &OtherServer::state);
    const OtherServer &shown = refuses != servers.end() ? *refuses : servers.front();
    return fmt::format("no server of the other site accepts a replication connection from pgbalancer ({}: {})",
                       shown.name(), shown.error);
}

std::string why_not_taken_over(std::span<const OtherServer> servers, const SiteServer *sender, uint32_t timeline) {
    if (const OtherServer *primary = find_other_primary(servers)) {
        return fmt::format("the other site's primary {} still answers", primary->name());
    }
    for (const OtherServer &server : servers) {
        if (server.state == OtherServer::State::refuses) {
            return fmt::format("{} runs, and may be the other site's primary: {}", server.name(), server.error);
        }
        if (server.answers() && server.history.timeline > timeline) {
            return fmt::format("{} follows a primary on timeline {}, which may be missing from standby_cluster",
                               server.name(), server.history.timeline);
        }
    }
    const auto is_known_standby = [sender](const OtherServer &server) {
        return server.state == OtherServer::State::standby && server.address == *sender;
    };
    return sender == nullptr || std::ranges::any_of(servers, is_known_standby)
               ? ""
               : fmt::format("the standby leader is still connected to {}:{}, which may be the other site's primary",
                             sender->host, sender->port);
}

} // namespace pgbalancer
