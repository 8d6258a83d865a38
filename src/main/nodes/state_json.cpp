#include "main/nodes/state_json.h"

#include <algorithm>
#include <cmath>
#include <cstdlib>
#include <iterator>

namespace pgbalancer {

// ---- Writing ----

void put(json_t *object, const char *name, int64_t value) { json_object_set_new(object, name, json_integer(value)); }
void put_text(json_t *object, const char *name, std::string_view value) {
    // Texts come from servers and may be cut inside a character. In invalid UTF-8, non-ASCII bytes become '?'.
    json_t *text = json_stringn(value.data(), value.size());
    std::string plain;
    if (text == nullptr) {
        std::ranges::transform(value, std::back_inserter(plain), [](char c) { return (c & 0x80) != 0 ? '?' : c; });
        text = json_stringn(plain.data(), plain.size());
    }
    json_object_set_new(object, name, text);
}

// The system identifier is written as text, because JSON integers are signed.
void put_cluster(json_t *object, const RememberedNodes &cluster) {
    put(object, "epoch", static_cast<int64_t>(cluster.epoch));
    put_text(object, "system_identifier", std::to_string(cluster.system_identifier));
    put(object, "timeline", cluster.timeline);
    put(object, "primary", cluster.primary);
    put(object, "num_sync", cluster.num_sync);
}

json_t *json_of(const RememberedNode &node) {
    json_t *object = json_object();
    put(object, "node", node.id);
    put_text(object, "hostname", node.hostname);
    put(object, "port", node.port);
    json_object_set_new(object, "detached", json_boolean(node.detached));
    json_object_set_new(object, "diverged", json_boolean(node.diverged));
    json_object_set_new(object, "synchronous", json_boolean(node.synchronous));
    json_object_set_new(object, "weight", node.weight ? json_real(*node.weight) : json_null());
    json_object_set_new(object, "configured_weight", json_real(node.configured_weight));
    return object;
}

json_t *json_of(const Event &event) {
    json_t *object = json_object();
    put(object, "number", static_cast<int64_t>(event.number));
    put(object, "type", static_cast<int64_t>(event.type));
    put(object, "node", event.node);
    put(object, "old_primary", event.old_primary);
    put(object, "epoch", static_cast<int64_t>(event.epoch));
    put(object, "time_us", event.time_us);
    put(object, "duration_us", event.duration_us);
    if (event.peer >= 0) {
        put(object, "peer", event.peer);
    }
    put_text(object, "text", event.text.view());
    return object;
}

json_t *json_of(const Operation &operation) {
    json_t *object = json_object();
    put(object, "number", static_cast<int64_t>(operation.id));
    put(object, "kind", static_cast<int64_t>(operation.kind));
    put(object, "state", static_cast<int64_t>(operation.state));
    put(object, "percent", operation.percent);
    put(object, "node", operation.node);
    put(object, "old_primary", operation.old_primary);
    put(object, "started_us", operation.started_us);
    put(object, "ended_us", operation.ended_us);
    put(object, "hold_us", operation.hold_us);
    put_text(object, "phase", operation.phase.view());
    put_text(object, "message", operation.message.view());
    return object;
}

json_t *json_of(const Schedule &schedule) {
    json_t *object = json_object();
    put(object, "number", static_cast<int64_t>(schedule.id));
    put(object, "kind", static_cast<int64_t>(schedule.kind));
    json_object_set_new(object, "force", json_boolean(schedule.force));
    put(object, "node", schedule.node);
    put(object, "candidate", schedule.candidate);
    put(object, "if_pending", schedule.conditions.pending);
    put(object, "if_role", static_cast<int64_t>(schedule.conditions.role));
    put(object, "if_older_than", schedule.conditions.older_than);
    put(object, "seconds", schedule.seconds);
    put(object, "at_us", schedule.at_us);
    return object;
}

std::string text_of(const Json &value, size_t flags) {
    const std::unique_ptr<char, decltype([](char *text) { free(text); })> text(json_dumps(value.get(), flags));
    return text ? std::string(text.get()) : std::string();
}

// ---- Reading ----

namespace {

template <class Enum> Enum choice(const json_t *object, const char *name, Enum last) {
    return static_cast<Enum>(std::min(number_in<uint8_t>(object, name), static_cast<uint8_t>(last)));
}

double real_in(const json_t *object, const char *name) {
    const double value = json_number_value(json_object_get(object, name));
    return std::isfinite(value) && value >= 0 ? value : 0;
}

} // namespace

std::string text_in(const json_t *object, const char *name) {
    const json_t *value = json_object_get(object, name);
    return json_is_string(value) ? std::string(json_string_value(value), json_string_length(value)) : std::string();
}

bool flag_in(const json_t *object, const char *name) { return json_is_true(json_object_get(object, name)); }

void read_cluster(const json_t *object, RememberedNodes &cluster) {
    cluster.epoch = number_in<uint64_t>(object, "epoch");
    cluster.system_identifier = strtoull(text_in(object, "system_identifier").c_str(), nullptr, 10);
    cluster.timeline = number_in<uint32_t>(object, "timeline");
    cluster.primary = number_in<int>(object, "primary", -1);
    cluster.num_sync = number_in<uint32_t>(object, "num_sync");
}

void read_json(const json_t *object, RememberedNode &node) {
    node.id = number_in<int>(object, "node", -1);
    node.hostname = text_in(object, "hostname");
    node.port = number_in<uint16_t>(object, "port");
    node.detached = flag_in(object, "detached");
    node.diverged = flag_in(object, "diverged");
    node.synchronous = flag_in(object, "synchronous");
    if (json_is_number(json_object_get(object, "weight"))) {
        node.weight = real_in(object, "weight");
    }
    node.configured_weight = real_in(object, "configured_weight");
}

void read_json(const json_t *object, Event &event) {
    event.number = number_in<uint64_t>(object, "number");
    event.type = choice(object, "type", kLastEventType);
    event.node = number_in<int32_t>(object, "node", -1);
    event.old_primary = number_in<int32_t>(object, "old_primary", -1);
    event.epoch = number_in<uint64_t>(object, "epoch");
    event.time_us = number_in<int64_t>(object, "time_us");
    event.duration_us = number_in<int64_t>(object, "duration_us");
    event.peer = number_in<int32_t>(object, "peer", -1);
    event.text.set(text_in(object, "text"));
}

void read_json(const json_t *object, Operation &operation) {
    operation.id = number_in<uint64_t>(object, "number");
    operation.kind = choice(object, "kind", OperationKind::restart);
    operation.state = choice(object, "state", OperationState::failed);
    operation.percent = number_in<uint8_t>(object, "percent");
    operation.node = number_in<int32_t>(object, "node", -1);
    operation.old_primary = number_in<int32_t>(object, "old_primary", -1);
    operation.started_us = number_in<int64_t>(object, "started_us");
    operation.ended_us = number_in<int64_t>(object, "ended_us");
    operation.hold_us = number_in<int64_t>(object, "hold_us");
    operation.phase.set(text_in(object, "phase"));
    operation.message.set(text_in(object, "message"));
}

void read_json(const json_t *object, Schedule &schedule) {
    schedule.id = number_in<uint64_t>(object, "number");
    schedule.kind = choice(object, "kind", OperationKind::restart);
    schedule.force = flag_in(object, "force");
    schedule.node = number_in<int32_t>(object, "node", -1);
    schedule.candidate = number_in<int32_t>(object, "candidate", -1);
    schedule.conditions = {.pending = number_in<uint8_t>(object, "if_pending"),
                           .role = choice(object, "if_role", NodeRole::standby),
                           .older_than = number_in<int32_t>(object, "if_older_than")};
    schedule.seconds = number_in<uint32_t>(object, "seconds");
    schedule.at_us = number_in<int64_t>(object, "at_us");
}

} // namespace pgbalancer
