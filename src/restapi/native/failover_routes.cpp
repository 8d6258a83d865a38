// failover_routes.cpp: high availability: the events and operations so far, the forecast for the next failover, and the
// watchdog.
#include "common/clock.h"
#include "common/text.h"
#include "failover/forecast.h"
#include "ipc/operation_hints.h"
#include "restapi/core/api_server.h"
#include "restapi/core/reports.h"
#include "restapi/http/http_message.h"
#include "restapi/native/native_api.h"
#include "shm/shared_state.h"

#include <algorithm>
#include <functional>
#include <map>
#include <utility>

namespace pgbalancer {

namespace {

// Lists all events that are still kept, oldest first.
Reply get_failover_history(ApiServer &api, ApiCall &) {
    const SharedState &shared = api.shared();
    Json events = Json::array();
    shared.for_each_event([&](const Event &event) { events.add(event_json(shared, event)); });
    return json_response(Json::object({{"events", events}, {"total", events.size()}}));
}

// Streams the events after the one that the Last-Event-ID header names, or else the events from now on.
Reply get_events(ApiServer &api, ApiCall &call) {
    uint64_t last_seen = api.shared().last_event();
    if (const std::string *text = call.request.header("last-event-id")) {
        const auto id = parse_number<uint64_t>(*text);
        if (!id) {
            return error_response(400, "invalid_parameter", "Last-Event-ID is not a valid event ID");
        }
        last_seen = *id;
    }
    if (call.request.method == HttpMethod::get && !api.events().add(call, last_seen)) {
        return error_response(503, "too_many_listeners", "too many clients are listening to events");
    }
    // Send the current ID without an event, so a client that is disconnected before the first event can resume.
    last_seen = std::min(last_seen, api.shared().last_event());
    return HttpResponse{
        .content_type = "text/event-stream", .body = fmt::format("retry: 1000\nid: {}\n\n", last_seen), .stream = true};
}

Reply get_operations(ApiServer &api, ApiCall &) {
    const SharedState &shared = api.shared();
    Json list = Json::array();
    shared.for_each_operation([&](const Operation &operation) { list.add(operation_json(shared, operation)); });
    return json_response(Json::object({{"operations", list}, {"total", list.size()}}));
}

Reply get_operation(ApiServer &api, ApiCall &call) {
    const auto id = parse_number<uint64_t>(call.arguments[0]);
    Operation operation;
    if (!id || !api.shared().read_operation(*id, operation)) {
        return error_response(404, "unknown_operation", "the operation does not exist, or is too old to be listed");
    }
    return json_response(operation_json(api.shared(), operation));
}

Reply post_operation_cancel(ApiServer &api, ApiCall &call) {
    BodyFields body(call.request);
    RequestBody request = request_for(RequestKind::cancel_operation, -1, body.flag("force"));
    request.schedule = static_cast<uint64_t>(body.integer("operation_id", 1, INT32_MAX).value_or(0));
    if (auto problem = body.problem()) {
        return problem;
    }
    call.detail =
        (request.force ? "force, " : "") +
        (request.schedule == 0 ? std::string("the running operation") : fmt::format("operation {}", request.schedule));
    return api.requests().send(call, request, [&shared = api.shared()](ApiCall &waiting, const AnswerBody &answer) {
        if (answer.code == AnswerCode::incomplete) {
            return waiting.error(504, "timeout", message_of(answer));
        }
        return json_response(Json::object({{"status", "success"},
                                           {"message", message_of(answer)},
                                           {"operation_id", answer.operation},
                                           {"primary_node", node_id_json(shared, shared.primary_node())}}));
    });
}

// ---- GET failover/forecast: which standby would be promoted if the primary failed now, and at what cost ----

double in_seconds(std::chrono::milliseconds time) { return static_cast<double>(time.count()) / 1000; }

// The transactions and sessions that would fail if the connections to the primary broke.
struct Affected {
    uint64_t transactions = 0;
    uint64_t sessions = 0;                                            // pinned sessions, which would end
    std::map<std::pair<std::string, std::string>, uint64_t> by_cause; // by application and reason for pinning
};

Affected find_affected(const SharedState &shared, int primary) {
    Affected affected;
    for (int worker = 0; worker < shared.worker_count(); worker++) {
        for (uint32_t slot = 0; slot < shared.used_slots(worker); slot++) {
            ConnectionInfo info;
            ConnectionLease lease;
            if (!shared.connection(worker, static_cast<int>(slot)).read(info, lease) || info.node != primary) {
                continue;
            }
            if (lease.state == ConnectionState::active) {
                affected.transactions++;
            } else if (lease.state == ConnectionState::pinned) {
                const uint32_t sessions = info.listeners > 0 ? info.listeners : 1;
                affected.sessions += sessions;
                affected
                    .by_cause[{std::string(info.application_name.view()), std::string(info.pinned_reason.view())}] +=
                    sessions;
            }
        }
    }
    return affected;
}

Json sessions_json(const Affected &affected) {
    std::vector<std::pair<std::pair<std::string, std::string>, uint64_t>> causes(affected.by_cause.begin(),
                                                                                 affected.by_cause.end());
    std::ranges::stable_sort(causes, std::ranges::greater(), [](const auto &cause) { return cause.second; });
    Json list = Json::array();
    for (const auto &[cause, sessions] : causes) {
        list.add(Json::object({{"application_name", cause.first}, {"reason", cause.second}, {"sessions", sessions}}));
    }
    return list;
}

Json nodes_json(const SharedState &shared, const Succession &succession) {
    Json list = Json::array();
    for (const Assessment &node : succession.nodes) {
        NodeSnapshot snapshot;
        (void)shared.read_node(node.node, snapshot);
        list.add(Json::object({{"node_id", snapshot.id},
                               {"hostname", snapshot.hostname.view()},
                               {"port", snapshot.port},
                               {"successor", node.node == succession.successor},
                               {"reason", node.reason},
                               {"lost_bytes", node.eligible ? Json(node.lost_bytes) : Json()},
                               {"replay_bytes", node.eligible ? Json(node.replay_bytes) : Json()}}));
    }
    return list;
}

Reply get_failover_forecast(ApiServer &api, ApiCall &) {
    const SharedState &shared = api.shared();
    const Forecast forecast = forecast_failover(shared, api.config());
    const Affected affected = find_affected(shared, forecast.primary);
    const Assessment *successor = forecast.succession.find(forecast.succession.successor);
    const auto number_of = [&shared](int index) { return index < 0 ? Json() : Json(id_of_node(shared, index)); };
    const ForecastWait &wait = forecast.wait;
    return json_response(
        Json::object({{"ready", forecast.ready()},
                      {"obstacle", forecast.ready() ? Json() : Json(forecast.obstacle)},
                      {"maintenance", shared.in_maintenance()},
                      {"primary", number_of(forecast.primary)},
                      {"primary_lost", forecast.lost},
                      {"successor", number_of(forecast.succession.successor)},
                      {"lost_bytes", successor == nullptr ? Json() : Json(successor->lost_bytes)},
                      {"wait_seconds", in_seconds(wait.total())},
                      {"wait", Json::object({{"detection", in_seconds(wait.detection)},
                                             {"confirmation", in_seconds(wait.confirmation)},
                                             {"guard", in_seconds(wait.guard)},
                                             {"promotion", in_seconds(wait.promotion)},
                                             {"replay", in_seconds(wait.replay)},
                                             {"measured_failovers", wait.measured},
                                             {"silent_detection", in_seconds(wait.silent_detection)}})},
                      {"nodes", nodes_json(shared, forecast.succession)},
                      {"sessions_ended", affected.sessions},
                      {"sessions", sessions_json(affected)},
                      {"transactions_failed", affected.transactions},
                      {"remarks", array_json(forecast.remarks, std::identity())}}));
}

// ---- watchdog/*: show the pgbalancers and their leader, transfer the leadership, and remove a peer ----

Json peer_json(const PeerReport &peer, const WatchdogReport &report) {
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
         {"version", text_or_null(peer.view.version.view())},
         {"revision", peer.view.revision},
         {"silent_seconds", peer.silent_us < 0 ? Json() : Json(rounded(us_to_seconds(peer.silent_us), 1))},
         {"clock_ahead_seconds", peer.number == report.self || peer.silent_us < 0
                                     ? Json()
                                     : Json(rounded(us_to_seconds(peer.view.clock_ahead_us), 1))},
         {"gap", peer.view.gap.view()},
         {"has_virtual_ip", peer.view.address},
         {"lost_nodes", array_json(peer.lost_nodes, std::identity())}});
}

