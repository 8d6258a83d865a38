#include "health/patroni_answer.h"

#include "common/json.h"
#include "common/words.h"
#include "config/node_tags.h"
#include "ipc/control_message.h"

#include <algorithm>
#include <optional>
#include <string>

namespace pgbalancer {

namespace {

// Returns true for a single host name or address. A list of hosts or a Unix socket directory is rejected.
bool is_host(std::string_view text) {
    return !text.empty() && text.size() < sizeof MemberBody::host && std::ranges::all_of(text, [](char c) {
        return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') ||
               std::string_view("-_.:%").find(c) != std::string_view::npos;
    });
}

// Returns the member's tags as text. Skips tags that a node cannot have, and tags that do not fit into MemberBody.
std::string read_tags(const Json &object) {
    NodeTags tags;
    std::string text;
    for (const char *name : object.names()) {
        const Json value = object.member(name);
        NodeTag tag{.name = name, .value = value.boolean() == true};
        if (const auto number = value.number()) {
            tag.value = *number;
        } else if (const auto string = value.string(); string && !has_control_character(*string)) {
            tag.value = std::string(*string);
        } else if (!value.boolean()) {
            continue;
        }
        if (tags.add(std::move(tag)) && tags.text().size() < sizeof MemberBody::tags) {
            text = tags.text();
        }
    }
    return text;
}

// Parses one member. Returns nullopt if its name, host or port is invalid.
std::optional<DiscoveredNode> read_member(const Json &object) {
    const std::string_view name = object.member("name").string().value_or("");
    if (name.empty() || name.size() >= sizeof MemberBody::name || has_control_character(name)) {
        return std::nullopt;
    }
    DiscoveredNode member{.name = std::string(name), .host = {}, .tags = read_tags(object.member("tags"))};
    if (object.member("host").is_missing()) {
        return member;
    }
    const std::string_view host = object.member("host").string().value_or("");
    const Json port = object.member("port");
    const int64_t number = port.is_missing() ? member.port : port.integer().value_or(0);
    if (!is_host(host) || number < 1 || number > 65535) {
        return std::nullopt;
    }
    member.host = host;
    member.port = static_cast<uint16_t>(number);
    return member;
}

} // namespace

Result<PatroniAnswer> read_patroni_answer(std::string_view body) {
    const auto document = Json::parse(body);
    const Json members = document ? document->member("members") : Json();
    if (!members.is_array()) {
        return Error{document ? "the answer has no list of members" : "the answer is not JSON"};
    }
    PatroniAnswer answer;
    int leaders = 0;
    bool sound = members.size() <= kMostMembers;
    for (size_t i = 0; i < std::min(members.size(), kMostMembers); i++) {
        const Json object = members.element(i);
        auto member = read_member(object);
        if (!member || std::ranges::find(answer.members, member->name, &DiscoveredNode::name) != answer.members.end()) {
            sound = false;
            continue;
        }
        const std::string_view role = object.member("role").string().value_or("");
        const bool takes_writes = role == "leader" || role == "master" || role == "primary";
        // The leader of a standby cluster counts as a leader, but takes no writes.
        if (takes_writes || role == "standby_leader") {
            leaders++;
            answer.timeline = object.member("timeline").integer().value_or(0);
        }
        if (takes_writes && !member->host.empty()) {
            answer.leader = static_cast<int>(answer.members.size());
        }
        answer.members.push_back(std::move(*member));
    }
    answer.complete = sound && leaders == 1;
    answer.leader = leaders == 1 ? answer.leader : -1;
    return answer;
}

} // namespace pgbalancer
