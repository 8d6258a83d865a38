#include "restapi/helios/helios_face.h"

#include "restapi/helios/helios_handlers.h"
#include "restapi/http/responses.h"

namespace pgbalancer {

namespace {

using enum HttpMethod;

constexpr ApiRoute kHeliosRoutes[] = {
    {get, "/health", Access::anyone, get_helios_health},
    {get, "/health/ready", Access::anyone, get_helios_ready},
    {get, "/health/live", Access::anyone, get_helios_live},
    {get, "/nodes", Access::viewer, get_helios_nodes},
    {post, "/nodes/*address/enable", Access::operate, post_helios_enable},
    {post, "/nodes/*address/disable", Access::operate, post_helios_disable},
    {get, "/nodes/*address", Access::viewer, get_helios_node},
    {get, "/config", Access::viewer, get_helios_config},
    {get, "/metrics", Access::viewer, get_helios_metrics},
    {get, "/metrics/prometheus", Access::viewer, get_helios_prometheus},
    {get, "/sessions", Access::viewer, get_helios_sessions},
    {get, "/pools", Access::viewer, get_helios_pools},
    {get, "/version", Access::viewer, get_helios_version},
    {post, "/api/sql", Access::operate, post_helios_sql},
};

// Errors have an "error" member as in HeliosProxy, plus extras. HeliosProxy reports conflicts and timeouts as 503.
HttpResponse refuse_as_helios(int status, std::string_view code, std::string_view message) {
    return error_response(status == 409 || status == 504 ? 503 : status, code, message);
}

constexpr Face kHeliosFace{.name = "HeliosProxy",
                           .routes = kHeliosRoutes,
                           .refuse = refuse_as_helios,
                           .is_probe = [](std::string_view path) { return path.starts_with("/health"); },
                           .way_out = "this port serves HeliosProxy's admin API",
                           .challenge = "Bearer realm=\"pgbalancer\""};

} // namespace

const Face &helios_face() { return kHeliosFace; }

} // namespace pgbalancer
