// face.h: a Face is one dialect of the REST API: its routes and its error format.
//
// A face formats what the core reads from shared memory or asks of the supervisor. It keeps no state and knows no other
// face. The port of a request determines its face.
#pragma once

#include "restapi/core/route.h"

#include <span>
#include <string_view>

namespace pgbalancer {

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
