#include "restapi/core/body_fields.h"

#include "restapi/core/values.h"
#include "restapi/http/responses.h"

#include "common/timestamp.h"
#include "common/words.h"

#include <cmath>

namespace pgbalancer {

namespace {

// RFC 8259 defines only this media type for JSON. A charset parameter has no effect and is ignored.
bool is_json(const std::string *type) {
    return type != nullptr &&
           lower_case(trimmed(std::string_view(*type).substr(0, type->find(';')))) == "application/json";
}

} // namespace

BodyFields::BodyFields(const HttpRequest &request) : object_(Json::object()) {
    if (request.body.empty()) {
        return;
    }
    if (!is_json(request.header("content-type"))) {
        problem_ = error_response(415, "unsupported_media_type",
                                  "the body must be JSON, with the header Content-Type: application/json");
        return;
    }
    auto parsed = parse_body(request.body);
    if (!parsed) {
        problem_ = error_response(400, "malformed_json", parsed.error().message);
    } else if (!parsed->is_object()) {
        problem_ = error_response(400, "malformed_json", "the body must be a JSON object");
    } else {
        object_ = std::move(*parsed);
    }
}

Json BodyFields::take(const char *name) {
    known_.insert(name);
    return object_.member(name);
}

void BodyFields::complain(const char *name, const std::string &what) {
    if (!problem_) {
        problem_ = error_response(400, "invalid_value", std::string(name) + " " + what);
    }
}

std::optional<double> BodyFields::number(const char *name, double min, double max) {
    const Json value = take(name);
    if (value.is_null()) {
        return std::nullopt;
    }
    const double number = value.number().value_or(0);
    if (!value.number() || number < min || number > max) {
        complain(name, "must be a number from " + number_json(min).dump() + " to " + number_json(max).dump());
        return std::nullopt;
    }
    return number;
}

std::optional<int> BodyFields::integer(const char *name, int min, int max) {
    const auto value = number(name, min, max);
    if (value && *value != std::floor(*value)) {
        complain(name, "must be a whole number");
        return std::nullopt;
    }
    return value ? std::optional(static_cast<int>(*value)) : std::nullopt;
}

bool BodyFields::flag(const char *name) {
    const Json value = take(name);
    if (!value.is_null() && !value.boolean()) {
        complain(name, "must be true or false");
    }
    return value.boolean() == true;
}

std::optional<std::string> BodyFields::text(const char *name) {
    const Json value = take(name);
    if (!value.is_null() && !value.string()) {
        complain(name, "must be a string");
        return std::nullopt;
    }
    return value.is_null() ? std::nullopt : std::optional(std::string(*value.string()));
}

std::optional<int64_t> BodyFields::time(const char *name) {
    const auto written = text(name);
    if (!written) {
        return std::nullopt;
    }
    const auto time = parse_timestamp(*written);
    if (!time) {
        complain(name, "is invalid: " + explain(time.error(), *written));
        return std::nullopt;
    }
    return *time;
}

double BodyFields::required_number(const char *name, double min, double max) {
    require(name);
    return number(name, min, max).value_or(min);
}

std::string BodyFields::required_text(const char *name) {
    require(name);
    return text(name).value_or("");
}

bool BodyFields::required_flag(const char *name) {
    require(name);
    return flag(name);
}

void BodyFields::require(const char *name) {
    if (take(name).is_null()) {
        complain(name, "is missing");
    }
}

std::optional<HttpResponse> BodyFields::problem() {
    for (const char *name : object_.names()) {
        if (!problem_ && !known_.contains(std::string_view(name))) {
            problem_ =
                error_response(400, "unknown_field", "unknown field \"" + std::string(name) + "\" in the request body");
        }
    }
    return std::move(problem_);
}

} // namespace pgbalancer
