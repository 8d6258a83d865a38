#include "cli/setup/member_search.h"

#include "common/number_text.h"
#include "common/own_machine.h"
#include "pgclient/server_text.h"

#include <algorithm>
#include <filesystem>
#include <set>

namespace pgbalancer {

namespace {

constexpr uint16_t kPostgresPort = 5432;

// Returns the ports of the other servers on this machine that have a socket in one of this server's directories.
std::set<uint16_t> ports_beside(const ServerPortrait &server) {
    constexpr std::string_view kSocket = ".s.PGSQL.";
    std::set<uint16_t> ports;
    for (const std::string &directory : server.socket_directories) {
        std::error_code error;
        for (const auto &entry : std::filesystem::directory_iterator(directory, error)) {
            const std::string name = entry.path().filename();
            const auto port =
                name.starts_with(kSocket) ? parse_number<uint16_t>(name.substr(kSocket.size())) : std::nullopt;
            if (port && *port != server.address.port) {
                ports.insert(*port);
            }
        }
    }
    return ports;
}

bool has_instance(const std::vector<ServerPortrait> &members, const ServerPortrait &server) {
    return std::ranges::find(members, server.instance, &ServerPortrait::instance) != members.end();
}

// Whether a known standby has this application_name. Its address may differ from the one that the primary reports.
bool is_known_by_name(const std::vector<ServerPortrait> &members, const ReplicaSign &replica) {
    return std::ranges::any_of(members, [&](const ServerPortrait &member) {
        return member.in_recovery && member.application_name == replica.name;
    });
}

// Returns the server at `place`, or an error if it is unreachable or belongs to another cluster.
Result<ServerPortrait> look_there(const ServerAddress &place, const std::string &cluster, const OpenServer &open) {
    const auto link = open(place);
    auto portrait = link ? portray(*link) : Result<ServerPortrait>(link.error());
    if (portrait && portrait->cluster != cluster) {
        return make_error("a server of another cluster answers on port {}", place.port);
    }
    return portrait;
}

} // namespace

std::vector<ServerAddress> places_of_replica(const ServerPortrait &reporter, const ReplicaSign &replica) {
    const bool beside =
        replica.host.empty() || names_own_machine(replica.host) || replica.host == reporter.address.host;
    std::vector<ServerAddress> places;
    if (beside) { // the standby runs on the reporter's machine, so use the reporter's address, not a loopback one
        for (const uint16_t port : reporter.is_here ? ports_beside(reporter) : std::set<uint16_t>()) {
            places.push_back({.host = reporter.address.host, .port = port});
        }
        return places;
    }
    places.push_back({.host = replica.host, .port = reporter.address.port});
    if (reporter.address.port != kPostgresPort) {
        places.push_back({.host = replica.host, .port = kPostgresPort});
    }
    return places;
}

Membership find_members(std::vector<ServerPortrait> known, const OpenServer &open) {
    Membership found{.members = std::move(known), .hidden = {}};
    // Standbys may have standbys of their own, so the list grows during the loop.
    for (size_t i = 0; i < found.members.size(); i++) {
        const ServerPortrait reporter = found.members[i];
        for (const ReplicaSign &replica : reporter.replicas) {
            bool reached = false;
            HiddenMember hidden{.place = {.host = replica.host.empty() ? reporter.address.host : replica.host},
                                .name = replica.name,
                                .reason = "the standby's port is unknown"};
            if (replica.host.empty() && replica.name.empty()) {
                hidden.reason = "this login is not allowed to see the standby's address";
                found.hidden.push_back(std::move(hidden));
                continue;
            }
            for (const ServerAddress &place : places_of_replica(reporter, replica)) {
                auto member = look_there(place, reporter.cluster, open);
                if (!member) {
                    // Keep an earlier refusal: a server that refuses is more likely the standby than a silent port is.
                    const bool refuses = !find_sqlstate(hidden.reason).empty();
                    hidden.place = refuses ? hidden.place : place;
                    hidden.reason = refuses ? hidden.reason : member.error().message;
                } else if (!has_instance(found.members, *member)) {
                    found.members.push_back(std::move(*member));
                    reached = true;
                } else {
                    reached = reached || member->in_recovery;
                }
            }
            if (!reached && !is_known_by_name(found.members, replica)) {
                found.hidden.push_back(std::move(hidden));
            }
        }
    }
    return found;
}

} // namespace pgbalancer
