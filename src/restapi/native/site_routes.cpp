// site_routes.cpp: this site as a standby cluster of another: its state, taking over, and following.
#include "common/clock.h"
#include "common/network.h"
#include "config/other_site.h"
#include "restapi/core/api_server.h"
#include "restapi/core/reports.h"
#include "restapi/http/http_message.h"
#include "restapi/native/native_api.h"
#include "shm/names.h"

namespace pgbalancer {

namespace {

std::string_view contact_name(OtherSiteState::Contact contact) {
    switch (contact) {
    case OtherSiteState::Contact::answers: return "answers";
    case OtherSiteState::Contact::streams: return "streams";
    case OtherSiteState::Contact::standbys: return "no_primary";
    case OtherSiteState::Contact::silent: return "silent";
    case OtherSiteState::Contact::unknown: break;
    }
    return "unknown";
}

Json address_or_null(std::string_view host, uint16_t port) {
    return host.empty() ? Json() : Json(host_and_port(host, port));
}

Json seconds_or_null(std::optional<int64_t> us) { return us ? Json(rounded(us_to_seconds(*us), 1)) : Json(); }

Json other_site_json(const ApiServer &api) {
    const OtherSiteState state = api.shared().other_site_state();
    const auto silent_us = state.answered_monotonic_us == 0 || state.has_primary()
                               ? std::nullopt
                               : std::optional(monotonic_now_us() - state.answered_monotonic_us);
    return Json::object({{"servers", api.config().standby_cluster},
                         {"state", contact_name(state.contact)},
                         {"primary", address_or_null(state.host.view(), state.port)},
                         {"silent_seconds", seconds_or_null(silent_us)},
                         {"error", text_or_null(state.error.view())}});
}

Json site_node_json(const Config &config, const NodeReport &node) {
    return Json::object({{"node_id", node.snapshot.id},
                         {"address", address_of(node.snapshot)},
                         {"role", role_name(node.snapshot)},
                         {"status", name_of(node.snapshot.status)},
                         {"streams_from", address_or_null(node.seen.source.host.view(), node.seen.source.port)},
                         {"lag_bytes", is_standby_cluster(config) ? node.site_lag_bytes : node.lag_bytes},
                         {"lag_seconds", seconds_or_null(is_standby_cluster(config) ? node.site_lag_us : node.lag_us)},
                         {"serves_reads", node.snapshot.is_used() && !lags_behind_other_site(config, node)}});
}

Reply get_site(ApiServer &api, ApiCall &) {
    const SharedState &shared = api.shared();
    const Config &config = api.config();
    const Json nodes =
        array_json(read_node_reports(shared), [&](const NodeReport &node) { return site_node_json(config, node); });
    return json_response(Json::object({{"role", is_standby_cluster(config) ? "standby_cluster" : "primary_site"},
                                       {"leader", node_id_json(shared, shared.primary_node())},
                                       {"other_site", is_standby_cluster(config) ? other_site_json(api) : Json()},
                                       {"nodes", nodes}}));
}

Reply post_site_take_over(ApiServer &api, ApiCall &call) {
    BodyFields body(call.request);
    RequestBody request = request_for(RequestKind::take_over, -1, body.flag("force"));
    request.asks_first = keeps_commits(call.request, request.force);
    if (auto problem = body.problem()) {
        return problem;
    }
    call.detail = request.force ? "force" : "";
    return begin_operation(api, call, request, "Takeover initiated");
}

Reply post_site_follow(ApiServer &api, ApiCall &call) {
    BodyFields body(call.request);
    const std::string servers = body.required_text("servers");
    RequestBody request = request_for(RequestKind::follow_site, -1, body.flag("force"));
    request.terminate = body.flag("terminate");
    request.asks_first = keeps_commits(call.request, request.force);
    if (auto problem = body.problem()) {
        return problem;
    }
    if (const auto parsed = parse_site_servers(servers); !parsed || parsed->empty()) {
        return error_response(400, "invalid_value", parsed ? "servers names no server" : parsed.error().message);
    }
    // standby_cluster is a guarded parameter, because its servers get the replication password.
    if (call.caller.name.empty()) {
        return error_response(403, "login_needed",
                              "only a logged-in administrator (rest_api_auth = on) can make this site follow another");
    }
    const auto sealed = seal_text(servers);
    if (!sealed) {
        return error_response(503, "unavailable", sealed.error().message);
    }
    call.detail = servers + (request.force ? ", force" : "");
    return begin_operation(api, call, request, "This site is becoming a standby cluster", sealed->get());
}

} // namespace

RouteTable site_routes() {
    using enum HttpMethod;
    // clang-format off
    return {
        {get, "/api/v1/site", Access::viewer, get_site, "Shows whether this site is a standby cluster, and its lag behind the other site", "Site"},
        {post, "/api/v1/site/take-over", Access::operate, post_site_take_over, "Ends the standby cluster, and makes its leader the primary", "SiteChange", "Force", "409 503 504", "wait keep_commits"},
        {post, "/api/v1/site/follow", Access::admin, post_site_follow, "Makes this site a standby cluster of another site", "SiteChange", "FollowSite", "409 503 504", "wait keep_commits"},
    };
    // clang-format on
}

} // namespace pgbalancer