Reply get_watchdog(ApiServer &api, ApiCall &) {
    const WatchdogReport report = read_watchdog(api.shared(), api.config().use_watchdog);
    const PeerReport *leader = report.leader();
    const std::string &address = api.config().delegate_ip;
    const Json nodes = array_json(report.peers, [&](const PeerReport &peer) { return peer_json(peer, report); });
    return json_response(Json::object({{"enabled", report.enabled()},
                                       {"state", report.state_name},
                                       {"reason", report.reason},
                                       {"kept_out", report.refused_peer},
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
                                       {"nodes", nodes},
                                       {"virtual_ip", !report.enabled() || address.empty() ? Json() : Json(address)},
                                       {"vip_active", report.address_here}}));
}

Reply post_watchdog_transfer(ApiServer &api, ApiCall &call) {
    BodyFields body(call.request);
    const int peer = body.integer("node_id", 0, kMaxPeers - 1).value_or(-1);
    if (auto problem = body.problem()) {
        return problem;
    }
    call.detail = peer < 0 ? "to any" : fmt::format("to {}", peer);
    return api.requests().send(call, request_for(RequestKind::transfer_lead, peer), done_reply);
}

Reply post_watchdog_remove(ApiServer &api, ApiCall &call) {
    const auto peer = parse_number<int>(call.arguments[0]);
    BodyFields body(call.request);
    const bool force = body.flag("force");
    if (auto problem = body.problem()) {
        return problem;
    }
    if (!peer || *peer < 0 || *peer >= kMaxPeers) {
        return error_response(404, "not_found", "invalid pgbalancer number; use the N of its hostnameN parameter");
    }
    call.detail = force ? "force" : "";
    return api.requests().send(call, request_for(RequestKind::remove_peer, *peer, force), done_reply);
}

} // namespace

