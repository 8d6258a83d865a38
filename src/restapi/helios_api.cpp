#include "common/host_port.h"
#include "common/words.h"
#include "config.h"
#include "restapi/core/api_server.h"
#include "restapi/core/reports.h"
#include "restapi/helios/helios_face.h"
#include "restapi/http/http_message.h"
#include "restapi/http/metrics_text.h"
#include "shm/names.h"

#include <algorithm>
#include <charconv>
#include <cmath>
#include <limits>

namespace pgbalancer {

Reply get_helios_health(Api &, ApiCall &) { return json_response(Json::object({{"status", "ok"}})); }

Reply get_helios_ready(Api &api, ApiCall &) {
    const std::vector<NodeReport> nodes = read_node_reports(api.shared());
    const bool ready = std::ranges::any_of(nodes, [](const NodeReport &node) { return node.snapshot.is_used(); });
    const Json body = Json::object({{"ready", ready}, {"message", ready ? "Proxy is ready" : "Proxy is not ready"}});
    return json_response(body, ready ? 200 : 503);
}

Reply get_helios_live(Api &, ApiCall &) { return json_response(Json::object({{"alive", true}})); }

// PART
// Handlers of the HeliosProxy face that list, enable and disable nodes.

namespace {

bool is_healthy(const NodeReport &node) {
    const ProbeOutcome seen = node.seen.outcome;
    return is_taken_out(node.snapshot.status) ? seen == ProbeOutcome::answered || seen == ProbeOutcome::alive
                                              : node.snapshot.is_used();
}

Json node_json(const NodeReport &node) {
    const bool healthy = is_healthy(node);
    const std::string_view why =
        node.snapshot.last_error.view().empty() ? node.seen.last_error.view() : node.snapshot.last_error.view();
    return Json::object(
        {{"address", address_of(node.snapshot)},
         {"healthy", healthy},
         {"last_check", utc_text(node.seen.last_check_us, 3)},
         {"failure_count", node.seen.consecutive_failures},
         {"last_error", healthy ? Json() : Json(why)},
         {"latency_ms", healthy ? rounded(static_cast<double>(node.seen.last_duration_us) / 1000, 3) : 0.0},
         {"replication_lag_bytes", node.is_primary ? Json() : Json(node.lag_bytes)},
         {"enabled", !is_taken_out(node.snapshot.status)},
         {"status", name_of(node.snapshot.status)},
         {"role", name_of(node.snapshot.role)}});
}

HttpResponse node_not_found(const ApiCall &call) { return call.face->refuse(404, "unknown_node", "Node not found"); }

Reply change_node(Api &api, ApiCall &call, RequestKind kind, const char *done) {
    const auto index = find_node_at(api.shared(), call.arguments[0]);
    if (!index) {
        return node_not_found(call);
    }
    return api.requests().ask(call, request_for(kind, *index), api.config().rest_api_timeout,
                              [done](ApiCall &, const AnswerBody &answer) -> Reply {
                                  return json_response(Json::object({{"status", done}, {"message", answer.message}}));
                              });
}

} // namespace

Reply get_helios_nodes(Api &api, ApiCall &) {
    Json nodes = Json::array();
    for (const NodeReport &node : read_node_reports(api.shared())) {
        nodes.add(node_json(node));
    }
    return json_response(nodes);
}

Reply get_helios_node(Api &api, ApiCall &call) {
    const std::vector<NodeReport> nodes = read_node_reports(api.shared());
    const auto index = find_node_at(api.shared(), call.arguments[0]);
    const auto found = std::ranges::find(nodes, index.value_or(-1), &NodeReport::index);
    return found == nodes.end() ? node_not_found(call) : json_response(node_json(*found));
}

Reply post_helios_enable(Api &api, ApiCall &call) { return change_node(api, call, RequestKind::enable, "enabled"); }

Reply post_helios_disable(Api &api, ApiCall &call) { return change_node(api, call, RequestKind::detach, "disabled"); }

// PART
// Handlers of the HeliosProxy face that show the configuration, counters and connections.

namespace {

std::string endpoint(std::string_view host, uint16_t port) {
    return host_and_port(host == "*" ? "0.0.0.0" : host, port);
}

struct Totals {
    uint64_t closed;
    uint64_t accepted;
    uint64_t queries = 0;
    uint64_t received;
    uint64_t sent;
    uint64_t failovers;

