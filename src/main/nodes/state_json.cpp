#include "main/nodes/state_json.h"

#include <cstdlib>

namespace pgbalancer {

void JsonFields::text(const char *name, std::string &value) {
    if (!writing_) {
        value = object_.member(name).string().value_or("");
        return;
    }
    // Texts come from servers and may be cut inside a character. In invalid UTF-8, non-ASCII bytes become '?'.
    std::string plain = value;
    if (!is_valid_utf8(plain)) {
        std::ranges::replace_if(
            plain, [](char c) { return (c & 0x80) != 0; }, '?');
    }
    object_.set(name, plain);
}

void JsonFields::flag(const char *name, bool &value) {
    if (writing_) {
        object_.set(name, value);
    } else {
        value = object_.member(name).boolean() == true;
    }
}

void JsonFields::weight(const char *name, std::optional<double> &value) {
    if (writing_) {
        object_.set(name, value);
    } else {
        const auto found = object_.member(name).number();
        value = found && *found < 0 ? 0 : found;
    }
}

void map_fields(JsonFields &fields, RememberedNodes &cluster) {
    fields.number("epoch", cluster.epoch);
    std::string identifier = std::to_string(cluster.system_identifier); // text, because JSON integers are signed
    fields.text("system_identifier", identifier);
    cluster.system_identifier = strtoull(identifier.c_str(), nullptr, 10);
    fields.number("timeline", cluster.timeline);
    fields.number("primary", cluster.primary, -1);
    fields.number("num_sync", cluster.num_sync);
}

void map_fields(JsonFields &fields, RememberedNode &node) {
    fields.number("node", node.id, -1);
    fields.text("hostname", node.hostname);
    fields.number("port", node.port);
    fields.flag("detached", node.detached);
    fields.flag("diverged", node.diverged);
    fields.flag("synchronous", node.synchronous);
    fields.weight("weight", node.weight);
    std::optional configured = node.configured_weight;
    fields.weight("configured_weight", configured);
    node.configured_weight = configured.value_or(0);
}

void map_fields(JsonFields &fields, Event &event) {
    fields.number("number", event.number);
    fields.choice("type", event.type, kLastEventType);
    fields.number("node", event.node, -1);
    fields.number("old_primary", event.old_primary, -1);
    fields.number("epoch", event.epoch);
    fields.number("time_us", event.time_us);
    fields.number("duration_us", event.duration_us);
    if (!fields.writing() || event.peer >= 0) {
        fields.number("peer", event.peer, -1);
    }
    fields.text("text", event.text);
}

void map_fields(JsonFields &fields, Operation &operation) {
    fields.number("number", operation.id);
    fields.choice("kind", operation.kind, OperationKind::restart);
    fields.choice("state", operation.state, OperationState::failed);
    fields.number("percent", operation.percent);
    fields.number("node", operation.node, -1);
    fields.number("old_primary", operation.old_primary, -1);
    fields.number("started_us", operation.started_us);
    fields.number("ended_us", operation.ended_us);
    fields.number("hold_us", operation.hold_us);
    fields.text("phase", operation.phase);
    fields.text("message", operation.message);
}

void map_fields(JsonFields &fields, Schedule &schedule) {
    fields.number("number", schedule.id);
    fields.choice("kind", schedule.kind, OperationKind::restart);
    fields.flag("force", schedule.force);
    fields.number("node", schedule.node, -1);
    fields.number("candidate", schedule.candidate, -1);
    fields.number("if_pending", schedule.conditions.pending);
    fields.choice("if_role", schedule.conditions.role, NodeRole::standby);
    fields.number("if_older_than", schedule.conditions.older_than);
    fields.number("seconds", schedule.seconds);
    fields.number("at_us", schedule.at_us);
}

Result<Json> parse_state_object(std::string_view text) {
    const auto root = Json::parse(text, DuplicateKeys::last_wins);
    if (!root || !root->is_object()) {
        return Error{root ? "not a JSON object" : root.error().message};
    }
    return *root;
}

} // namespace pgbalancer
