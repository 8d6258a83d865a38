// helios_api.cpp: HeliosProxy's admin API, at rest_api_helios_port, for tools and scripts that were written for it.
#include "common/network.h"
#include "common/text.h"
#include "config.h"
#include "restapi/core/api_server.h"
#include "restapi/core/reports.h"
#include "restapi/http/http_message.h"
#include "restapi/http/metrics_text.h"
#include "shm/names.h"

#include <algorithm>
#include <charconv>
#include <cmath>
#include <limits>

namespace pgbalancer {

namespace {

Reply get_helios_health(ApiServer &, ApiCall &) { return json_response(Json::object({{"status", "ok"}})); }

Reply get_helios_ready(ApiServer &api, ApiCall &) {
    const std::vector<NodeReport> nodes = read_node_reports(api.shared());
    const auto serves = [&config = api.config()](const NodeReport &node) {
        return node.snapshot.is_used() && !lags_behind_other_site(config, node);
    };
    const bool ready = !api.shared().is_leaving() && std::ranges::any_of(nodes, serves);
    const Json body = Json::object({{"ready", ready}, {"message", ready ? "Proxy is ready" : "Proxy is not ready"}});
    return json_response(body, ready ? 200 : 503);
}

Reply get_helios_live(ApiServer &, ApiCall &) { return json_response(Json::object({{"alive", true}})); }

// ---- Listing, enabling and disabling nodes ----

bool is_same_host(std::string_view one, std::string_view other) {
    if (one.starts_with('/') || other.starts_with('/')) {
        return one == other;
    }
    const auto address = PeerAddress::from_text(one);
    return address ? address == PeerAddress::from_text(other) : equals_ignoring_case(one, other);
}

// Returns the index in the node table of the node with this address, as address_of() (shm/names.h) writes it. Host
// names match in any case, and IPv6 addresses in any form, with or without brackets.
std::optional<int> find_node_at(const SharedState &shared, std::string_view address) {
    const size_t colon = address.rfind(':');
    if (colon == std::string_view::npos) {
        return std::nullopt;
    }
    std::string_view host = address.substr(0, colon);
    if (host.starts_with('[') && host.ends_with(']')) {
        host = host.substr(1, host.size() - 2);
    }
    const auto port = parse_number<uint16_t>(address.substr(colon + 1));
    if (!port) {
        return std::nullopt;
    }
    for (int i = 0; i < shared.node_count(); i++) {
        NodeSnapshot node;
        if (shared.read_node(i, node) && node.status != NodeStatus::removed && node.port == *port &&
            is_same_host(node.hostname.view(), host)) {
            return i;
        }
    }
    return std::nullopt;
}

bool is_healthy(const NodeReport &node) {
    return is_taken_out(node.snapshot.status) ? node.responds() : node.snapshot.is_used();
}

Json helios_node_json(const Config &config, const NodeReport &node) {
    const bool lags = is_healthy(node) && lags_behind_other_site(config, node);
    const bool healthy = is_healthy(node) && !lags;
    const std::optional<uint64_t> lag_bytes =
        node.site_lag_bytes || node.is_primary ? node.site_lag_bytes : node.lag_bytes;
    const std::string_view why =
        node.snapshot.last_error.view().empty() ? node.seen.last_error.view() : node.snapshot.last_error.view();
    return Json::object(
        {{"address", address_of(node.snapshot)},
         {"healthy", healthy},
         {"last_check", utc_text(node.seen.last_check_us, 3)},
         {"failure_count", node.seen.consecutive_failures},
         {"last_error", healthy ? Json() : Json(lags ? "the lag exceeds standby_cluster_max_lag" : why)},
         {"latency_ms", healthy ? us_to_ms(node.seen.last_duration_us) : 0.0},
         {"replication_lag_bytes", node.takes_writes() ? Json() : Json(lag_bytes)},
         {"enabled", !is_taken_out(node.snapshot.status)},
         {"status", name_of(node.snapshot.status)},
         {"role", role_name(node.snapshot)}});
}

HttpResponse node_not_found(const ApiCall &call) { return call.error(404, "unknown_node", "Node not found"); }

Reply change_helios_node(ApiServer &api, ApiCall &call, RequestKind kind, const char *done) {
    const auto index = find_node_at(api.shared(), call.arguments[0]);
    if (!index) {
        return node_not_found(call);
    }
    return api.requests().send(call, request_for(kind, *index), [done](ApiCall &, const AnswerBody &answer) {
        return json_response(Json::object({{"status", done}, {"message", answer.message}}));
    });
}

Reply get_helios_nodes(ApiServer &api, ApiCall &) {
    const auto describe = [&api](const NodeReport &node) { return helios_node_json(api.config(), node); };
    return json_response(array_json(read_node_reports(api.shared()), describe));
}

Reply get_helios_node(ApiServer &api, ApiCall &call) {
    const std::vector<NodeReport> nodes = read_node_reports(api.shared());
    const auto index = find_node_at(api.shared(), call.arguments[0]);
    const auto found = std::ranges::find(nodes, index.value_or(-1), &NodeReport::index);
    return found == nodes.end() ? node_not_found(call) : json_response(helios_node_json(api.config(), *found));
}

Reply post_helios_enable(ApiServer &api, ApiCall &call) {
    return change_helios_node(api, call, RequestKind::enable, "enabled");
}

Reply post_helios_disable(ApiServer &api, ApiCall &call) {
    return change_helios_node(api, call, RequestKind::detach, "disabled");
}

// ---- Configuration, counters and connections ----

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
        text += fmt::format("# HELP {0}{1} {2}\n# TYPE {0}{1} counter\n{0}{1} {3}\n", "heliosdb_proxy_", metric.name,
                            metric.help, metric.value);
    }
    return text;
}