    explicit Totals(const SharedState &shared)
        : closed(sum_of(shared, &WorkerCountersShm::disconnections)), // read first, so closed <= accepted
          accepted(sum_of(shared, &WorkerCountersShm::connections)),
          received(sum_of(shared, &WorkerCountersShm::client_bytes_in)),
          sent(sum_of(shared, &WorkerCountersShm::client_bytes_out)),
          failovers(shared.operations_succeeded(OperationKind::failover)) {
        for (const NodeReport &node : read_node_reports(shared)) {
            queries += node.totals.queries();
        }
    }
};

std::string exposition(const Totals &totals) {
    const struct {
        std::string_view name;
        std::string_view help;
        uint64_t value;
    } kMetrics[] = {
        {"connections_total", "Total connections accepted", totals.accepted},
        {"connections_closed", "Total connections closed", totals.closed},
        {"queries_total", "Total queries processed", totals.queries},
        {"bytes_received_total", "Total bytes received", totals.received},
        {"bytes_sent_total", "Total bytes sent", totals.sent},
        {"failovers_total", "Total failovers", totals.failovers},
    };
    std::string text;
    for (const auto &metric : kMetrics) {
        const std::string name = "heliosdb_proxy_" + std::string(metric.name);
        text += "# HELP " + name + " " + std::string(metric.help) + "\n# TYPE " + name + " counter\n" + name + " " +
                std::to_string(metric.value) + "\n";
    }
    return text;
}

// Returns text format 0.0.4 if the Accept header asks for metrics text. Prometheus accepts it in place of OpenMetrics.
Reply exposition_if_wanted(const ApiCall &call, const Totals &totals) {
    const std::string *accept = call.request.header("accept");
    if (accept == nullptr || !wants_metrics_text(*accept)) {
        return std::nullopt;
    }
    return HttpResponse{.content_type = "text/plain; version=0.0.4; charset=utf-8", .body = exposition(totals)};
}

} // namespace

Reply get_helios_config(Api &api, ApiCall &) {
    const Config &config = api.config();
    Json nodes = Json::array();
    for (const NodeReport &node : read_node_reports(api.shared())) {
        nodes.add(Json::object({{"address", address_of(node.snapshot)},
                                {"role", name_of(node.is_primary ? NodeRole::primary : NodeRole::standby)},
                                {"weight", number_json(node.snapshot.weight)},
                                {"enabled", !is_taken_out(node.snapshot.status)}}));
    }
    const std::string listen = config.listen_addresses.empty() ? "" : config.listen_addresses.front();
    return json_response(
        Json::object({{"listen_address", listen.empty() ? "" : endpoint(listen, config.port)},
                      {"admin_address", endpoint(config.rest_api_hostname, config.rest_api_helios_port)},
                      // tr_enabled is always true, because sessions outlive their server connections.
                      {"tr_enabled", true},
                      {"tr_mode", "session"},
                      {"pool_min_connections", 0},
                      {"pool_max_connections", read_pool(api.shared()).capacity},
                      {"nodes", nodes}}));
}

Reply get_helios_metrics(Api &api, ApiCall &call) {
    const Totals totals(api.shared());
    if (Reply text = exposition_if_wanted(call, totals)) {
        return text;
    }
    return json_response(Json::object({{"connections_accepted", totals.accepted},
                                       {"connections_closed", totals.closed},
                                       {"connections_active", totals.accepted - totals.closed},
                                       {"queries_processed", totals.queries},
                                       {"bytes_received", totals.received},
                                       {"bytes_sent", totals.sent},
                                       {"failovers", totals.failovers}}));
}

Reply get_helios_prometheus(Api &api, ApiCall &call) {
    const Totals totals(api.shared());
    Reply text = exposition_if_wanted(call, totals);
    return text ? std::move(text) : json_response(Json::object({{"text", exposition(totals)}}));
}

Reply get_helios_sessions(Api &api, ApiCall &) {
    return json_response(Json::object({{"active_sessions", api.shared().clients_total()}}));
}

Reply get_helios_pools(Api &api, ApiCall &) {
    Json pools = Json::array();
    for (const NodeReport &node : read_node_reports(api.shared())) {
        pools.add(Json::object({{"node", address_of(node.snapshot)},
                                {"active_connections", node.connections.active},
                                {"idle_connections", node.connections.idle},
                                {"pending_requests", node.totals.waiting},
                                {"total_connections_created", node.totals.openings},
                                {"total_connections_closed", node.totals.closings}}));
    }
    return json_response(pools);
}

// build_time repeats the version. The program contains no build time, so that builds are reproducible.
Reply get_helios_version(Api &, ApiCall &) {
    return json_response(
        Json::object({{"version", PGBALANCER_VERSION}, {"build_time", PGBALANCER_VERSION}, {"name", "pgbalancer"}}));
}

namespace {

constexpr std::string_view kDigits = "0123456789";

bool skip_one_of(std::string_view &text, std::string_view characters) {
    const bool found = !text.empty() && characters.find(text.front()) != std::string_view::npos;
    text.remove_prefix(found ? 1 : 0);
    return found;
}

bool skip_digits(std::string_view &text) {
    const size_t count = std::min(text.find_first_not_of(kDigits), text.size());
    text.remove_prefix(count);
    return count > 0;
}

// RFC 8259, section 6.
bool is_json_number(std::string_view text) {
    skip_one_of(text, "-");
    if (!(skip_one_of(text, "0") || skip_digits(text)) || (skip_one_of(text, ".") && !skip_digits(text))) {
        return false;
    }
    if (skip_one_of(text, "eE")) {
        skip_one_of(text, "+-");
        return skip_digits(text) && text.empty();
    }
    return text.empty();
}

// Returns the length of the string or number at the start of `text`, or 1 for any other byte.
size_t token_length(std::string_view text) {
    if (text.front() == '"') {
        size_t end = 1;
        while (end < text.size() && text[end] != '"') {
            end += text[end] == '\\' ? 2U : 1U;
        }
        return std::min(end + 1, text.size());
    }
    return std::clamp<size_t>(text.find_first_not_of("0123456789+-.eE"), 1, text.size());
}

// Rewrites 7.0 or 1.0E7 as an integer. Programs write doubles that way, but the server's integer types refuse both.
std::string whole_if_exact(std::string_view number) {
    if (number.ends_with(".0")) {
        return std::string(number.substr(0, number.size() - 2));
    }
    constexpr double kLargestExact = 1e15;
    double value = 0;
    const bool exact = number.find_first_of("eE") <= std::numeric_limits<double>::digits10 &&
                       std::from_chars(number.data(), number.data() + number.size(), value).ec == std::errc() &&
                       std::abs(value) <= kLargestExact && value == std::floor(value);
    return exact ? std::to_string(static_cast<int64_t>(value)) : std::string(number);
}

} // namespace

SqlParameters::SqlParameters(std::string_view body) {
    indexed_.reserve(body.size());
    while (!body.empty()) {
        const std::string_view token = body.substr(0, token_length(body));
        body.remove_prefix(token.size());
        if (is_json_number(token)) {
            indexed_ += std::to_string(numbers_.size());
            numbers_.push_back(token);
        } else {
            indexed_ += token;
        }
    }
}

std::optional<std::string> SqlParameters::text_of(const Json &value) const {
    if (value.is_null()) {
        return std::nullopt;
    }
    if (const auto string = value.string()) {
        return std::string(*string);
    }
    if (value.integer()) {
        return whole_if_exact(number_at(value));
    }
    std::string text;
    append_json(text, value);
    return text;
}

std::string_view SqlParameters::number_at(const Json &index) const {
    return numbers_[static_cast<size_t>(index.integer().value_or(0))];
}

// NOLINTNEXTLINE(misc-no-recursion): jansson limits the depth
void SqlParameters::append_json(std::string &out, const Json &value) const {
    if (value.integer()) {
        out += number_at(value);
    } else if (value.is_array()) {
        out += '[';
        for (size_t i = 0; i < value.size(); i++) {
            out += i == 0 ? "" : ",";
            append_json(out, value.element(i));
        }
        out += ']';
    } else if (value.is_object()) {
        out += '{';
        const char *separator = "";
        for (const char *name : value.names()) {
            out.append(std::exchange(separator, ",")).append(Json(name).dump()).append(":");
            append_json(out, value.member(name));
        }
        out += '}';
    } else {
        out += value.dump();
    }
}

// PART
// POST /api/sql: runs one statement on the node that pgbalancer routes it to.

namespace {

constexpr size_t kMostParameters = 65535; // limit of the PostgreSQL protocol

HttpResponse sql_response(const ApiCall &call, SqlAnswer answer) {
    if (answer.end == SqlAnswer::End::done) {
        std::string body =
            Json::object({{"query_type", answer.kind}, {"routed_to", answer.node}, {"node_role", answer.node_role}})
                .dump();
        body.back() = ',';
        body += "\"result\":";
        answer.result.back() += "}\n";
        return {.body = std::move(body), .more = std::move(answer.result)};
    }
    HttpResponse response = answer.end == SqlAnswer::End::refused ? call.face->refuse(400, "sql_error", answer.error)
                                                                  : call.face->refuse(503, "unavailable", answer.error);
    if (auto body = Json::parse(response.body); body && !answer.sqlstate.empty()) {
        body->set("sqlstate", answer.sqlstate);
        for (const auto &[name, text] : {std::pair("detail", answer.detail), std::pair("hint", answer.hint)}) {
            if (!text.empty()) {
                body->set(name, text);
            }
        }
        response.body = body->dump() + "\n";
    }
    return response;
}

} // namespace

Reply post_helios_sql(Api &api, ApiCall &call) {
    if (api.config().rest_api_sql_user.empty()) {
        return call.face->refuse(404, "not_configured", "SQL over HTTP is off: rest_api_sql_user is not set");
    }
    // Scripts written for HeliosProxy send no Content-Type, so JSON is assumed. Unknown members are ignored, as
    // HeliosProxy ignores them.
    HttpRequest request;
    request.headers = {{"content-type", "application/json"}};
    const std::string written = std::exchange(call.request.body, {});
    SqlParameters values(written);
    request.body = values.take_indexed_body();
    BodyFields body(request);
    SqlQuestion question{.text = body.required_text("query")};
    if (auto problem = body.syntax_problem()) {
        request.body = written; // parse the original, so the message quotes what the client wrote
        return BodyFields(request).syntax_problem().value_or(*problem);
    }
    if (trimmed(question.text).empty()) {
        return call.face->refuse(400, "invalid_value", "Empty query");
    }
    const Json parameters = body.object().member("params");
    const size_t count = parameters.size(); // 0 if `params` is missing or not an array
    if (!parameters.is_null() && (!parameters.is_array() || count > kMostParameters)) {
        return call.face->refuse(400, "invalid_value",
                                 "params must be an array of at most " + std::to_string(kMostParameters) + " values");
    }
    for (size_t i = 0; i < count; i++) {
        question.values.push_back(values.text_of(parameters.element(i)));
    }
    api.sql().run(call, std::move(question), sql_response);
    return std::nullopt;
}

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
