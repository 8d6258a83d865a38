// Handlers for watchdog/*: show the pgbalancers and their leader, transfer the leadership, and remove a peer.
#include "restapi/native/handlers.h"

#include "common/number_text.h"
#include "restapi/core/api.h"
#include "restapi/core/body_fields.h"
#include "restapi/core/cluster_view.h"
#include "restapi/http/responses.h"
#include "restapi/native/done_reply.h"
#include "shm/watchdog_report.h"

namespace pgbalancer {

namespace {

Json peer_json(const PeerReport &peer, const WatchdogReport &report) {
    Json lost = Json::array();
    for (const int node : peer.lost_nodes) {
        lost.add(node);
    }
    const std::string_view version = peer.view.version.view();
    return Json::object(
        {{"node_id", peer.number},
         {"hostname", peer.view.hostname.view()},
         {"port", peer.view.pgbalancer_port},
         {"wd_port", peer.view.wd_port},
         {"status", peer.status},
         {"is_leader", peer.leads()},
         {"is_self", peer.number == report.self},
         {"cut_off", peer.number == report.self && report.cut_off()},
         {"votes", peer.view.voter},
         {"witness", peer.view.witness},
         {"priority", peer.view.priority},
         {"version", version.empty() ? Json() : Json(version)},
         {"revision", peer.view.revision},
         {"silent_seconds", peer.silent_us < 0 ? Json() : Json(rounded(static_cast<double>(peer.silent_us) / 1e6, 1))},
         {"clock_ahead_seconds", peer.number == report.self || peer.silent_us < 0
                                     ? Json()
                                     : Json(rounded(static_cast<double>(peer.view.clock_ahead_us) / 1e6, 1))},
         {"gap", peer.view.gap.view()},
         {"has_virtual_ip", peer.view.address},
         {"lost_nodes", std::move(lost)}});
}

Reply ask_watchdog(Api &api, ApiCall &call, const RequestBody &request) {
    return api.requests().ask(call, request, api.config().rest_api_timeout, done_reply);
}

} // namespace

Reply get_watchdog(Api &api, ApiCall &) {
    const WatchdogReport report = read_watchdog(api.shared(), api.config().use_watchdog);
    const PeerReport *leader = report.leader();
    const std::string &address = api.config().delegate_ip;
    Json nodes = Json::array();
    for (const PeerReport &peer : report.peers) {
        nodes.add(peer_json(peer, report));
    }
    return json_response(Json::object({{"enabled", report.enabled()},
                                       {"state", report.state_name},
                                       {"reason", report.reason},
                                       {"kept_out", report.kept_out},
                                       {"quorum", report.quorum},
                                       {"term", report.term},
                                       {"since", utc_text(report.since_us)},
                                       {"revision", report.revision},
                                       {"node_id", report.self < 0 ? Json() : Json(report.self)},
                                       {"leader", leader == nullptr ? Json() : Json(leader->view.hostname.view())},
                                       {"leader_id", leader == nullptr ? Json() : Json(leader->number)},
                                       {"cut_off", report.cut_off()},
                                       {"writes", report.writes},
                                       {"refuses_writes_since", utc_text(report.refuses_writes_since_us)},
                                       {"nodes", std::move(nodes)},
                                       {"virtual_ip", !report.enabled() || address.empty() ? Json() : Json(address)},
                                       {"vip_active", report.address_here}}));
}

Reply post_watchdog_transfer(Api &api, ApiCall &call) {
    BodyFields body(call.request);
    const int peer = body.integer("node_id", 0, kMostPeers - 1).value_or(-1);
    if (auto problem = body.problem()) {
        return problem;
    }
    call.detail = peer < 0 ? "to any" : "to " + std::to_string(peer);
    return ask_watchdog(api, call, request_for(RequestKind::transfer_lead, peer));
}

Reply post_watchdog_remove(Api &api, ApiCall &call) {
    const auto peer = parse_number<int>(call.arguments[0]);
    BodyFields body(call.request);
    const bool force = body.flag("force");
    if (auto problem = body.problem()) {
        return problem;
    }
    if (!peer || *peer < 0 || *peer >= kMostPeers) {
        return error_response(404, "not_found", "invalid pgbalancer number; use the N of its hostnameN parameter");
    }
    call.detail = force ? "force" : "";
    return ask_watchdog(api, call, request_for(RequestKind::remove_peer, *peer, force));
}

} // namespace pgbalancer