// Returns text format 0.0.4 if the Accept header asks for metrics text. Prometheus accepts it in place of OpenMetrics.
Reply exposition_if_wanted(const ApiCall &call, const Totals &totals) {
    const std::string *accept = call.request.header("accept");
    if (accept == nullptr || !wants_metrics_text(*accept)) {
        return std::nullopt;
    }
    return HttpResponse{.content_type = kPrometheusContentType, .body = exposition(totals)};
}

Reply get_helios_config(ApiServer &api, ApiCall &) {
    const Config &config = api.config();
    Json nodes = Json::array();
    for (const NodeReport &node : read_node_reports(api.shared())) {
        nodes.add(Json::object({{"address", address_of(node.snapshot)},
                                {"role", name_of(node.takes_writes() ? NodeRole::primary : NodeRole::standby)},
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

Reply get_helios_metrics(ApiServer &api, ApiCall &call) {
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

Reply get_helios_prometheus(ApiServer &api, ApiCall &call) {
    const Totals totals(api.shared());
    Reply text = exposition_if_wanted(call, totals);
    return text ? std::move(text) : json_response(Json::object({{"text", exposition(totals)}}));
}

Reply get_helios_sessions(ApiServer &api, ApiCall &) {
    return json_response(Json::object({{"active_sessions", api.shared().clients_total()}}));
}

Reply get_helios_pools(ApiServer &api, ApiCall &) {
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
Reply get_helios_version(ApiServer &, ApiCall &) {
    return json_response(
        Json::object({{"version", PGBALANCER_VERSION}, {"build_time", PGBALANCER_VERSION}, {"name", "pgbalancer"}}));
}

// ---- POST /api/sql: runs one statement on the node that pgbalancer routes it to ----

constexpr std::string_view kDigits = "0123456789";

bool skip_one_of(std::string_view &text, std::string_view characters) {
    const bool found = !text.empty() && characters.contains(text.front());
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

// The numbers of a request body, as the client wrote them. jansson reads a number into a double or a 64-bit integer,
// which hold fewer digits than PostgreSQL's numeric. So the numbers are taken out of the body before it is parsed.
using WrittenNumbers = std::vector<std::string_view>;

// Returns the body with each number replaced by its index in `numbers`, which points into `body`. The result is valid
// JSON exactly if the original is.
std::string extract_numbers(std::string_view body, WrittenNumbers &numbers) {
    std::string indexed;
    indexed.reserve(body.size());
    while (!body.empty()) {
        const std::string_view token = body.substr(0, token_length(body));
        body.remove_prefix(token.size());
        if (is_json_number(token)) {
            indexed += std::to_string(numbers.size());
            numbers.push_back(token);
        } else {
            indexed += token;
        }
    }
    return indexed;
}

// Appends `value`, a part of the indexed body, as JSON text with the original numbers.
// NOLINTNEXTLINE(misc-no-recursion): jansson limits the depth
void append_json(std::string &out, const Json &value, const WrittenNumbers &numbers) {
    const char *separator = "";
    if (const auto index = value.integer()) {
        out += numbers[static_cast<size_t>(*index)];
    } else if (value.is_array()) {
        out += '[';
        for (const Json &element : value.elements()) {
            out += std::exchange(separator, ",");
            append_json(out, element, numbers);
        }
        out += ']';
    } else if (value.is_object()) {
        out += '{';
        for (const char *name : value.names()) {
            out.append(std::exchange(separator, ",")).append(Json(name).dump()).append(":");
            append_json(out, value.member(name), numbers);
        }
        out += '}';
    } else {
        out += value.dump();
    }
}

// Returns the text that the server receives for an element of `params`. nullopt stands for SQL NULL.
std::optional<std::string> sql_parameter_text(const Json &value, const WrittenNumbers &numbers) {
    if (value.is_null() || value.string()) {
        return std::optional<std::string>(value.string());
    }
    std::string text;
    append_json(text, value, numbers);
    return value.integer() ? whole_if_exact(text) : text;
}

constexpr size_t kMaxSqlParameters = 65535; // limit of the PostgreSQL protocol

HttpResponse sql_response(SqlResult answer) {
    if (answer.end == SqlResult::End::done) {
        std::string body =
            Json::object({{"query_type", answer.kind}, {"routed_to", answer.node}, {"node_role", answer.node_role}})
                .dump();
        body.back() = ',';
        body += "\"result\":";
        answer.result.back() += "}\n";
        return {.body = std::move(body), .more = std::move(answer.result)};
    }
    const int status = answer.end == SqlResult::End::refused ? 400 : 503;
    Json body = error_json(status, status == 400 ? "sql_error" : "unavailable", answer.error);
    for (const auto &[name, text] :
         {std::pair("sqlstate", answer.sqlstate), std::pair("detail", answer.detail), std::pair("hint", answer.hint)}) {
        if (!answer.sqlstate.empty() && !text.empty()) {
            body.set(name, text);
        }
    }
    return json_response(body, status);
}

Reply post_helios_sql(ApiServer &api, ApiCall &call) {
    if (api.config().rest_api_sql_user.empty()) {
        return call.error(404, "not_configured", "SQL over HTTP is off: rest_api_sql_user is not set");
    }
    // Scripts written for HeliosProxy send no Content-Type, so JSON is assumed. Unknown members are ignored, as
    // HeliosProxy ignores them.
    HttpRequest request;
    request.headers = {{"content-type", "application/json"}};
    const std::string written = std::exchange(call.request.body, {});
    WrittenNumbers numbers;
    request.body = extract_numbers(written, numbers);
    BodyFields body(request);
    SqlQuery query{.text = body.required_text("query")};
    if (auto problem = body.syntax_problem()) {
        request.body = written; // parse the original, so the message quotes what the client wrote
        return BodyFields(request).syntax_problem().value_or(*problem);
    }
    if (trimmed(query.text).empty()) {
        return call.error(400, "invalid_value", "Empty query");
    }
    const Json parameters = body.object().member("params");
    const size_t count = parameters.size(); // 0 if `params` is missing or not an array
    if (!parameters.is_null() && (!parameters.is_array() || count > kMaxSqlParameters)) {
        return call.error(400, "invalid_value",
                          fmt::format("params must be an array of at most {} values", kMaxSqlParameters));
    }
    for (size_t i = 0; i < count; i++) {
        query.values.push_back(sql_parameter_text(parameters.element(i), numbers));
    }
    api.sql().run(call, std::move(query), sql_response);
    return std::nullopt;
}

// Errors have an "error" member as in HeliosProxy, plus extras. HeliosProxy reports conflicts and timeouts as 503.
HttpResponse helios_error(int status, std::string_view code, std::string_view message) {
    return error_response(status == 409 || status == 504 ? 503 : status, code, message);
}

RouteTable helios_routes() {
    using enum HttpMethod;
    return {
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
}

} // namespace

const ApiDefinition &helios_api() {
    static const ApiDefinition api{.name = "HeliosProxy",
                                   .routes = helios_routes(),
                                   .format_error = helios_error,
                                   .is_health_check = [](std::string_view path) { return path.starts_with("/health"); },
                                   .unknown_path_hint = "this port serves HeliosProxy's admin API",
                                   .challenge = "Bearer realm=\"pgbalancer\""};
    return api;
}

} // namespace pgbalancer
