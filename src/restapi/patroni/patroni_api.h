// patroni_api.h: Patroni's REST API, at rest_api_patroni_port and the ports after it, for load balancers, probes,
// tools and scripts that were made for Patroni. doc/REST_API.md lists the differences.
//
// Each Patroni answers for the one server it runs beside. In pgbalancer, a request selects node N by that node's own
// port, or by a path that begins with /nodes/NAME.
#pragma once

#include "common/json.h"
#include "restapi/core/route.h"

#include <chrono>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

RouteTable patroni_config_routes(); // in config_routes.cpp
RouteTable patroni_change_routes(); // in change_routes.cpp

// How long a request waits for an operation. This is long because operations always end, and a client can disconnect.
inline constexpr std::chrono::hours kOperationTimeout{24};

// Returns one port for each current node. The port of node 0 is included even if that node does not exist.
std::vector<ApiPort> patroni_ports(const ApiServer &api);

// ---- Request bodies as Patroni's tools send them, and plain text responses. Pure. ----

// Responds as text/plain, so that a member name in the text is never interpreted as markup.
HttpResponse text_response(int status, std::string_view text);

// Adds a header `Warning: 299 - "TEXT"` for each text, because tools expect Patroni's exact body. Keeps the headers
// below the 4 kB that proxies accept.
HttpResponse with_warnings(HttpResponse response, const std::vector<std::string> &warnings);

// read_object() parses the body as a JSON object. It ignores Content-Type, because curl -d declares a form.
enum class BodyNeed : uint8_t { required, optional };
Result<Json, HttpResponse> read_object(const HttpRequest &request, BodyNeed need);

// Reads members of a request's JSON object. A missing or null member yields nullopt or false.
class BodyReader {
  public:
    explicit BodyReader(const Json &object) : object_(object) {}

    std::optional<std::string> text(const char *name);
    // Returns true for true, "on", 1 and the like, as Patroni does.
    bool flag(const char *name) const;
    // The error message if text() met a member that is neither a string nor an integer; otherwise empty.
    const std::string &problem() const { return problem_; }

  private:
    const Json &object_;
    std::string problem_;
};

// A parsed schedule time, or the HTTP status and message that reject it.
struct ScheduledTime {
    int64_t at_us = 0;
    int status = 0; // 0 if the time is valid
    std::string problem = {};
};
ScheduledTime read_schedule(std::string_view text, std::string_view action, int64_t now_us);

// Parses "90", "90s", "5min" or "1h" as whole seconds, from 1 second to 30 days. Returns nullopt otherwise.
std::optional<uint32_t> read_seconds(std::string_view text);

} // namespace pgbalancer
