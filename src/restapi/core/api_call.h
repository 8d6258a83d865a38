// api_call.h: the state of one request while the API handles it, and the type of a handler.
#pragma once

#include "restapi/access/caller.h"
#include "restapi/http/http_message.h"
#include "restapi/http/http_peer.h"
#include "restapi/http/http_server.h"

#include <cstdint>
#include <optional>
#include <string>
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

} // namespace pgbalancer
