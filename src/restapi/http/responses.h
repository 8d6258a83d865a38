// responses.h: builds JSON responses and errors in the native API's format.
#pragma once

#include "common/json.h"
#include "restapi/http/http_message.h"

namespace pgbalancer {

inline HttpResponse json_response(const Json &body, int status = 200) {
    return {.status = status, .body = body.dump() + "\n"};
}

// Builds the standard error body: a message for people, a code for programs, and the HTTP status.
inline HttpResponse error_response(int status, std::string_view code, std::string_view message) {
    return json_response(Json::object({{"error", message}, {"code", code}, {"status", status}}), status);
}

inline HttpResponse too_many_requests(int seconds) {
    HttpResponse response =
        error_response(429, "too_many_requests", "too many requests from your address; try again later");
    response.headers.emplace_back("Retry-After", std::to_string(seconds));
    return response;
}

// Parses the body of a request. An error message gives the line and column.
inline Result<Json> parse_body(std::string_view body) {
    const auto parsed = Json::parse(body);
    if (!parsed) {
        const JsonError &error = parsed.error();
        return make_error("the body is not JSON: line {}, column {}: {}", error.line, error.column,
                          valid_utf8(error.message));
    }
    return *parsed;
}

} // namespace pgbalancer
