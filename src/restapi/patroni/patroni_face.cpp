#include "restapi/patroni/patroni_face.h"

#include "common/host_port.h"
#include "restapi/core/api.h"
#include "restapi/core/cluster_view.h"
#include "restapi/patroni/check_policy.h"
#include "restapi/patroni/member.h"
#include "restapi/patroni/patroni_handlers.h"
#include "restapi/patroni/patroni_text.h"

#include <algorithm>
#include <array>

namespace pgbalancer {

namespace {

using enum HttpMethod;

constexpr std::string_view kNodes = "/nodes/";

constexpr ApiRoute kOtherRoutes[] = {
    {get, "/liveness", Access::anyone, get_patroni_liveness},
    {get, "/readiness", Access::anyone, get_patroni_readiness},
    {get, "/patroni", Access::viewer, get_patroni_status},
    {get, "/metrics", Access::viewer, get_patroni_metrics},
    {get, "/cluster", Access::viewer, get_patroni_cluster},
    {get, "/history", Access::viewer, get_patroni_history},
    {get, "/failsafe", Access::viewer, get_patroni_failsafe},
    {post, "/failsafe", Access::operate, get_patroni_failsafe},
    {get, "/config", Access::viewer, get_patroni_config},
    {patch, "/config", Access::admin, patch_patroni_config},
    {put, "/config", Access::admin, put_patroni_config},
    {post, "/switchover", Access::operate, post_patroni_switchover},
    {delete_, "/switchover", Access::operate, delete_patroni_switchover},
    {post, "/failover", Access::operate, post_patroni_failover},
    {post, "/restart", Access::operate, post_patroni_restart},
    {delete_, "/restart", Access::operate, delete_patroni_restart},
    {post, "/reinitialize", Access::operate, post_patroni_reinitialize},
    {post, "/reload", Access::operate, post_patroni_reload},
    {post, "/citus", Access::operate, refuse_patroni_path},
    {post, "/mpp", Access::operate, refuse_patroni_path},
    {post, "/sigterm", Access::operate, refuse_patroni_path},
};

constexpr auto kPatroniRoutes = [] {
    std::array<ApiRoute, std::size(kMemberChecks) + std::size(kOtherRoutes)> routes{};
    auto *next = std::ranges::transform(kMemberChecks, routes.begin(), [](const auto &check) {
                     return ApiRoute{get, check.first, Access::anyone, get_patroni_check};
                 }).out;
    std::ranges::copy(kOtherRoutes, next);
    return routes;
}();

bool is_probe(std::string_view path) { return check_named(path) || path == "/liveness" || path == "/readiness"; }

// Strips "/nodes/NAME" from the path and selects that node. An unknown name stays in the path, so no route matches.
// Also treats OPTIONS as HEAD for health checks.
void read_path(const Api &api, ApiCall &call) {
    std::string &path = call.request.path;
    if (path.starts_with(kNodes)) {
        for (const ClusterMember &member : read_members(api)) {
            const std::string place = std::string(kNodes) + member.name;
            if (path.starts_with(place) && (path.size() == place.size() || path[place.size()] == '/')) {
                path.erase(0, place.size());
                path += path.empty() ? "/" : "";
                call.node = member.snapshot.id;
                break;
            }
        }
    }
    if (call.request.method == options && is_probe(path)) {
        call.request.method = head;
    }
}

HttpResponse refuse_as_patroni(int status, std::string_view, std::string_view message) {
    return text_response(status, message);
}

constexpr Face kPatroniFace{.name = "Patroni",
                            .routes = kPatroniRoutes,
                            .refuse = refuse_as_patroni,
                            .is_probe = is_probe,
                            .way_out = "this port serves Patroni's REST API",
                            .challenge = "Basic realm=\"pgbalancer\"",
                            .takes_passwords = true,
                            .is_open_to_readers = true,
                            .read_path = read_path};

// The sum cannot overflow: a valid rest_api_patroni_port leaves room for the highest node number.
uint16_t port_of(const Config &config, int id) { return static_cast<uint16_t>(config.rest_api_patroni_port + id); }

} // namespace

const Face &patroni_face() { return kPatroniFace; }

std::vector<FacePorts::Wanted> patroni_ports(const Api &api) {
    std::vector<FacePorts::Wanted> ports;
    if (api.config().rest_api_patroni_port == 0) {
        return ports;
    }
    const auto add = [&](int id) {
        ports.push_back({.port = port_of(api.config(), id), .face = &patroni_face(), .node = id});
    };
    add(0);
    for (const ClusterMember &member : read_members(api)) {
        if (member.snapshot.id != 0) {
            add(member.snapshot.id);
        }
    }
    return ports;
}

std::string patroni_url(const Api &api, const ApiCall &call, int id) {
    const Config &config = api.config();
    const std::string *host = call.request.header("host");
    const std::string_view name = host != nullptr ? host_of(*host) : config.rest_api_hostname;
    return (config.rest_api_ssl_cert.empty() ? "http://" : "https://") + host_and_port(name, port_of(config, id));
}

} // namespace pgbalancer
