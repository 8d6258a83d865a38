// native_api.h: what the files of pgbalancer's own API share. Each file has handlers and, at its end, their routes. A
// handler reads shared memory and answers at once, or asks the supervisor and answers later.
#pragma once

#include "restapi/core/supervisor_requests.h"

#include <span>
#include <string_view>

namespace pgbalancer {

RouteTable health_routes();
RouteTable node_routes();
RouteTable control_routes();
RouteTable config_routes(); // in control_routes.cpp
RouteTable parameter_routes();
RouteTable session_routes();
RouteTable statement_routes();
RouteTable failover_routes();
RouteTable event_routes(); // in failover_routes.cpp
RouteTable site_routes();
RouteTable why_routes();
RouteTable auth_routes();
RouteTable metrics_routes();

// The OpenAPI schema of a node, made from the same table as the node's JSON.
Json node_schema();

// Whether the caller would pass all checks of a route for operators, including that of the client certificate.
bool is_operator(ApiServer &api, ApiCall call);

// Returns true unless the request consents to a loss of commits or other data: by ?keep_commits=false, or by "force"
// without that parameter.
inline bool keeps_commits(const HttpRequest &request, bool force) {
    return request.parameter("keep_commits").value_or(force ? "false" : "true") != "false";
}

inline constexpr int kMaxWaitSeconds = 3600;
// Starts or schedules an operation. Responds when it has begun or, with ?wait=SECONDS, when it has ended. `text` is a
// sealed memfd, or -1. In failover_routes.cpp.
Reply begin_operation(ApiServer &api, ApiCall &call, const RequestBody &request, std::string message, int text = -1);

// The standard success response.
inline HttpResponse success_response(std::string_view message) {
    return json_response(Json::object({{"status", "success"}, {"message", message}}));
}
// Like success_response(), with the supervisor's message.
inline Reply done_reply(ApiCall &, const AnswerBody &answer) { return success_response(message_of(answer)); }

inline HttpResponse unknown_node(std::string_view name) {
    return error_response(404, "unknown_node", "there is no node " + valid_utf8(name.substr(0, 32)));
}

// A file of src/restapi/static, compiled into the program.
struct StaticFile {
    std::string_view name; // without the directory
    std::string_view content;
};
std::span<const StaticFile> static_files(); // scripts/embed-files generates this function
// Returns null if there is no such file.
const StaticFile *find_static_file(std::string_view name);

} // namespace pgbalancer
