// route.h: the state of one request while the API handles it, and the type of a handler.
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

class Api;
struct ApiRoute;
struct Face;

struct ApiCall {
    HttpTicket ticket;
    HttpRequest request;
    HttpPeer peer;
    const Face *face = nullptr;         // the API dialect that answers the request
    int node = -1;                      // N of backend_*N if the request is about one node (by port or path), else -1
    const ApiRoute *route = nullptr;    // null if no route matches
    std::vector<std::string> arguments; // values of the ":name" parts of the route's pattern
    Caller caller;
    int64_t began_us = 0; // monotonic
    std::string detail;   // for the audit log: what was requested, without secrets

    bool changes() const { return request.method != HttpMethod::get && request.method != HttpMethod::head; }
};

// A handler's result. nullopt means that the handler has passed the call on, to be answered later.
using Reply = std::optional<HttpResponse>;
using Handler = Reply (*)(Api &api, ApiCall &call);

// PART
// the routes of the API, and how a request finds its handler. Methods, permissions, HEAD, OPTIONS, status 405
// and openapi.json all follow from each face's route table.

struct ApiRoute {
    HttpMethod method;
    // ":name" matches one path segment. "*name" matches one or more segments, and must be the last placeholder.
    std::string_view pattern;
    Access access; // the role that the route requires
    Handler handler;
    // The remaining members are used only for openapi.json.
    std::string_view summary = {};
    std::string_view answer = {};     // schema of the response; or, if it has a slash, the non-JSON content types
    std::string_view body = {};       // schema of the request's body; empty if there is no body
    std::string_view errors = {};     // error statuses specific to this route, separated by blanks
    std::string_view parameters = {}; // names of the query parameters, separated by blanks
};

struct RouteMatch {
    const ApiRoute *route = nullptr;
    std::vector<std::string> arguments;
    std::string allowed; // the path's methods, for the Allow header; empty if the path is unknown
};
// GET routes answer HEAD, too.
RouteMatch find_route(std::span<const ApiRoute> routes, HttpMethod method, std::string_view path);

// PART
// a Face is one dialect of the REST API: its routes and its error format.
//
// A face formats what the core reads from shared memory or asks of the supervisor. It keeps no state and knows no other
// face. The port of a request determines its face.

struct Face {
    std::string_view name; // shown in the log
    std::span<const ApiRoute> routes;
    // Formats an error of the core: unknown path, not allowed, too many requests. `code` is a keyword for programs.
    HttpResponse (*refuse)(int status, std::string_view code, std::string_view message);
    // Whether the path is a health check. Load balancers poll those often, so rest_api_rate_limit exempts them.
    bool (*is_probe)(std::string_view path);
    std::string_view way_out;   // hint added to the "unknown path" error
    std::string_view challenge; // WWW-Authenticate header of a 401 response
    // Whether users of rest_api_users_file may send their password with each request (HTTP Basic authentication).
    bool takes_passwords = false;
    // Whether reading needs no credentials, even with rest_api_auth = on.
    bool is_open_to_readers = false;
    // Optional hook that runs before routing. It takes extra information, such as a node name, out of the path.
    void (*read_path)(const Api &api, ApiCall &call) = nullptr;
};

} // namespace pgbalancer
