// route.h: the routes of the API, and how a request finds its handler. Methods, permissions, HEAD, OPTIONS, status 405
// and openapi.json all follow from each face's route table.
#pragma once

#include "restapi/core/api_call.h"

#include <span>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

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

} // namespace pgbalancer
