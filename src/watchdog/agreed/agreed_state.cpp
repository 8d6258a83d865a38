#include "watchdog/agreed/agreed_state.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

namespace {

void append_item(std::string &list, uint64_t revision, std::string_view json) {
    list.append(R"({"revision":)").append(std::to_string(revision)).append(R"(,"value":)").append(json).append("}");
}

} // namespace

bool AgreedState::apply(uint64_t index, std::string_view text) {
    const auto command = Json::parse(text, DuplicateKeys::last_wins);
    if (!command || !command->is_object()) {
        return false;
    }
    const Json expect = command->member("expect");
    const Json set = command->member("set");
    const Json events = command->member("events");
    const bool well_formed = (expect.is_missing() || expect.is_object()) && (set.is_missing() || set.is_object()) &&
                             (events.is_missing() || events.is_array());
    if (!well_formed || !is_expected(expect)) {
        return false;
    }
    for (const char *name : set.names()) {
        if (const Json value = set.member(name); !value.is_null()) {
            values_[name] = {.revision = index, .json = value.dump(JsonStyle::canonical)};
            revision_ = index;
        } else if (values_.erase(name) > 0) {
            revision_ = index;
        }
    }
    for (const Json &event : events.elements()) {
        events_.push_back({.revision = index, .json = event.dump(JsonStyle::canonical)});
        revision_ = index;
    }
    while (events_.size() > kMostEvents) {
        events_.pop_front();
    }
    return true;
}

bool AgreedState::is_expected(const Json &revisions) const {
    return std::ranges::all_of(revisions.names(), [&](const char *name) {
        const auto expected = revisions.member(name).integer();
        const auto value = values_.find(name);
        return expected && std::cmp_equal(*expected, value == values_.end() ? 0 : value->second.revision);
    });
}

std::string AgreedState::text() const {
    std::string text = R"({"revision":)" + std::to_string(revision_) + R"(,"values":{)";
    const char *separator = "";
    for (const auto &[name, value] : values_) {
        text.append(separator).append(Json(name).dump()).append(":");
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
