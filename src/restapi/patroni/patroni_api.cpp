// patroni_api.cpp: Patroni's read-only routes, and the helpers that all its routes share. The routes read only shared
// memory, so a hanging server cannot delay them.
#include "restapi/patroni/patroni_api.h"

#include "common/clock.h"
#include "common/network.h"
#include "common/text.h"
#include "config/value_text.h"
#include "pgclient/server_text.h"
#include "restapi/core/api_server.h"
#include "restapi/core/reports.h"
#include "restapi/http/http_message.h"
#include "restapi/http/metrics_text.h"
#include "restapi/patroni/member.h"

#include <algorithm>
#include <vector>

namespace pgbalancer {

namespace {

using namespace std::chrono_literals;

// Patroni's default for `ttl`. /liveness allows a standby twice this time between checks.
constexpr auto kTtl = 30s;

HttpResponse plain_status(bool good) { return text_response(good ? 200 : 503, {}); }

// Returns the longest possible interval between two health checks of this node, including retries.
std::chrono::milliseconds longest_check_interval(const Config &config, int index) {
    const auto place = static_cast<size_t>(index);
    if (index < 0 || place >= config.backends.size()) {
        return 0ms;
    }
    const BackendConfig &backend = config.backends[place];
    return backend.health_check_period + backend.health_check_timeout +
           backend.health_check_max_retries * (backend.health_check_timeout + backend.health_check_retry_delay);
}

Reply get_patroni_check(ApiServer &api, ApiCall &call) {
    const ClusterMember member = read_member(api, call.node);
    const auto check = check_named(call.request.path);
    const bool good = check && passes(*check, member, call.request);
    return call.request.method == HttpMethod::head ? plain_status(good)
                                                   : json_response(status_json(api, member), good ? 200 : 503);
}

// Passes if the server was checked recently, whatever the result, or if maintenance mode is on.
Reply get_patroni_liveness(ApiServer &api, ApiCall &call) {
    const SharedState &shared = api.shared();
    const ClusterMember member = read_member(api, call.node);
    const auto max_age = kTtl * (member.is_leader ? 1 : 2) + longest_check_interval(api.config(), member.index);
    const int64_t last_us = std::max(member.seen.last_check_us, shared.start_time_us());
    return plain_status(shared.in_maintenance() || std::chrono::microseconds(wall_now_us() - last_us) < max_age);
}

Reply get_patroni_readiness(ApiServer &api, ApiCall &call) {
    return plain_status(is_ready(read_member(api, call.node), call.request));
}

Reply get_patroni_status(ApiServer &api, ApiCall &call) {
    return json_response(status_json(api, read_member(api, call.node)));
}

// ---- GET /metrics, with Patroni's metric names, so that existing dashboards and alerts keep working ----

// 3.0.3 → 30003
int padded_version(std::string_view version) {
    int padded = 0;
    int part = 0;
    for (const char c : version) {
        if (c == '.') {
            padded = padded * 100 + part;
            part = 0;
        } else {
            part = part * 10 + (c - '0');
        }
    }
    return padded * 100 + part;
}

Reply get_patroni_metrics(ApiServer &api, ApiCall &call) {
    using enum MetricType;
    const SharedState &shared = api.shared();
    const ClusterMember member = read_member(api, call.node);
    const bool running = member.is_running();
    const bool standby = member.is_standby();
    const std::string_view replication = replication_state_of(member);
    const std::string &scope = api.config().rest_api_patroni_scope;
    MetricsText text(MetricsFormat::prometheus, "patroni_");
    const auto add = [&](std::string_view name, MetricType type, std::string_view help, auto value) {
        text.family(name, type, help);
        text.sample({{"scope", scope}, {"name", member.name}}, value);
    };
    const uint64_t lsn = running ? member.position.lsn : 0;
    const double takes_writes = member.leads_writes() ? 1 : 0;
    add("version", gauge, "Patroni version that this API is compatible with, without periods.",
        padded_version(kPatroniVersion));
    add("postgres_running", gauge, "1 if the server runs, else 0.", running);
    add("postmaster_start_time", gauge, "When the PostgreSQL server was started, in seconds since the epoch.",
        us_to_seconds(member.details.postmaster_start_us));
    add("master", gauge, "1 if this node accepts writes, else 0.", takes_writes);
    add("primary", gauge, "1 if this node accepts writes, else 0.", takes_writes);
    add("xlog_location", bare_counter, "Position in the write-ahead log; 0 if this is not the primary.",
        standby || !running ? 0 : member.position.flushed_lsn);
    add("standby_leader", gauge, "1 if this node leads a standby cluster, else 0.", member.leads_standbys());
    add("replica", gauge, "1 if this node is a standby, else 0.", standby && !member.is_leader);
    add("sync_standby", gauge, "1 if this node is a synchronous standby, else 0.",
        standby && member.sync == SyncRole::sync);
    add("quorum_standby", gauge, "1 if this node is one of a quorum of synchronous standbys, else 0.",
        standby && member.sync == SyncRole::quorum);
    add("xlog_received_location", bare_counter,
        "WAL position that the standby has received; 0 if this is not a standby.",
        standby ? std::max(member.position.received_lsn, lsn) : 0);
    add("xlog_replayed_location", bare_counter,
        "WAL position that the standby has replayed; 0 if this is not a standby.", standby ? lsn : 0);
    add("xlog_replayed_timestamp", gauge,
        "Commit time of the last transaction that the standby replayed; 0 if not known.",
        standby ? us_to_seconds(member.details.replayed_commit_us) : 0);
    add("xlog_paused", gauge, "1 if replay is paused, else 0.", member.details.replay_paused);
    add("postgres_streaming", gauge, "1 if the server streams WAL from another server, else 0.",
        replication == "streaming");
    add("postgres_in_archive_recovery", gauge, "1 if the standby gets its WAL from an archive, else 0.",
        replication == "in archive recovery");
    add("postgres_server_version", gauge, "The server's version, as 150002 for 15.2.", member.seen.server_version);
    add("cluster_unlocked", gauge, "1 if the cluster has no leader, else 0.", shared.primary_node() < 0);
    add("failsafe_mode_is_active", gauge, "Always 0: pgbalancer has no failsafe mode.", 0);
    add("postgres_timeline", bare_counter, "The server's timeline, 0 if not known.", member.seen.timeline);
    add("dcs_last_seen", gauge, "When the server was last checked, in seconds since the epoch.",
        member.seen.last_check_us / 1000000);
    add("pending_restart", gauge, "1 if the server needs a restart, else 0.", member.details.pending_restart);
    add("is_paused", gauge, "1 if there is no automatic failover, else 0.", shared.in_maintenance());
    return HttpResponse{.content_type = kPrometheusContentType, .body = text.finish()};
}

// ---- The whole cluster: its members and its timeline history ----

std::string_view role_of(const ClusterMember &member) {
    if (member.is_leader) {
        return member.leads_standbys() ? "standby_leader" : "leader";
    }
    switch (member.is_standby() ? member.sync : SyncRole::none) {
    case SyncRole::sync: return "sync_standby";
    case SyncRole::quorum: return "quorum_standby";
    case SyncRole::none: break;
    }
    return "replica";
}

// Sets a lag and a WAL position in `json`. An unknown value is written as "unknown".
void add_lag(Json &json, const char *lag_name, const char *lsn_name, const std::optional<uint64_t> &lag, uint64_t lsn) {
    json.set(lag_name, lag ? Json(*lag) : Json("unknown"));
    json.set(lsn_name, lsn != 0 ? Json(lsn_text(lsn)) : Json("unknown"));
}

// The sum cannot overflow: a valid rest_api_patroni_port leaves room for the highest node number.
uint16_t port_of(const Config &config, NodeNumber id) {
    return static_cast<uint16_t>(config.rest_api_patroni_port + to_integer(id));
}

// Returns the base URL of that node's Patroni API, with the host name that the caller used.
std::string patroni_url(const ApiServer &api, const ApiCall &call, NodeNumber id) {
    const Config &config = api.config();
    const std::string *host = call.request.header("host");
    const std::string_view name = host != nullptr ? host_of(*host) : config.rest_api_hostname;
    return (config.rest_api_ssl_cert.empty() ? "http://" : "https://") + host_and_port(name, port_of(config, id));
}

Json switchover_json(const Schedule &schedule, const std::vector<ClusterMember> &members) {
    Json json = Json::object({{"at", iso_time(schedule.at_us)}});
    const auto add = [&](const char *what, int node) {
        if (const auto member = std::ranges::find(members, node, &ClusterMember::index); member != members.end()) {
            json.set(what, member->name);
        }
    };
    add("from", schedule.node);
    add("to", schedule.candidate);
    return json;
}

Json member_json(const ApiServer &api, const ApiCall &call, const ClusterMember &member) {
    Json json = Json::object({{"name", member.name},
                              {"role", role_of(member)},
                              {"state", state_of(api, member)},
                              {"api_url", patroni_url(api, call, member.snapshot.id) + "/patroni"},
                              {"host", member.snapshot.hostname.view()},
                              {"port", member.snapshot.port}});
    if (member.seen.timeline != 0) {
        json.set("timeline", member.seen.timeline);
    }
    if (member.details.pending_restart) {
        json.set("pending_restart", true);
    }
    if (const auto schedule = scheduled_restart(api.shared(), member.index)) {
        Json restart = restart_json(*schedule);
        if (member.details.postmaster_start_us != 0) {
            restart.set("postmaster_start_time", iso_time(member.details.postmaster_start_us, ' '));
        }
        json.set("scheduled_restart", std::move(restart));
    }
    if (!member.tags.list().empty()) {
        json.set("tags", tags_json(api.config(), member.index));
    }
    if (!member.is_leader) {
        const NodePosition &position = member.position;
        const uint64_t received = std::max(position.lsn, position.received_lsn);
        add_lag(json, "lag", "lsn", member.replay_lag, position.lsn);
        add_lag(json, "replay_lag", "replay_lsn", member.replay_lag, position.lsn);
        add_lag(json, "receive_lag", "receive_lsn", member.receive_lag, received);
    }
    return json;
}

struct PrimaryChange {
    int64_t time_us;
    int node;
};

// Returns the changes of the primary in the event history. Finding the first primary does not count as a change.
std::vector<PrimaryChange> read_primary_changes(const ApiServer &api) {
    std::vector<PrimaryChange> found;
    int primary = -1;
    api.shared().for_each_event([&](const Event &event) {
        const bool operation = event.type == EventType::failover || event.type == EventType::switchover;
        const bool changes_primary = operation || event.type == EventType::primary_changed;
        if (!changes_primary || event.node < 0 || event.node == primary) {
            return;
        }
        if (operation || primary >= 0) {
            found.push_back({event.time_us, event.node});
        }
        primary = event.node;
    });
    return found;
}

Reply get_patroni_cluster(ApiServer &api, ApiCall &call) {
    const std::vector<ClusterMember> nodes = read_members(api);
    const Json members = array_json(nodes, [&](const ClusterMember &member) { return member_json(api, call, member); });
    Json cluster = Json::object({{"members", members}, {"scope", api.config().rest_api_patroni_scope}});
    if (api.shared().in_maintenance()) {
        cluster.set("pause", true);
    }
    if (const auto schedule = scheduled_switchover(api.shared())) {
        cluster.set("scheduled_switchover", switchover_json(*schedule, nodes));
    }
    return json_response(cluster);
}

// Lists [timeline, position, reason, time, member]: how each timeline ended, and when and where the next one began.
Reply get_patroni_history(ApiServer &api, ApiCall &) {
    TimelineHistory history;
    (void)api.shared().read_timelines(history);
    const std::vector<ClusterMember> members = read_members(api);
    Json lines = Json::array();
    // Match each change of the primary to at most one timeline. Servers report the time in whole seconds, so two
    // changes may share a time. That time belongs to a file that may be written after the change.
    constexpr int64_t kSoonUs = 60000000;
    constexpr int64_t kBeforeUs = 5000000;
    const std::vector<PrimaryChange> changes = read_primary_changes(api);
    auto next = changes.begin();
    for (uint32_t i = 0; i < history.count; i++) {
        const TimelineEnd &end = history.ends[i];
        Json line = Json::array();
        line.add(end.timeline).add(end.lsn).add(end.reason.view());
        if (end.time_us != 0) {
            line.add(iso_time(end.time_us));
            next = std::find_if(next, changes.end(),
                                [&end](const PrimaryChange &s) { return s.time_us >= end.time_us - kBeforeUs; });
            if (next != changes.end() && next->time_us < end.time_us + kSoonUs) {
                const auto member = std::ranges::find(members, next->node, &ClusterMember::index);
                if (member != members.end()) {
                    line.add(member->name);
                }
                ++next;
            }
        }
        lines.add(std::move(line));
    }
    return json_response(lines);
}

// Patroni's failsafe mode is for times when the leader cannot be determined. pgbalancer does not need that mode.
Reply get_patroni_failsafe(ApiServer &, ApiCall &call) {
    return call.error(502, "no_failsafe_mode", "failsafe_mode is not enabled");
}

// ---- Routing ----

constexpr std::string_view kNodes = "/nodes/";

bool is_patroni_health_check(std::string_view path) {
    return check_named(path) || path == "/liveness" || path == "/readiness";
}

// Strips "/nodes/NAME" from the path and selects that node. An unknown name stays in the path, so no route matches.
// Also treats OPTIONS as HEAD for health checks.
void select_node_by_path(const ApiServer &api, ApiCall &call) {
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
    if (call.request.method == HttpMethod::options && is_patroni_health_check(path)) {
        call.request.method = HttpMethod::head;
    }
}

HttpResponse patroni_error(int status, std::string_view, std::string_view message) {
    return text_response(status, message);
}

RouteTable patroni_read_routes() {
    using enum HttpMethod;
    RouteTable routes{
        {get, "/liveness", Access::anyone, get_patroni_liveness},
        {get, "/readiness", Access::anyone, get_patroni_readiness},
        {get, "/patroni", Access::viewer, get_patroni_status},
        {get, "/metrics", Access::viewer, get_patroni_metrics},
        {get, "/cluster", Access::viewer, get_patroni_cluster},
        {get, "/history", Access::viewer, get_patroni_history},
        {get, "/failsafe", Access::viewer, get_patroni_failsafe},
        {post, "/failsafe", Access::operate, get_patroni_failsafe},
    };
    for (const auto &[path, check] : kMemberChecks) {
        routes.push_back({get, path, Access::anyone, get_patroni_check});
    }
    return routes;
}

} // namespace

const ApiDefinition &patroni_api() {
    static const ApiDefinition api{
        .name = "Patroni",
        .routes = join_routes({patroni_read_routes(), patroni_config_routes(), patroni_change_routes()}),
        .format_error = patroni_error,
        .is_health_check = is_patroni_health_check,
        .unknown_path_hint = "this port serves Patroni's REST API",
        .challenge = "Basic realm=\"pgbalancer\"",
        .accepts_passwords = true,
        .allows_anonymous_reads = true,
        .rewrite_path = select_node_by_path};
    return api;
}

std::vector<ApiPort> patroni_ports(const ApiServer &api) {
    std::vector<ApiPort> ports;
    if (api.config().rest_api_patroni_port == 0) {
        return ports;
    }
    const auto add = [&](NodeNumber id) {
        ports.push_back({.port = port_of(api.config(), id), .definition = &patroni_api(), .node = id});
    };
    add(NodeNumber{0});
    for (const ClusterMember &member : read_members(api)) {
        if (member.snapshot.id != NodeNumber{0}) {
            add(member.snapshot.id);
        }
    }
    return ports;
}

// ---- Request bodies and responses ----

HttpResponse text_response(int status, std::string_view text) {
    return {.status = status, .content_type = "text/plain; charset=utf-8", .body = std::string(text)};
}

HttpResponse with_warnings(HttpResponse response, const std::vector<std::string> &warnings) {
    constexpr size_t kMaxWarningBytes = 400;
    constexpr size_t kMaxTotalBytes = 3000;
    size_t total = 0;
    for (size_t i = 0; i < warnings.size() && total <= kMaxTotalBytes; i++) {
        std::string value = "299 - " + Json(shortened(warnings[i], kMaxWarningBytes)).dump();
        total += value.size() + sizeof "Warning: \r\n";
        if (total > kMaxTotalBytes) {
            value = fmt::format("299 - \"{} more warnings are in the log\"", warnings.size() - i);
        }
        response.headers.emplace_back("Warning", std::move(value));
    }
    return response;
}

Result<Json, HttpResponse> read_object(const HttpRequest &request, BodyNeed need) {
    if (request.body.empty()) {
        if (need == BodyNeed::optional) {
            return Json::object();
        }
        const bool has_length =
            request.header("content-length") != nullptr || request.header("transfer-encoding") != nullptr;
        return text_response(has_length ? 400 : 411, "a JSON object is needed");
    }
    auto parsed = parse_body(request.body);
    if (!parsed) {
        return text_response(400, parsed.error().message);
    }
    if (!parsed->is_object() || (parsed->names().empty() && need == BodyNeed::required)) {
        return text_response(400, "the body must be a non-empty JSON object");
    }
    return std::move(*parsed);
}

std::optional<std::string> BodyReader::text(const char *name) {
    const Json value = object_.member(name);
    if (value.is_null()) {
        return std::nullopt;
    }
    if (value.integer()) {
        return std::to_string(*value.integer()); // a timeout or a version may be sent as a number
    }
    if (!value.string()) {
        problem_ = fmt::format("{} must be a string", name);
        return std::nullopt;
    }
    return std::string(*value.string());
}

bool BodyReader::flag(const char *name) const {
    const Json value = object_.member(name);
    if (value.string()) {
        static constexpr std::string_view kYes[] = {"on", "true", "yes", "1"};
        return std::ranges::any_of(kYes,
                                   [&](std::string_view yes) { return equals_ignoring_case(*value.string(), yes); });
    }
    return value.boolean() == true || value.integer() == 1;
}

ScheduledTime read_schedule(std::string_view text, std::string_view action, int64_t now_us) {
    const auto time = parse_timestamp(text);
    if (!time && time.error() == TimestampError::no_zone) {
        return {.status = 400,
                .problem = fmt::format("Timezone information is mandatory for the scheduled {}", action)};
    }
    if (!time) {
        return {.status = 422,
                .problem = "Unable to parse scheduled timestamp. It should be in an unambiguous format, e.g. ISO 8601"};
    }
    if (*time <= now_us) {
        return {.status = 422, .problem = fmt::format("Cannot schedule {} in the past", action)};
    }
    return {.at_us = *time};
}

std::optional<uint32_t> read_seconds(std::string_view text) {
    constexpr std::chrono::seconds kMax = std::chrono::days(30);
    const auto duration = parse_duration(text, DurationUnit::seconds).value_or(std::chrono::milliseconds(0));
    const auto seconds = std::chrono::duration_cast<std::chrono::seconds>(duration);
    return seconds.count() > 0 && seconds == duration && seconds <= kMax
               ? std::optional(static_cast<uint32_t>(seconds.count()))
               : std::nullopt;
}

} // namespace pgbalancer
