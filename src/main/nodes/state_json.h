// state_json.h: converts the supervisor's state to and from JSON, for the state file and the other pgbalancers. Pure.
//
// The JSON names nodes by number. It may have been edited by hand or written by another version, so a value of the
// wrong type or out of range is treated as missing. Only an unknown enum value up to 255 differs: it is read as the
// last known value.
#pragma once

#include "main/nodes/node_table.h"
#include "shm/layout.h"

#include <cstdint>
#include <jansson.h>
#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace pgbalancer {

struct DropJson {
    void operator()(json_t *value) const { json_decref(value); }
};
using Json = std::unique_ptr<json_t, DropJson>;

// ---- Writing: json_of() returns a new reference ----

void put(json_t *object, const char *name, int64_t value);
void put_text(json_t *object, const char *name, std::string_view value);

// Writes every field of `cluster` except the list of nodes.
void put_cluster(json_t *object, const RememberedNodes &cluster);
json_t *json_of(const RememberedNode &node);
json_t *json_of(const Event &event);
json_t *json_of(const Operation &operation);
json_t *json_of(const Schedule &schedule);

template <class T> json_t *json_of(const std::vector<T> &values) {
    json_t *array = json_array();
    for (const T &value : values) {
        json_array_append_new(array, json_of(value));
    }
    return array;
}

// Serializes `value` with Jansson's `flags`, such as JSON_INDENT(1). Returns an empty string if memory runs out.
std::string text_of(const Json &value, size_t flags);

// ---- Reading ----

template <class T> T number_in(const json_t *object, const char *name, T otherwise = 0) {
    const json_t *value = json_object_get(object, name);
    const json_int_t found = json_integer_value(value);
    const bool fits = json_is_integer(value) && std::in_range<T>(found);
    return fits ? static_cast<T>(found) : otherwise;
}
std::string text_in(const json_t *object, const char *name);
bool flag_in(const json_t *object, const char *name);

void read_cluster(const json_t *object, RememberedNodes &cluster);
void read_json(const json_t *object, RememberedNode &node);
void read_json(const json_t *object, Event &event);
void read_json(const json_t *object, Operation &operation);
void read_json(const json_t *object, Schedule &schedule);

template <class T> std::vector<T> list_of(const json_t *array) {
    std::vector<T> values;
    for (size_t i = 0; i < json_array_size(array); i++) {
        read_json(json_array_get(array, i), values.emplace_back());
    }
    return values;
}
template <class T> std::vector<T> list_in(const json_t *object, const char *name) {
    return list_of<T>(json_object_get(object, name));
}

} // namespace pgbalancer
