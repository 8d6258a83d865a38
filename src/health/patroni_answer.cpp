#include "health/patroni_answer.h"

#include "common/words.h"
#include "config/node_tags.h"
#include "ipc/control_message.h"

#include <algorithm>
#include <jansson.h>
#include <memory>
#include <optional>
#include <string>

namespace pgbalancer {

namespace {

struct Release {
    void operator()(json_t *json) const { json_decref(json); }
};
using Document = std::unique_ptr<json_t, Release>;

std::string_view text_at(const json_t *object, const char *name) {
    const json_t *value = json_object_get(object, name);
    return json_is_string(value) ? std::string_view(json_string_value(value), json_string_length(value))
                                 : std::string_view();
}

// Returns true for a single host name or address. A list of hosts or a Unix socket directory is rejected.
bool is_host(std::string_view text) {
    return !text.empty() && text.size() < sizeof MemberBody::host && std::ranges::all_of(text, [](char c) {
        return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') ||
               std::string_view("-_.:%").find(c) != std::string_view::npos;
    });
}

// Returns the member's tags as text. Skips tags that a node cannot have, and tags that do not fit into MemberBody.
std::string read_tags(json_t *object) {
    NodeTags tags;
    std::string text;
    const char *name = nullptr;
    json_t *value = nullptr;
    json_object_foreach(object, name, value) {
        NodeTag tag{.name = name, .value = json_is_true(value)};
        if (json_is_number(value)) {
            tag.value = json_number_value(value);
        } else if (json_is_string(value) && !has_control_character(json_string_value(value))) {
            tag.value = std::string(json_string_value(value));
        } else if (!json_is_boolean(value)) {
            continue;
        }
        if (tags.add(std::move(tag)) && tags.text().size() < sizeof MemberBody::tags) {
            text = tags.text();
        }
    }
    return text;
}

// Parses one member. Returns nullopt if its name, host or port is invalid.
std::optional<DiscoveredNode> read_member(json_t *object) {
    const std::string_view name = text_at(object, "name");
    if (name.empty() || name.size() >= sizeof MemberBody::name || has_control_character(name)) {
        return std::nullopt;
    }
    DiscoveredNode member{.name = std::string(name), .host = {}, .tags = read_tags(json_object_get(object, "tags"))};
    if (json_object_get(object, "host") == nullptr) {
        return member;
    }
    const std::string_view host = text_at(object, "host");
    const json_t *port = json_object_get(object, "port");
    const json_int_t number = port == nullptr ? member.port : json_integer_value(port);
    if (!is_host(host) || number < 1 || number > 65535) {
        return std::nullopt;
    }
    member.host = host;
    member.port = static_cast<uint16_t>(number);
    return member;
}

} // namespace

Result<PatroniAnswer> read_patroni_answer(std::string_view body) {
    json_error_t error;
    const Document document(json_loadb(body.data(), body.size(), JSON_REJECT_DUPLICATES, &error));
    const json_t *members = json_object_get(document.get(), "members");
    if (!json_is_array(members)) {
        return Error{document ? "the answer has no list of members" : "the answer is not JSON"};
    }
    PatroniAnswer answer;
    int leaders = 0;
    bool sound = json_array_size(members) <= kMostMembers;
    for (size_t i = 0; i < std::min(json_array_size(members), kMostMembers); i++) {
        json_t *object = json_array_get(members, i);
        auto member = read_member(object);
        if (!member || std::ranges::find(answer.members, member->name, &DiscoveredNode::name) != answer.members.end()) {
            sound = false;
            continue;
        }
        const std::string_view role = text_at(object, "role");
        const bool takes_writes = role == "leader" || role == "master" || role == "primary";
        // The leader of a standby cluster counts as a leader, but takes no writes.
        if (takes_writes || role == "standby_leader") {
            leaders++;
            answer.timeline = json_integer_value(json_object_get(object, "timeline"));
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
