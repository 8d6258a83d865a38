// route.h: what an API consists of: a table of routes, each with a handler, and a format for errors.
//
// There are three APIs: pgbalancer's own ("native"), Patroni's and HeliosProxy's. The port of a request determines its
// API. An API formats what it reads from shared memory or asks of the supervisor. It keeps no state and knows no other
// API. Methods, permissions, HEAD, OPTIONS, status 405 and openapi.json all follow from its route table.
#pragma once

#include "restapi/access/credentials.h"
#include "restapi/http/http_message.h"
#include "restapi/http/http_server.h"

#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

class ApiServer;
struct ApiRoute;
struct ApiDefinition;

// The state of one request while it is handled.
struct ApiCall {
    HttpTicket ticket;
    HttpRequest request;
    HttpPeer peer;
    const ApiDefinition *definition = nullptr; // the API that answers the request
    NodeNumber node = kNoNodeNumber;           // set if the request is about one node (by port or path)
    const ApiRoute *route = nullptr;           // null if no route matches
    std::vector<std::string> arguments;        // values of the ":name" parts of the route's pattern
    Caller caller;
    int64_t began_us = 0; // monotonic
    std::string detail;   // for the audit log: what was requested, without secrets

    bool changes() const { return request.method != HttpMethod::get && request.method != HttpMethod::head; }
    // Builds an error response in the format of the call's API. `code` is a keyword for programs.
    HttpResponse error(int status, std::string_view code, std::string_view message) const;
};

// A handler's result. nullopt means that the handler has passed the call on, to be answered later.
using Reply = std::optional<HttpResponse>;
using Handler = Reply (*)(ApiServer &api, ApiCall &call);

struct ApiRoute {
    HttpMethod method;
    // ":name" matches one path segment. "*name" matches one or more segments, and must be the last placeholder.
    std::string_view pattern;
    Access access; // the role that the route requires
    Handler handler;
    // The remaining members are used only for openapi.json.
    std::string_view summary = {};
    std::string_view response = {};   // schema of the response; or, if it has a slash, the non-JSON content types
    std::string_view body = {};       // schema of the request's body; empty if there is no body
    std::string_view errors = {};     // error statuses specific to this route, separated by blanks
    std::string_view parameters = {}; // names of the query parameters, separated by blanks
};

using RouteTable = std::vector<ApiRoute>;
RouteTable join_routes(std::initializer_list<RouteTable> tables);

struct RouteMatch {
    const ApiRoute *route = nullptr;
    std::vector<std::string> arguments;
    std::string allowed; // the path's methods, for the Allow header; empty if the path is unknown
};
// GET routes answer HEAD, too.
RouteMatch find_route(std::span<const ApiRoute> routes, HttpMethod method, std::string_view path);

struct ApiDefinition {
    std::string_view name; // shown in the log
    RouteTable routes;
    // Also formats the errors that no handler makes: unknown path, not allowed, too many requests.
    HttpResponse (*format_error)(int status, std::string_view code, std::string_view message);
    // Whether the path is a health check. Load balancers poll those often, so rest_api_rate_limit exempts them.
    bool (*is_health_check)(std::string_view path);
    std::string_view unknown_path_hint; // hint added to the "unknown path" error
    std::string_view challenge;         // WWW-Authenticate header of a 401 response
    // Whether users of rest_api_users_file may send their password with each request (HTTP Basic authentication).
    bool accepts_passwords = false;
    // Whether reading needs no credentials, even with rest_api_auth = on.
    bool allows_anonymous_reads = false;
    // Optional hook that runs before routing. It takes extra information, such as a node name, out of the path.
    void (*rewrite_path)(const ApiServer &api, ApiCall &call) = nullptr;
};

// A port that serves an API other than the native one.
struct ApiPort {
    uint16_t port = 0;
    const ApiDefinition *definition = nullptr;
    NodeNumber node = kNoNodeNumber; // set if the port is for one node only
    bool operator==(const ApiPort &) const = default;
};

const ApiDefinition &native_api();  // at rest_api_port
const ApiDefinition &patroni_api(); // at rest_api_patroni_port and the ports after it
const ApiDefinition &helios_api();  // at rest_api_helios_port

} // namespace pgbalancer
