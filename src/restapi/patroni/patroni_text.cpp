#include "restapi/patroni/patroni_text.h"

#include "common/timestamp.h"
#include "common/words.h"
#include "config/duration_text.h"
#include "restapi/http/responses.h"

#include <algorithm>

namespace pgbalancer {

HttpResponse text_response(int status, std::string_view text) {
    return {.status = status, .content_type = "text/plain; charset=utf-8", .body = std::string(text)};
}

Result<Json, HttpResponse> read_object(const HttpRequest &request, BodyNeed need) {
    if (request.body.empty()) {
        if (need == BodyNeed::optional) {
            return Json::object();
        }
        const bool has_length =
            request.header("content-length") != nullptr || request.header("transfer-encoding") != nullptr;
        return text_response(has_length ? 400 : 411, "a JSON object is needed");
    }
    auto parsed = parse_body(request.body);
    if (!parsed) {
        return text_response(400, parsed.error().message);
    }
    if (!parsed->is_object() || (parsed->names().empty() && need == BodyNeed::required)) {
        return text_response(400, "the body must be a non-empty JSON object");
    }
    return std::move(*parsed);
}

std::optional<std::string> BodyReader::text(const char *name) {
    const Json value = object_.member(name);
    if (value.is_null()) {
        return std::nullopt;
    }
    if (value.integer()) {
        return std::to_string(*value.integer()); // a timeout or a version may be sent as a number
    }
    if (!value.string()) {
        problem_ = std::string(name) + " must be a string";
        return std::nullopt;
    }
    return std::string(*value.string());
}

bool BodyReader::flag(const char *name) const {
    const Json value = object_.member(name);
    if (value.string()) {
        static constexpr std::string_view kYes[] = {"on", "true", "yes", "1"};
        return std::ranges::any_of(kYes, [&](std::string_view yes) { return same_word(*value.string(), yes); });
    }
    return value.boolean() == true || value.integer() == 1;
}

ScheduledTime read_schedule(std::string_view text, std::string_view action, int64_t now_us) {
    const auto time = parse_timestamp(text);
    if (!time && time.error() == TimestampFault::no_zone) {
        return {.status = 400, .problem = "Timezone information is mandatory for the scheduled " + std::string(action)};
    }
    if (!time) {
        return {.status = 422,
                .problem = "Unable to parse scheduled timestamp. It should be in an unambiguous format, e.g. ISO 8601"};
    }
    if (*time <= now_us) {
        return {.status = 422, .problem = "Cannot schedule " + std::string(action) + " in the past"};
    }
    return {.at_us = *time};
}

std::optional<uint32_t> read_seconds(std::string_view text) {
    constexpr std::chrono::seconds kMost = std::chrono::days(30);
    const auto duration = parse_duration(text, DurationUnit::seconds).value_or(std::chrono::milliseconds(0));
    const auto seconds = std::chrono::duration_cast<std::chrono::seconds>(duration);
    return seconds.count() > 0 && seconds == duration && seconds <= kMost
               ? std::optional(static_cast<uint32_t>(seconds.count()))
               : std::nullopt;
}

} // namespace pgbalancer
