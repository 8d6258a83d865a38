#include "main/agreement/agreed_text.h"

#include "main/nodes/state_json.h"

#include <algorithm>

namespace pgbalancer {

namespace {

// Keys are sorted, so that the same value always gives the same text.
constexpr size_t kPlain = JSON_COMPACT | JSON_SORT_KEYS;

std::string cluster_text(const RememberedNodes &cluster) {
    const Json object(json_object());
    put_cluster(object.get(), cluster);
    return text_of(object, kPlain);
}

std::string nodes_text(const std::vector<RememberedNode> &nodes) {
    const Json array(json_array());
    for (const RememberedNode &node : nodes) {
        json_t *object = json_of(node);
        json_object_set_new(object, "at_once", json_boolean(node.at_once));
        put(object, "patience", node.patience.count());
        json_array_append_new(array.get(), object);
    }
    return text_of(array, kPlain);
}

std::string operation_text(const AgreedOperation &operation) {
    const Json object(json_of(operation.shown));
    put(object.get(), "peer", operation.peer);
    put(object.get(), "hold", static_cast<int64_t>(operation.hold));
    put(object.get(), "promised", operation.promised);
    json_object_set_new(object.get(), "promoted", json_boolean(operation.promoted));
    json_object_set_new(object.get(), "asked", json_boolean(operation.asked));
    put(object.get(), "attempt", operation.attempt);
    return text_of(object, kPlain);
}

std::string schedules_text(const ClusterState &state) {
    const Json object(json_object());
    put(object.get(), "last", static_cast<int64_t>(state.last_schedule));
    json_object_set_new(object.get(), "list", json_of(state.schedules));
    return text_of(object, kPlain);
}

std::string since_text(int64_t since_us) {
    const Json object(json_object());
    put(object.get(), "since_us", since_us);
    return text_of(object, kPlain);
}

std::string parameters_text(const std::string &lines) {
    const Json object(json_object());
    put_text(object.get(), "lines", lines);
    return text_of(object, kPlain);
}

NamedTexts parts_of(const ClusterState &state) {
    return {{"cluster", cluster_text(state.nodes)},
            {"nodes", nodes_text(state.nodes.nodes)},
            {"operation", operation_text(state.operation)},
            {"schedules", schedules_text(state)},
            {"maintenance", since_text(state.maintenance_since_us)},
            {"paused", since_text(state.paused_since_us)},
            {"parameters", parameters_text(state.parameters)}};
}

void read_nodes(const json_t *array, std::vector<RememberedNode> &nodes) {
    nodes = list_of<RememberedNode>(array);
    for (size_t i = 0; i < nodes.size(); i++) {
        const json_t *object = json_array_get(array, i);
        nodes[i].at_once = flag_in(object, "at_once");
        nodes[i].patience = std::chrono::seconds(number_in<uint32_t>(object, "patience"));
    }
}

void read_operation(const json_t *object, AgreedOperation &operation) {
    read_json(object, operation.shown);
    operation.peer = number_in<int>(object, "peer", -1);
    operation.hold = number_in<uint64_t>(object, "hold") & kHoldReasons;
    operation.promised = number_in<int>(object, "promised", -1);
    operation.promoted = flag_in(object, "promoted");
    operation.asked = flag_in(object, "asked");
    operation.attempt = number_in<int>(object, "attempt", 1);
}

void read_part(std::string_view name, const json_t *value, ClusterState &state) {
    if (name == "cluster") {
        read_cluster(value, state.nodes);
    } else if (name == "nodes") {
        read_nodes(value, state.nodes.nodes);
    } else if (name == "operation") {
        read_operation(value, state.operation);
    } else if (name == "schedules") {
        state.last_schedule = number_in<uint64_t>(value, "last");
        state.schedules = list_in<Schedule>(value, "list");
    } else if (name == "maintenance") {
        state.maintenance_since_us = number_in<int64_t>(value, "since_us");
    } else if (name == "paused") {
        state.paused_since_us = number_in<int64_t>(value, "since_us");
    } else if (name == "parameters") {
        state.parameters = text_in(value, "lines");
    }
}

} // namespace

Result<AgreedText> read_agreed(std::string_view text) {
    json_error_t error;
    const Json root(json_loadb(text.data(), text.size(), 0, &error));
    if (!root || !json_is_object(root.get())) {
        return Error{root ? "not a JSON object" : std::string(error.text)};
    }
    AgreedText agreed;
    agreed.revision = number_in<uint64_t>(root.get(), "revision");
    const char *name = nullptr;
    json_t *entry = nullptr;
    json_object_foreach(json_object_get(root.get(), "values"), name, entry) {
        agreed.revisions[name] = number_in<uint64_t>(entry, "revision");
        read_part(name, json_object_get(entry, "value"), agreed.state);
    }
    const json_t *events = json_object_get(root.get(), "events");
    for (size_t i = 0; i < json_array_size(events); i++) {
        const json_t *object = json_array_get(events, i);
        AgreedEvent &event = agreed.events.emplace_back();
        event.revision = number_in<uint64_t>(object, "revision");
        read_json(json_object_get(object, "value"), event.event);
    }
    return agreed;
}

NamedTexts differences(const ClusterState &present, const AgreedText &agreed) {
    NamedTexts parts = parts_of(present);
    NamedTexts before = parts_of(agreed.state);
    RememberedNodes cluster = agreed.state.nodes;
    cluster.epoch = std::max(cluster.epoch, present.nodes.epoch);
    before["cluster"] = cluster_text(cluster);
    std::erase_if(parts, [&](const auto &part) { return agreed.has(part.first) && before[part.first] == part.second; });
    return parts;
}

std::string write_command(const NamedTexts &parts, const Revisions &expected, std::span<const Event> events, int self) {
    const Json root(json_object());
    json_t *expect = json_object();
    for (const auto &[name, revision] : expected) {
        put(expect, name.c_str(), static_cast<int64_t>(revision));
    }
    json_object_set_new(root.get(), "expect", expect);
    json_t *set = json_object();
    for (const auto &[name, value] : parts) {
        json_object_set_new(set, name.c_str(), json_loadb(value.data(), value.size(), 0, nullptr));
    }
    json_object_set_new(root.get(), "set", set);
    json_t *list = json_array();
    for (Event event : events) {
        event.peer = self;
        json_array_append_new(list, json_of(event));
    }
    json_object_set_new(root.get(), "events", list);
    return text_of(root, kPlain);
}

} // namespace pgbalancer
