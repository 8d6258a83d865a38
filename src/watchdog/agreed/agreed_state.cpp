#include "watchdog/agreed/agreed_state.h"

#include <cstdlib>
#include <jansson.h>
#include <memory>
#include <utility>

namespace pgbalancer {

namespace {

using Json = std::unique_ptr<json_t, decltype([](json_t *value) { json_decref(value); })>;

// Keys are sorted, so equal values give equal texts.
std::string text_of(const json_t *value) {
    const std::unique_ptr<char, decltype([](char *text) { free(text); })> text(
        json_dumps(value, JSON_COMPACT | JSON_ENCODE_ANY | JSON_SORT_KEYS));
    return text.get();
}

struct Command {
    json_t *expect; // null if the command lacks the key
    json_t *set;
    json_t *events;
};

bool is_absent_or(const json_t *value, json_type type) { return value == nullptr || json_typeof(value) == type; }

bool is_well_formed(const Command &command) {
    const char *name;
    json_t *revision;
    json_object_foreach(command.expect, name, revision) {
        if (!json_is_integer(revision)) {
            return false;
        }
    }
    return is_absent_or(command.expect, JSON_OBJECT) && is_absent_or(command.set, JSON_OBJECT) &&
           is_absent_or(command.events, JSON_ARRAY);
}

void append_item(std::string &list, uint64_t revision, std::string_view json) {
    list.append(R"({"revision":)").append(std::to_string(revision)).append(R"(,"value":)").append(json).append("}");
}

} // namespace

bool AgreedState::apply(uint64_t index, std::string_view text) {
    const Json parsed(json_loadb(text.data(), text.size(), 0, nullptr));
    const Command command = {.expect = json_object_get(parsed.get(), "expect"),
                             .set = json_object_get(parsed.get(), "set"),
                             .events = json_object_get(parsed.get(), "events")};
    if (!json_is_object(parsed.get()) || !is_well_formed(command) || !is_expected(command.expect)) {
        return false;
    }
    const char *name;
    json_t *value;
    json_object_foreach(command.set, name, value) {
        if (!json_is_null(value)) {
            values_[name] = {.revision = index, .json = text_of(value)};
            revision_ = index;
        } else if (values_.erase(name) > 0) {
            revision_ = index;
        }
    }
    size_t place;
    json_array_foreach(command.events, place, value) {
        events_.push_back({.revision = index, .json = text_of(value)});
        revision_ = index;
    }
    while (events_.size() > kMostEvents) {
        events_.pop_front();
    }
    return true;
}

bool AgreedState::is_expected(json_t *revisions) const {
    const char *name;
    json_t *revision;
    json_object_foreach(revisions, name, revision) {
        const auto value = values_.find(name);
        const uint64_t found = value == values_.end() ? 0 : value->second.revision;
        if (!std::cmp_equal(json_integer_value(revision), found)) {
            return false;
        }
    }
    return true;
}

std::string AgreedState::text() const {
    std::string text = R"({"revision":)" + std::to_string(revision_) + R"(,"values":{)";
    const char *separator = "";
    for (const auto &[name, value] : values_) {
        text.append(separator).append(text_of(Json(json_stringn(name.data(), name.size())).get())).append(":");
        append_item(text, value.revision, value.json);
        separator = ",";
    }
    text += R"(},"events":[)";
    separator = "";
    for (const Event &event : events_) {
        text += separator;
        append_item(text, event.revision, event.json);
        separator = ",";
    }
    return text + "]}";
}

} // namespace pgbalancer
