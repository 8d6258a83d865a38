// state_json.h: converts the supervisor's state to and from JSON, for the state file and the other pgbalancers. Pure.
//
// The JSON names nodes by number. It may have been edited by hand or written by another version, so a value of the
// wrong type or out of range is treated as missing. Only an unknown enum value up to 255 differs: it is read as the
// last known value.
#pragma once

#include "common/json.h"
#include "main/nodes/node_table.h"
#include "shm/layout.h"

#include <algorithm>
#include <cstdint>
#include <optional>
#include <string>
#include <type_traits>
#include <utility>
#include <vector>

namespace pgbalancer {

// Copies the fields of a record to a JSON object, or from one. Each record has one list of fields, map_fields(), which
// serves both directions, so that neither can miss a field. The lists are a stored format: releases exchange it.
class JsonFields {
  public:
    JsonFields() : object_(Json::object()), writing_(true) {}
    explicit JsonFields(Json object) : object_(std::move(object)), writing_(false) {} // reads `object`

    bool writing() const { return writing_; }
    const Json &object() const { return object_; }

    template <WholeNumber T> void number(const char *name, T &value, std::type_identity_t<T> if_missing = 0) {
        if (writing_) {
            object_.set(name, value);
        } else {
            const auto found = object_.member(name).integer();
            value = found && std::in_range<T>(*found) ? static_cast<T>(*found) : if_missing;
        }
    }
    template <class Enum> void choice(const char *name, Enum &value, Enum last) {
        auto code = static_cast<uint8_t>(value);
        number(name, code);
        value = std::min(static_cast<Enum>(code), last);
    }
    template <size_t N> void text(const char *name, FixedText<N> &value) {
        std::string copy(value.view());
        text(name, copy);
        value.set(copy);
    }
    void text(const char *name, std::string &value);
    void flag(const char *name, bool &value);
    void weight(const char *name, std::optional<double> &value); // a negative weight is read as 0

    template <class Record> void list(const char *name, std::vector<Record> &records);

  private:
    Json object_;
    bool writing_;
};

void map_fields(JsonFields &fields, RememberedNodes &cluster); // every field except the list of nodes
void map_fields(JsonFields &fields, RememberedNode &node);
void map_fields(JsonFields &fields, Event &event);
void map_fields(JsonFields &fields, Operation &operation);
void map_fields(JsonFields &fields, Schedule &schedule);

template <class Record> Json record_to_json(Record record) {
    JsonFields fields;
    map_fields(fields, record);
    return fields.object();
}

template <class Record> Record record_from_json(const Json &object) {
    Record record;
    JsonFields fields(object);
    map_fields(fields, record);
    return record;
}

template <class Record> void JsonFields::list(const char *name, std::vector<Record> &records) {
    if (writing_) {
        Json array = Json::array();
        for (const Record &record : records) {
            array.add(record_to_json(record));
        }
        object_.set(name, array);
    } else {
        for (const Json &element : object_.member(name).elements()) {
            records.push_back(record_from_json<Record>(element));
        }
    }
}

// Parses the state file or the agreed state, which must be a JSON object.
Result<Json> parse_state_object(std::string_view text);

} // namespace pgbalancer
