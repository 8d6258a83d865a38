// health_routes.cpp: GET health, health/*, status and status/history, used by people, load balancers and Kubernetes.
#include "common/clock.h"
#include "common/text.h"
#include "config.h"
#include "config/other_site.h"
#include "config/value_text.h"
#include "failover/conditions.h"
#include "failover/forecast.h"
#include "restapi/core/api_server.h"
#include "restapi/core/reports.h"
#include "restapi/http/http_message.h"
#include "restapi/native/native_api.h"
#include "restapi/native/pool_usage.h"
#include "shm/names.h"
#include "shm/shared_state.h"

#include <algorithm>

namespace pgbalancer {

namespace {

bool any_worker_serves(const SharedState &shared) {
    for (int i = 0; i < shared.worker_count(); i++) {
        if (shared.worker(i).state.load(std::memory_order_relaxed) == static_cast<uint32_t>(WorkerState::serving)) {
            return true;
        }
    }
    return false;
}

bool is_usable_standby(const NodeReport &node) {
    const bool is_standby = node.is_standby_leader() || (!node.is_primary && node.is_confirmed_standby());
    return is_standby && node.is_up() && !node.position.exceeds_site_lag;
}

bool has_writable_node(const std::vector<NodeReport> &nodes) {
    return std::ranges::any_of(nodes, &NodeReport::takes_writes);
}

bool has_primary(const std::vector<NodeReport> &nodes) { return std::ranges::any_of(nodes, &NodeReport::is_primary); }

// Returns the problems that the supervisor has found in this pgbalancer. Also reports an unresponsive supervisor.
std::vector<std::string> own_problems(const SharedState &shared) {
    constexpr int64_t kSupervisorSilenceUs = 5'000'000;
    const SupervisionShm &supervision = shared.supervision();
    std::vector<std::string> problems;
    if (const int64_t looked_us = supervision.checked_monotonic_us.load(std::memory_order_relaxed);
        looked_us != 0 && monotonic_now_us() - looked_us > kSupervisorSilenceUs) {
        problems.emplace_back("the supervisor does not respond");
    }
    if (FixedText<128> names; supervision.silent_children.read(names) && !names.view().empty()) {
        problems.push_back(fmt::format("a process does not respond: {}", names.view()));
    }
    if (supervision.health_unavailable.load(std::memory_order_relaxed)) {
        problems.emplace_back("the servers are not being checked");
    }
    if (supervision.rejects_secret.load(std::memory_order_relaxed)) {
        problems.emplace_back("a changed certificate or password file cannot be used; see the log");
    }
    if (supervision.has_refused_user.load(std::memory_order_relaxed)) {
        problems.emplace_back("the primary refuses a password in pool_passwd; see the log");
    }
    if (const std::string error = shared.storage_error(); !error.empty()) {
        problems.push_back(fmt::format("the state cannot be stored in work_dir: {}", error));
    }
    if (const std::string problem = shared.state_file_problem(); !problem.empty()) {
        problems.push_back(problem + "; follow \"pgbalancer check\", and then restart pgbalancer");
    }
    return problems;
}

// Returns true if an operation or an agreed promotion has been holding the writes for a while.
bool are_writes_held(const SharedState &shared) {
    return shared.lasting_hold_us() != 0 && (shared.hold() & (kHoldsToStop | kHoldFailover)) != 0;
}

// Describes a hold that lasts, or returns "".
std::string lasting_hold(const SharedState &shared) {
    const int64_t seconds = shared.lasting_hold_us() / 1'000'000;
    return are_writes_held(shared)
               ? fmt::format("writes have been held for {} s: {}", seconds, shared.hold_owner().text.view())
           : seconds != 0 ? fmt::format("pgbalancer has been paused for {} s", seconds)
                          : "";
}

// Describes a full disk, commits that hang, a lock queue, refused logins or the like, without names, or returns "".
std::string server_errors(const SharedState &shared) {
    const auto causes = shared.wait_explanations().value_or(std::vector<WaitExplanation>());
    const auto found = std::ranges::find_if(causes, [](const WaitExplanation &why) {
        return why.cause == WaitCause::server_errors || why.cause == WaitCause::waiting_commits ||
               why.cause == WaitCause::refused_logins ||
               (why.cause == WaitCause::lock_holder && why.queued == 0 && !why.hint.view().empty());
    });
    return found == causes.end() ? "" : std::string(found->hint.view());
}

// Describes a queue that lasts, or returns "". A missing primary and "bctl pause" have reasons of their own.
std::string lasting_queue(const SharedState &shared) {
    constexpr int64_t kLastingQueueMs = 2000;
    for (const WaitExplanation &why : shared.wait_explanations().value_or(std::vector<WaitExplanation>())) {
        if ((why.queued > 0 || why.cause == WaitCause::server_full) && why.waited_ms >= kLastingQueueMs &&
            why.cause != WaitCause::no_primary && why.remedy != WaitRemedy::resume) {
            return why.cause == WaitCause::standby_lag
                       ? "clients wait for a standby"
                       : fmt::format("clients wait for server connections ({})", name_of(why.cause));
        }
    }
    return "";
}

bool has_expired_certificate(const SharedState &shared) {
    for (int i = 0; i < shared.worker_count(); i++) {
        const auto expires_s = static_cast<int64_t>(shared.worker(i).counters.certificate_expires.load());
        if (expires_s != 0 && expires_s < wall_now_us() / 1'000'000) {
            return true;
        }
    }
    return false;
}

// Clients cannot log in before a primary or a standby leader has been in use.
bool lacks_first_primary(const ApiServer &api) {
    const SharedState &shared = api.shared();
    return shared.primary_node() < 0 && (shared.former_primary() < 0 || (shared.accepted_history().is_standby_site &&
                                                                         !is_standby_cluster(api.config())));
}

bool has_node_for_reads(const ApiServer &api, const std::vector<NodeReport> &nodes) {
    return !lacks_first_primary(api) && std::ranges::any_of(nodes, is_usable_standby);
}

std::string missing_primary_reason(const ApiServer &api, const std::vector<NodeReport> &nodes) {
    const auto is_standby = [](const NodeReport &node) { return node.is_up() && node.snapshot.is_in_recovery(); };
    const bool is_second_site = is_standby_cluster(api.config());
    const bool has_only_standbys = !nodes.empty() && std::ranges::all_of(nodes, is_standby);
    return fmt::format("there is no {}{}", is_second_site ? "standby leader" : "primary",
                       api.shared().in_maintenance() ? ", and maintenance mode prevents a failover"
                       : has_only_standbys && !is_second_site && lacks_first_primary(api) &&
                               api.config().backend_discovery.empty()
                           ? "; if these standbys follow another site, run \"bctl site follow\""
                           : "");
}

struct HealthReport {
    std::string_view status;
    std::string reason; // empty if the status is "ok"
};

HealthReport health_of(const ApiServer &api, const std::vector<NodeReport> &nodes) {
    const SharedState &shared = api.shared();
    const bool has_only_plain_servers = nodes.empty() && api.config().backend_discovery.empty();
    std::string reason = has_primary(nodes) || has_only_plain_servers ? "" : missing_primary_reason(api, nodes);
    const auto add = [&reason](const std::string &why) { reason += (reason.empty() || why.empty() ? "" : "; ") + why; };
    add(site_link_problem(shared));
    add(lasting_hold(shared));
    add(lasting_queue(shared));
    add(server_errors(shared));
    if (has_expired_certificate(shared)) {
        add("the certificate in ssl_cert has expired");
    }
    if (!any_worker_serves(shared)) {
        add("no worker serves clients");
    }
    std::ranges::for_each(own_problems(shared), add);
    for (int i = 0; i < shared.worker_count(); i++) {
        if (shared.worker(i).workload.lacks_descriptors.load(std::memory_order_relaxed) != 0) {
            add(fmt::format("worker {} is short of file descriptors", i));
        }
    }
    for (const NodeReport &node : nodes) {
        const NodeSnapshot &snapshot = node.snapshot;
        const bool is_spare = is_taken_out(snapshot.status) || snapshot.fault == NodeFault::same_server;
        if ((snapshot.status != NodeStatus::up && !is_spare) || snapshot.refuses_logins) {
            const std::string_view why = snapshot.last_error.view();
            add(fmt::format("node {} is {}{}{}", snapshot.id, name_of(snapshot.status), why.empty() ? "" : ": ", why));
        }
        if (const std::string remark = node.site_lag_remark(); !remark.empty()) {
            add(fmt::format("node {} {}", snapshot.id, remark));
        }
        if (node.seen.is_full && snapshot.status == NodeStatus::up) {
            add(fmt::format("node {} refuses logins because it has too many connections", snapshot.id));
        }
        // This route needs no login, so omit the servers' error messages, which name users.
        if (const std::string remark = login_remark(node.logins, false);
            !remark.empty() && !is_taken_out(node.snapshot.status)) {
            add(fmt::format("node {}: {}", snapshot.id, remark));
        }
    }
    for (const Problem &problem : find_problems(last_answers(shared, api.config()))) {
        if (problem.prevents(kDegradesHealth) || problem.danger) {
            add(fmt::format("node {}: {}", id_of_node(shared, problem.node), problem.message));
        }
    }
    if (api.config().enable_pool_hba && shared.role_members().too_many()) {
        add(kTooManyMembers);
    }
    if (!api.port_error().empty()) {
        add(api.port_error());
    }
    const WatchdogReport watchdog = read_watchdog(shared, api.config().use_watchdog);
    if (!watchdog.reason.empty()) {
        add(fmt::format("the watchdog has no leader: {}", watchdog.reason));
    }
    if (!watchdog.hindrance.empty()) {
        add(watchdog.hindrance);
    }
    for (const PeerReport &peer : watchdog.peers) {
        if (peer.view.voter && peer.view.state == PeerState::lost) {
            add(fmt::format("pgbalancer {} is lost", peer.number));
        }
        if (peer.alive() && peer.view.no_disk) {
            add(fmt::format("pgbalancer {} cannot write the watchdog's state to disk", peer.number));
        }
        if (!peer.view.gap.view().empty()) {
            add(fmt::format("pgbalancer {} has not applied all of the shared configuration", peer.number));
        }
    }
    if (shared.watchdog().credentials_differ) {
        add("API users or keys differ between the pgbalancers; the log names them");
    }
    if (!watchdog.writes) {
        add("this pgbalancer refuses writes, because another node may have become the primary");
    }
    const bool readable = (watchdog.writes || api.config().no_quorum_reads) &&
                          (has_only_plain_servers || (has_writable_node(nodes) && !are_writes_held(shared)) ||
                           has_node_for_reads(api, nodes));
    const bool serves = readable && any_worker_serves(shared);
    return {.status = !serves ? "down" : reason.empty() ? "ok" : "degraded", .reason = std::move(reason)};
}

Reply check_response(bool good, std::string_view code, std::string_view why) {
    return good ? json_response(Json::object({{"status", "ok"}})) : error_response(503, code, why);
}

Reply get_health(ApiServer &api, ApiCall &) {
    const SharedState &shared = api.shared();
    const std::vector<NodeReport> nodes = read_node_reports(shared);
    const HealthReport health = health_of(api, nodes);
    const auto up = std::ranges::count_if(nodes, &NodeReport::is_up);
    const auto primary = std::ranges::find_if(nodes, &NodeReport::takes_writes);
    const auto leader = std::ranges::find_if(nodes, &NodeReport::is_standby_leader);
    const int64_t now = wall_now_us();
    const WatchdogReport watchdog = read_watchdog(shared, api.config().use_watchdog);
    return json_response(
        Json::object({{"status", health.status},
                      {"reason", health.reason},
                      {"version", "pgbalancer " PGBALANCER_VERSION},
                      {"uptime_seconds", (now - shared.start_time_us()) / 1000000},
                      {"timestamp", utc_text(now)},
                      {"total_nodes", nodes.size()},
                      {"nodes_up", up},
                      {"nodes_down", nodes.size() - static_cast<size_t>(up)},
                      {"maintenance", shared.in_maintenance()},
                      {"primary_node", primary == nodes.end() ? Json() : Json(primary->snapshot.id)},
                      {"standby_leader_node", leader == nodes.end() ? Json() : Json(leader->snapshot.id)},
                      {"watchdog_enabled", watchdog.enabled()},
                      {"watchdog_quorum", watchdog.quorum}}),
        health.status == "down" ? 503 : 200);
}

Reply get_health_live(ApiServer &, ApiCall &) { return check_response(true, {}, {}); }

// Makes a load balancer's check fail from the start of a smart shutdown.
template <auto Check> Reply unless_leaving(ApiServer &api, ApiCall &call) {
    return api.shared().is_leaving() ? check_response(false, "not_ready", "pgbalancer is shutting down")
                                     : Check(api, call);
}

Reply get_health_ready(ApiServer &api, ApiCall &) {
    return check_response(!api.config().is_witness() &&
                              health_of(api, read_node_reports(api.shared())).status != "down",
                          "not_ready", "no client can be served now");
}

// Unlike `ready`, fails until clients could log in once, and passes while clients wait for a primary. The wait has a
// limit, because other instances may still reach the primary.
Reply get_health_accepting(ApiServer &api, ApiCall &call) {
    const Config &config = api.config();
    const SharedState &shared = api.shared();
    const int64_t served_us = shared.supervision().served_monotonic_us.load();
    if (served_us == 0 && (!config.backends.empty() || !config.backend_discovery.empty())) {
        return check_response(false, "not_ready", "clients could not log in to a primary yet; see the log");
    }
    const std::chrono::microseconds outage(monotonic_now_us() - served_us);
    const bool may_wait = (config.failover_hold_timeout.count() == 0 || outage < config.failover_hold_timeout) &&
                          any_worker_serves(shared) && !config.is_witness() &&
                          read_watchdog(shared, config.use_watchdog).writes;
    return may_wait ? check_response(true, {}, {}) : get_health_ready(api, call);
}

Reply get_health_primary(ApiServer &api, ApiCall &) {
    if (are_writes_held(api.shared())) {
        return check_response(false, "no_primary", lasting_hold(api.shared()));
    }
    if (api.shared().has_standby_leader()) {
        return check_response(false, "no_primary", "a standby cluster takes no writes");
    }
    const bool writes = read_watchdog(api.shared(), api.config().use_watchdog).writes;
    return check_response(writes && !api.config().is_witness() && any_worker_serves(api.shared()) &&
                              api.shared().primary_node() >= 0,
                          "no_primary",
                          writes ? "there is no primary to write to"
                                 : "this pgbalancer refuses writes, because another node may have become the primary");
}

bool do_reads_await_primary(ApiServer &api) {
    return api.config().read_your_writes == ReadYourWrites::strict && api.shared().primary_node() < 0;
}

Reply get_health_replica(ApiServer &api, ApiCall &call) {
    std::optional<uint64_t> max_lag;
    if (const auto lag = call.request.parameter("lag")) {
        max_lag = parse_bytes(*lag);
        if (!max_lag) {
            return error_response(400, "invalid_parameter", "lag must be a size such as 100, 16kB or 10MB");
        }
    }
    if (do_reads_await_primary(api)) {
        return check_response(false, "no_replica", "strict reads need a primary");
    }
    const std::vector<NodeReport> nodes = read_node_reports(api.shared());
    const bool found = !api.config().is_witness() && !lacks_first_primary(api) &&
                       std::ranges::any_of(nodes, [&](const NodeReport &node) {
                           return is_usable_standby(node) &&
                                  (!max_lag || (node.shown_lag_bytes() && *node.shown_lag_bytes() <= *max_lag));
                       });
    return check_response(found, "no_replica",
                          max_lag ? "no standby is within the requested lag" : "no standby is available for reads");
}

Reply get_health_read_only(ApiServer &api, ApiCall &) {
    if (do_reads_await_primary(api)) {
        return check_response(false, "no_node", "strict reads need a primary");
    }
    const std::vector<NodeReport> nodes = read_node_reports(api.shared());
    const bool readable = has_writable_node(nodes) || has_node_for_reads(api, nodes);
    return check_response(readable && !api.config().is_witness(), "no_node", "no node is available for reads");
}

Reply get_health_stats(ApiServer &api, ApiCall &) {
    Json list = Json::array();
    for (const NodeReport &node : read_node_reports(api.shared())) {
        const NodeObservation &seen = node.seen;
        const auto successes = static_cast<int64_t>(std::max<uint64_t>(seen.successes, 1));
        list.add(Json::object({{"node_id", node.snapshot.id},
                               {"hostname", node.snapshot.hostname.view()},
                               {"port", node.snapshot.port},
                               {"checks", seen.checks},
                               {"successes", seen.successes},
                               {"failures", seen.failures},
                               {"retries", seen.retries},
                               {"consecutive_failures", seen.consecutive_failures},
                               {"last_duration_ms", us_to_ms(seen.last_duration_us)},
                               {"min_duration_ms", us_to_ms(seen.min_duration_us)},
                               {"max_duration_ms", us_to_ms(seen.max_duration_us)},
                               {"mean_duration_ms", us_to_ms(seen.total_duration_us / successes)},
                               {"last_check", utc_text(seen.last_check_us)},
                               {"last_success", utc_text(seen.last_success_us)},
                               {"last_failure", utc_text(seen.last_failure_us)},
                               {"last_error", seen.last_error.view()}}));
    }
    return json_response(Json::object({{"nodes", std::move(list)}}));
}

Json other_instances_json(const SharedState &shared) {
    Json list = Json::array();
    for (const OtherInstance &other : shared.instances().others()) {
        list.add(Json::object({{"name", other.name.view()},
                               {"address", text_or_null(other.address.view())},
                               {"user", other.user.view()},
                               {"watchdog", other.uses_watchdog}}));
    }
    return list;
}

Reply get_status(ApiServer &api, ApiCall &) {
    const SharedState &shared = api.shared();
    const std::vector<NodeReport> nodes = read_node_reports(shared);
    const PoolReport pool = read_pool(shared);
    const LoadRates rates = api.rates();
    const WatchdogReport watchdog = read_watchdog(shared, api.config().use_watchdog);
    const auto count = [&](auto test) { return std::ranges::count_if(nodes, test); };
    const auto up = count(&NodeReport::is_up);
    const auto standbys = count([](const NodeReport &node) { return node.snapshot.is_in_recovery(); });
    const int peers = shared.instances().peers.load();
    return json_response(
        Json::object({{"server", Json::object({{"version", "pgbalancer " PGBALANCER_VERSION},
                                               {"uptime_seconds", (wall_now_us() - shared.start_time_us()) / 1000000},
                                               {"start_time", utc_text(shared.start_time_us())}})},
                      {"backends", Json::object({{"total", nodes.size()},
                                                 {"up", up},
                                                 {"down", nodes.size() - static_cast<size_t>(up)},
                                                 {"primary", count(&NodeReport::takes_writes)},
                                                 {"standby", standbys}})},
                      {"pool", Json::object({{"mode", parameter_value(api.config(), "pool_mode")},
                                             {"processes", shared.worker_count()},
                                             {"active_connections", pool.active},
                                             {"idle_connections", pool.unused()},
                                             {"open_connections", pool.open},
                                             {"utilization_percent", pool.utilization_percent()},
                                             {"waiting_clients", pool.waiting},
                                             {"relayed_clients", pool.relayed_clients},
                                             {"paused", (shared.hold() & kHoldPause) != 0},
                                             {"fullest", fullest_pool_json(shared, api.config())}})},
                      {"maintenance", shared.in_maintenance()},
                      {"other_instances", other_instances_json(shared)},
                      {"peers_via_database", peers < 0 ? Json() : Json(peers)},
                      {"performance", Json::object({{"queries_per_second", rounded(rates.queries_per_second, 2)},
                                                    {"avg_response_time_ms", rounded(rates.avg_response_time_ms, 3)},
                                                    {"error_rate", rounded(rates.error_rate, 6)}})},
                      {"watchdog", Json::object({{"enabled", watchdog.enabled()},
                                                 {"state", watchdog.state_name},
                                                 {"quorum", watchdog.quorum},
                                                 {"alive_nodes", watchdog.alive()}})}}));
}

Json load_sample_json(const LoadSample &sample, int64_t wall_us) {
    Json nodes = Json::object();
    for (const LoadSample::Node &node : sample.nodes) {
        nodes.set(to_text(node.id).c_str(), rounded(node.queries_per_second, 2));
    }
    Json errors = Json::object();
    for (size_t i = 0; i < kErrorClasses.size(); i++) {
        if (sample.errors_per_second[i] > 0) {
            errors.set(std::string(kErrorClasses[i]).c_str(), rounded(sample.errors_per_second[i], 2));
        }
    }
    const LoadRates &rates = sample.rates;
    return Json::object(
        {{"timestamp", utc_text(wall_us, 3)},
         {"queries_per_second", std::move(nodes)},
         {"avg_response_time_ms", rates.has_response_time ? Json(rounded(rates.avg_response_time_ms, 3)) : Json()},
         {"errors_per_second", std::move(errors)},
         {"waiting_clients", sample.waiting},
         {"max_wait_ms", us_to_ms(sample.longest_wait_us)}});
}

Reply get_status_history(ApiServer &api, ApiCall &call) {
    constexpr int64_t kMaxSeconds = LoadHistory::kLength.count();
    const auto parameter = call.request.parameter("seconds");
    const auto seconds = parameter ? parse_number<int64_t>(*parameter) : kMaxSeconds;
    if (!seconds || *seconds < 1 || *seconds > kMaxSeconds) {
        return error_response(400, "invalid_parameter",
                              fmt::format("seconds must be a whole number from 1 to {}", kMaxSeconds));
    }
    const int64_t now_us = monotonic_now_us();
    const int64_t wall_us = wall_now_us();
    Json samples = Json::array();
    for (const LoadSample &sample : api.history().samples()) {
        if (const int64_t age_us = now_us - sample.time_us; age_us <= *seconds * 1'000'000) {
            samples.add(load_sample_json(sample, wall_us - age_us));
        }
    }
    return json_response(Json::object({{"samples", std::move(samples)}}));
}

} // namespace

RouteTable health_routes() {
    using enum HttpMethod;
    // clang-format off
    return {
        {get, "/api/v1/health", Access::anyone, get_health, "Shows the health of the cluster", "Health", {}, "503"},
        {get, "/api/v1/health/live", Access::anyone, get_health_live, "Checks that pgbalancer is running", "Word"},
        {get, "/api/v1/health/ready", Access::anyone, unless_leaving<get_health_ready>, "Checks that clients can be served", "Word", {}, "503"},
        {get, "/api/v1/health/accepting", Access::anyone, unless_leaving<get_health_accepting>, "Checks that logins have worked, and that clients are served or can wait", "Word", {}, "503"},
        {get, "/api/v1/health/primary", Access::anyone, unless_leaving<get_health_primary>, "Checks that writes are possible", "Word", {}, "503"},
        {get, "/api/v1/health/replica", Access::anyone, unless_leaving<get_health_replica>, "Checks that a standby is available for reads", "Word", {}, "400 503", "lag"},
        {get, "/api/v1/health/read-only", Access::anyone, unless_leaving<get_health_read_only>, "Checks that reads are possible", "Word", {}, "503"},
        {get, "/api/v1/health/stats", Access::anyone, get_health_stats, "Shows health check statistics for each node", "HealthStats"},
        {get, "/api/v1/status", Access::viewer, get_status, "Shows a summary of nodes, pool and traffic", "Status"},
        {get, "/api/v1/status/history", Access::viewer, get_status_history, "Lists the traffic and the waiting clients of the last hour", "StatusHistory", {}, "400", "seconds"},
    };
    // clang-format on
}

} // namespace pgbalancer
