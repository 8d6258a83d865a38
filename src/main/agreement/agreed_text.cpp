#include "main/agreement/agreed_text.h"

#include "main/nodes/state_json.h"

#include <algorithm>

namespace pgbalancer {

namespace {

// The agreed state has two more fields for each node than the state file.
void map_agreed_node(JsonFields &fields, RememberedNode &node) {
    map_fields(fields, node);
    fields.flag("at_once", node.at_once);
    int64_t seconds = node.patience.count();
    fields.number("patience", seconds);
    node.patience = std::chrono::seconds(std::in_range<uint32_t>(seconds) ? seconds : 0);
}

void map_agreed_operation(JsonFields &fields, AgreedOperation &operation) {
    map_fields(fields, operation.shown);
    fields.number("peer", operation.peer, -1);
    fields.number("hold", operation.hold);
    operation.hold &= kHoldReasons;
    fields.number("promised", operation.promised, -1);
    fields.flag("promoted", operation.promoted);
    fields.flag("asked", operation.asked);
    fields.number("attempt", operation.attempt, 1);
}

// The parts that are JSON objects. The only other part is "nodes", an array.
constexpr const char *kObjectParts[] = {"cluster", "operation", "schedules", "maintenance", "paused", "parameters"};

void map_part(JsonFields &fields, std::string_view name, ClusterState &state) {
    if (name == "cluster") {
        map_fields(fields, state.nodes);
    } else if (name == "operation") {
        map_agreed_operation(fields, state.operation);
    } else if (name == "schedules") {
        fields.number("last", state.last_schedule);
        fields.list("list", state.schedules);
    } else if (name == "maintenance") {
        fields.number("since_us", state.maintenance_since_us);
    } else if (name == "paused") {
        fields.number("since_us", state.paused_since_us);
    } else if (name == "parameters") {
        fields.text("lines", state.parameters);
    }
}

NamedTexts parts_of(ClusterState state) {
    Json nodes = Json::array();
    for (RememberedNode &node : state.nodes.nodes) {
        JsonFields fields;
        map_agreed_node(fields, node);
        nodes.add(fields.object());
    }
    NamedTexts parts{{"nodes", nodes.dump(JsonStyle::canonical)}};
    for (const char *name : kObjectParts) {
        JsonFields fields;
        map_part(fields, name, state);
        parts[name] = fields.object().dump(JsonStyle::canonical);
    }
    return parts;
}

uint64_t revision_in(const Json &object) {
    uint64_t revision = 0;
    JsonFields(object).number("revision", revision);
    return revision;
}

} // namespace

Result<AgreedText> read_agreed(std::string_view text) {
    const auto root = parse_state_object(text);
    if (!root) {
        return root.error();
    }
    AgreedText agreed;
    agreed.revision = revision_in(*root);
    const Json values = root->member("values");
    for (const char *name : values.names()) {
        agreed.revisions[name] = revision_in(values.member(name));
        JsonFields fields(values.member(name).member("value"));
        map_part(fields, name, agreed.state);
    }
    for (const Json &node : values.at("nodes.value").elements()) {
        JsonFields fields(node);
        map_agreed_node(fields, agreed.state.nodes.nodes.emplace_back());
    }
    for (const Json &entry : root->member("events").elements()) {
        agreed.events.push_back(
            {.revision = revision_in(entry), .event = record_from_json<Event>(entry.member("value"))});
    }
    return agreed;
}

NamedTexts differences(const ClusterState &present, const AgreedText &agreed) {
    NamedTexts parts = parts_of(present);
    NamedTexts before = parts_of(agreed.state);
    RememberedNodes cluster = agreed.state.nodes;
    cluster.epoch = std::max(cluster.epoch, present.nodes.epoch);
    before["cluster"] = record_to_json(cluster).dump(JsonStyle::canonical);
    std::erase_if(parts, [&](const auto &part) { return agreed.has(part.first) && before[part.first] == part.second; });
    return parts;
}

std::string write_command(const NamedTexts &parts, const Revisions &expected, std::span<const Event> events, int self) {
    Json expect = Json::object();
    for (const auto &[name, revision] : expected) {
        expect.set(name.c_str(), revision);
    }
    Json set = Json::object();
    for (const auto &[name, text] : parts) {
        if (const auto value = Json::parse(text, DuplicateKeys::last_wins)) {
            set.set(name.c_str(), *value);
        }
    }
    Json list = Json::array();
    for (Event event : events) {
        event.peer = self;
        list.add(record_to_json(event));
    }
    return Json::object({{"expect", expect}, {"set", set}, {"events", list}}).dump(JsonStyle::canonical);
}

} // namespace pgbalancer
