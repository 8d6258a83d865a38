// parameter_routes.cpp: lists, sets and resets PostgreSQL's parameters on all servers.
#include "restapi/core/api_server.h"
#include "restapi/core/parameter_requests.h"
#include "restapi/http/http_message.h"
#include "restapi/native/native_api.h"

#include <fmt/format.h>

namespace pgbalancer {

namespace {

HttpResponse parameter_error(const ParameterOutcome &outcome) {
    const char *code = outcome.status == 400   ? "invalid_value"
                       : outcome.status == 403 ? "login_needed"
                       : outcome.status == 404 ? "not_found"
                       : outcome.status == 409 ? "conflict"
                                               : "unavailable";
    return error_response(outcome.status, code, outcome.message);
}

Reply get_server_parameters(ApiServer &api, ApiCall &call) {
    const std::string name(call.request.parameter("name").value_or(""));
    return list_server_parameters(api, call, name, [](ApiCall &, const ParameterOutcome &outcome) {
        return outcome.status != 200 ? parameter_error(outcome)
                                     : json_response(Json::object({{"parameters", outcome.parameters}}));
    });
}

Reply patch_server_parameters(ApiServer &api, ApiCall &call) {
    BodyFields body(call.request);
    if (auto problem = body.syntax_problem()) {
        return problem;
    }
    if (body.object().names().empty()) {
        return error_response(400, "invalid_value", "the request names no parameter to change");
    }
    call.detail = fmt::format("{}", fmt::join(body.object().names(), ", "));
    const auto respond = [](ApiCall &, const ParameterOutcome &outcome) {
        return outcome.status != 200
                   ? parameter_error(outcome)
                   : json_response(Json::object(
                         {{"status", "success"}, {"message", outcome.message}, {"parameters", outcome.parameters}}));
    };
    return change_server_parameters(api, call, body.object(), OnRefusal::change_nothing, respond);
}

} // namespace

RouteTable parameter_routes() {
    using enum HttpMethod;
    // clang-format off
    return {
        {get, "/api/v1/parameters", Access::viewer, get_server_parameters, "Lists PostgreSQL's parameters that are stored, differ between the servers, or wait for a restart", "ServerParameters", {}, "404 503 504", "name"},
        {patch, "/api/v1/parameters", Access::admin, patch_server_parameters, "Sets PostgreSQL's parameters on every server; null resets a parameter", "ServerParametersChanged", "ServerParameterChange", "409 503 504"},
    };
    // clang-format on
}

} // namespace pgbalancer
