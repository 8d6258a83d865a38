// supervisor_members.cpp: updates the nodes and the leader from the member list that backend_discovery reports.
#include "common/log.h"
#include "config/members.h"
#include "main/reload.h"
#include "main/supervisor.h"

#include <algorithm>
#include <cstring>

namespace pgbalancer {

namespace {

template <size_t N> std::string text_of(const char (&text)[N]) { return {text, strnlen(text, N)}; }

std::vector<DiscoveredNode> listed_in(const MembersBody &body) {
    std::vector<DiscoveredNode> members;
    for (const MemberBody &member : std::span(body.members).first(body.count)) {
        members.push_back({.name = text_of(member.name),
                           .host = text_of(member.host),
                           .port = member.port,
                           .tags = text_of(member.tags)});
    }
    return members;
}

} // namespace

// Applies a member list from the health process. Returns false if the message is invalid.
bool Supervisor::take_members(const ControlMessage &message) {
    const auto body = message.body_as<MembersBody>();
    if (!body || body->count > kMostMembers || body->leader >= static_cast<int32_t>(body->count)) {
        return false;
    }
    if (config_.backend_discovery.empty() || stopping_) {
        return true; // a late message: discovery has been turned off, or a shutdown has begun
    }
    const std::vector<DiscoveredNode> listed = listed_in(*body);
    const std::vector<DiscoveredNode> members = update_members(config_.members, listed, body->complete != 0);
    if (members != config_.members) {
        vacate_places();
        if (auto reloaded = reload_members(config_, parts_.config_text, members)) {
            take_over(std::move(*reloaded), std::nullopt);
        } else {
            log_at(LogLevel::error, "could not update the list of nodes: {}", reloaded.error().message);
        }
    }
    int leader = -1;
    if (body->leader >= 0) {
        const std::string &name = listed[static_cast<size_t>(body->leader)].name;
        const auto found = std::ranges::find(config_.members, name, &DiscoveredNode::name);
        leader = found == config_.members.end() ? -1 : nodes_.find_id(found->number);
    }
    const int before = nodes_.leader();
    if (nodes_.follow(leader)) {
        on_nodes_changed();
    }
    if (leader >= 0 && leader != before) {
        suspect(leader); // check the new leader at once: it may already be the primary
    }
    return true;
}

} // namespace pgbalancer