Reply begin_operation(ApiServer &api, ApiCall &call, const RequestBody &request, std::string message, int text) {
    const std::chrono::seconds wait{parse_number<int>(call.request.parameter("wait").value_or("0")).value_or(-1)};
    if (wait.count() < 0 || wait.count() > kMaxWaitSeconds) {
        return error_response(400, "invalid_parameter",
                              fmt::format("wait must be a number of seconds from 0 to {}", kMaxWaitSeconds));
    }
    const auto describe = [&shared = api.shared(), message = std::move(message)](const Operation &operation) {
        Json body = Json::object({{"status", "success"}, {"message", message}, {"operation_id", operation.id}});
        if (operation.kind == OperationKind::recovery || operation.kind == OperationKind::restart) {
            body.set("node_id", id_of_node(shared, operation.node));
        } else {
            body.set("old_primary", node_id_json(shared, operation.old_primary))
                .set("new_primary", node_id_json(shared, operation.node));
        }
        return body;
    };
    const auto outcome = [&shared = api.shared(), describe](const Operation &operation) {
        if (operation.state == OperationState::failed) {
            Json error = error_json(503, "operation_failed", operation.message.view());
            return json_response(error.set("operation_id", operation.id), 503);
        }
        return json_response(describe(operation)
                                 .set("message", operation.message.view())
                                 .set("operation", operation_json(shared, operation)));
    };
    return api.requests().send(
        call, request,
        [&api, wait, describe, outcome](ApiCall &waiting, const AnswerBody &answer) -> Reply {
            if (answer.schedule != 0) {
                return json_response(Json::object(
                    {{"status", "scheduled"}, {"message", message_of(answer)}, {"schedule_id", answer.schedule}}));
            }
            if (answer.code == AnswerCode::done) { // the request needs no operation
                return done_reply(waiting, answer);
            }
            if (wait.count() > 0) {
                return api.requests().wait_for_operation(waiting, answer.operation, wait, outcome);
            }
            Operation operation;
            operation.id = answer.operation;
            (void)api.shared().read_operation(answer.operation, operation);
            Json body = describe(operation);
            if (const std::string_view warning = warning_in(answer); !warning.empty()) {
                body.set("warning", warning);
            }
            return json_response(body);
        },
        text);
}

RouteTable failover_routes() {
    using enum HttpMethod;
    // clang-format off
    return {
        {get, "/api/v1/failover/history", Access::viewer, get_failover_history, "Lists recent events", "History"},
        {get, "/api/v1/failover/forecast", Access::viewer, get_failover_forecast, "Shows what would happen if the primary failed now", "Forecast"},
        {get, "/api/v1/operations", Access::viewer, get_operations, "Lists the running and recent failovers, switchovers, recoveries and restarts", "Operations"},
        {get, "/api/v1/operations/:id", Access::viewer, get_operation, "Shows the progress of a failover, switchover, recovery or restart", "Operation", {}, "404"},
        {post, "/api/v1/operations/cancel", Access::operate, post_operation_cancel, "Cancels the running operation, or gives up an agreed promotion", "Canceled", "Cancel", "404 409 503 504"},
        {get, "/api/v1/watchdog", Access::viewer, get_watchdog, "Shows the watchdog cluster as this pgbalancer sees it", "Watchdog"},
        {post, "/api/v1/watchdog/transfer", Access::operate, post_watchdog_transfer, "Makes another pgbalancer the leader", "Done", "Transfer", "409 503 504"},
        {post, "/api/v1/watchdog/nodes/:id/remove", Access::admin, post_watchdog_remove, "Removes a permanently lost pgbalancer from the watchdog cluster", "Done", "Force", "404 409 503 504"},
    };
    // clang-format on
}

RouteTable event_routes() {
    using enum HttpMethod;
    // clang-format off
    return {
        {get, "/api/v1/events", Access::viewer, get_events, "Streams events as they happen (server-sent events)", "text/event-stream", {}, "400 503"},
    };
    // clang-format on
}

} // namespace pgbalancer
