#include "restapi/core/api_server.h"

#include "common/clock.h"
#include "common/log.h"
#include "common/network.h"
#include "pgclient/connection.h"
#include "restapi/access/access_policy.h"
#include "restapi/access/credentials.h"
#include "restapi/core/reports.h"
#include "restapi/http/http_message.h"

#include <algorithm>
#include <cstring>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

// Limit on wrong passwords from one address: ten at once, then one every six seconds.
constexpr double kLoginsPerSecond = 1.0 / 6;
constexpr double kLoginBurst = 10;
constexpr size_t kMaxUnauthenticatedBodyBytes = 16384;
// This header names the pgbalancer that a request is meant for. owner_only_response() gives the value to the client.
constexpr std::string_view kInstanceHeader = "x-pgbalancer-instance";

HttpServer::Options options_of(const Config &config) {
    HttpServer::Options options;
    options.limits.body_bytes = config.rest_api_max_body_size;
    options.timeout = config.rest_api_timeout;
    options.connections = static_cast<size_t>(config.rest_api_max_connections);
    return options;
}

std::string_view code_of_bad_request(int status) {
    switch (status) {
    case 408: return "timeout";
    case 413: return "body_too_large";
    case 414: return "path_too_long";
    case 417: return "expectation_failed";
    case 431: return "header_too_large";
    case 501: return "not_implemented";
    case 505: return "version_not_supported";
    default: return "malformed_request";
    }
}

// Returns the path, which is visible ASCII. Omits the query string, because some clients put secrets there.
std::string path_of(const HttpRequest &request) {
    const std::string path = request.target.substr(0, request.target.find('?'));
    return path.empty() ? "?" : path;
}

// Logs the request if rest_api_log_requests and rest_api_log_level ask for it.
void log_request(const Config &config, const ApiCall &call, const HttpResponse &response, int64_t now_us) {
    const bool wanted = config.rest_api_log_level <= RequestLogLevel::info ||
                        response.status >= (config.rest_api_log_level == RequestLogLevel::warn ? 400 : 500);
    if (!config.rest_api_log_requests || !wanted) {
        return;
    }
    std::string more;
    if (config.rest_api_log_level == RequestLogLevel::debug) {
        const std::string *agent = call.request.header("user-agent");
        more = fmt::format(", {} bytes in, {} out, {}", call.request.body.size(), response.length(),
                           agent != nullptr ? *agent : "no user agent");
    }
    log_at(LogLevel::log, "{} {} {} {} in {:.3f} ms{}", call.peer.text(), method_text(call.request.method),
           path_of(call.request), response.status, static_cast<double>(now_us - call.began_us) / 1000, more);
}

// Logs a change: caller, address, request and outcome. The line holds no secrets: it does not quote the body, only the
// `detail` that the handler has chosen. It is written whatever log_min_messages says.
void log_audit(const ApiCall &call, int status) {
    log_write(LogLevel::notice, "audit: {} ({}) from {}: {} {}{}: {} {}",
              call.caller.name.empty() ? "unauthenticated" : call.caller.name, access_name(call.caller.access),
              call.peer.text(), method_text(call.request.method), path_of(call.request),
              call.detail.empty() ? "" : " (" + call.detail + ")", status, status < 400 ? "done" : "refused");
}

// Root and the service's account need no login on the private socket: they control pgbalancer anyway, through the
// control socket. If such a caller presents credentials, those decide.
bool needs_no_login(const ApiCall &call) {
    return call.peer.is_trusted && call.request.header("authorization") == nullptr &&
           call.request.header("x-api-key") == nullptr;
}

HttpResponse unauthorized_response(const ApiCall &call) {
    const auto message = fmt::format("a valid token or API key is needed{}",
                                     call.definition->accepts_passwords ? ", or a password" : "");
    return call.error(401, "unauthorized", message).with_header("WWW-Authenticate", call.definition->challenge);
}

} // namespace

ApiServer::ApiServer(EventLoop &loop, SharedState &shared, ControlChannel &control, const Config &config,
                     const ApiDefinition &definition)
    : loop_(loop), shared_(shared), config_(config), machine_(local_host_name()), account_(geteuid()),
      account_name_(login_name("")), login_limiter_(kLoginsPerSecond, kLoginBurst),
      http_(loop, *this, options_of(config)), events_(loop, *this), requests_(loop, control, *this), sql_(loop, *this),
      node_rates_(static_cast<size_t>(shared.node_capacity())) {
    ports_.emplace(0, OpenPort{.port = {.definition = &definition}});
    config_file_.config = config;
    sample();
    sample_timer_.arm<&ApiServer::sample>(loop_, 1s, this, true);
}

std::vector<std::string> ApiServer::configure(const Config &config) {
    config_ = config;
    http_.configure(options_of(config_));
    sql_.close_idle_connections();
    allowlist_.clear();
    for (const std::string &item : config_.rest_api_allowlist) {
        if (const auto range = AddressRange::from_text(item)) {
            allowlist_.push_back(*range);
        }
    }
    const double rate = config_.rest_api_rate_limit;
    limiter_ = RequestLimiter(rate, 2 * rate);
    std::vector<std::string> problems = authenticator_.configure(config_);
    if (auto tls = remake_tls_context(config_, http_.tls(), problems)) {
        http_.use_tls(std::move(*tls));
    }
    return problems;
}

void ApiServer::listen(int fd) {
    sockaddr_un address{};
    socklen_t size = sizeof address;
    if (getsockname(fd, reinterpret_cast<sockaddr *>(&address), &size) == 0 && address.sun_family == AF_UNIX &&
        socket_.empty()) {
        socket_.assign(address.sun_path, strnlen(address.sun_path, sizeof address.sun_path));
    }
    http_.listen(fd);
}

void ApiServer::set_ports(const std::vector<ApiPort> &wanted) {
    const std::string &address = config_.rest_api_hostname;
    std::erase_if(ports_, [&](const auto &entry) {
        const auto &[id, open] = entry;
        const bool obsolete = id != 0 && (open.address != address || std::ranges::count(wanted, open.port) == 0);
        if (obsolete) {
            http_.close_port(id);
        }
        return obsolete;
    });
    std::erase_if(port_errors_,
                  [&](const auto &entry) { return std::ranges::count(wanted, entry.first, &ApiPort::port) == 0; });
    for (const ApiPort &port : wanted) {
        if (std::ranges::any_of(ports_, [&](const auto &entry) { return entry.second.port == port; })) {
            continue;
        }
        auto listeners = listen_tcp(port.port, address);
        if (!listeners) {
            const auto error = fmt::format("REST API as {}: {}; pgbalancer will try again", port.definition->name,
                                           listeners.error().message);
            if (std::exchange(port_errors_[port.port], error) != error) {
                log_at(LogLevel::error, "{}", error);
            }
            continue;
        }
        const uint32_t id = ports_.rbegin()->first + 1;
        for (const TcpListener &listener : *listeners) {
            http_.listen(listener.fd.get(), id);
        }
        ports_.emplace(id, OpenPort{.port = port, .address = address, .listeners = std::move(*listeners)});
        port_errors_.erase(port.port);
    }
}

// ---- Requests ----

ApiCall ApiServer::make_call(HttpRequest request, const HttpPeer &peer) const {
    const ApiPort &port = ports_.find(peer.port_id)->second.port;
    ApiCall call;
    call.request = std::move(request);
    call.peer = peer;
    call.definition = port.definition;
    call.node = port.node;
    call.began_us = monotonic_now_us();
    if (call.definition->rewrite_path != nullptr) {
        call.definition->rewrite_path(*this, call);
    }
    return call;
}

void ApiServer::on_request(HttpTicket ticket, HttpRequest request, const HttpPeer &peer) {
    ApiCall call = make_call(std::move(request), peer);
    call.ticket = ticket;
    if (Reply reply = dispatch(call)) {
        respond(call, std::move(*reply));
    }
}

// Refuses a forbidden request before its body is read. Unauthenticated requests, even logins, get a small body limit.
ApiServer::HeadDecision ApiServer::on_head(const HttpRequest &request, const HttpPeer &peer) {
    ApiCall call = make_call(request, peer);
    Reply refusal = check_address(call);
    if (!refusal) {
        refusal = route_and_authorize(call);
    }
    if (!refusal) {
        return call.caller.name.empty() ? unauthenticated_limits(call) : HeadDecision();
    }
    if (Reply limited = check_rate_limit(call)) { // on_request() counts the requests that are not refused here
        refusal = std::move(limited);
    }
    complete(call, *refusal);
    return {.refusal = std::move(refusal)};
}

// Without rest_api_auth all callers get this limit, so the error message then points to that parameter.
ApiServer::HeadDecision ApiServer::unauthenticated_limits(const ApiCall &call) const {
    const bool login_would_help =
        !config_.rest_api_auth && call.route != nullptr && call.route->access > Access::anyone;
    return {.body_bytes = kMaxUnauthenticatedBodyBytes,
            .advice = login_would_help ? "; authenticated requests may be larger (see rest_api_auth)" : ""};
}

Reply ApiServer::dispatch(ApiCall &call) {
    if (Reply refusal = check_address(call)) {
        return refusal;
    }
    if (Reply refusal = check_rate_limit(call)) {
        return refusal;
    }
    if (Reply response = route_and_authorize(call)) {
        return response;
    }
    return call.route->handler(*this, call);
}

// Runs the route and permission checks, which need no body. Returns nullopt if the route's handler should run.
Reply ApiServer::route_and_authorize(ApiCall &call) {
    RouteMatch match = find_route(call.definition->routes, call.request.method, call.request.path);
    if (call.request.method == HttpMethod::options && match.route == nullptr &&
        (call.request.path == "*" || !match.allowed.empty())) {
        return HttpResponse{.status = 204, .headers = {{"Allow", match.allowed}}};
    }
    if (match.allowed.empty()) {
        return call.error(404, "not_found", fmt::format("unknown path; {}", call.definition->unknown_path_hint));
    }
    if (match.route == nullptr) {
        return call.error(405, "method_not_allowed", fmt::format("this path allows only the methods {}", match.allowed))
            .with_header("Allow", match.allowed);
    }
    call.route = match.route;
    call.arguments = std::move(match.arguments);
    return check_caller(call);
}

Reply ApiServer::check_address(const ApiCall &call) const {
    const auto contains = [&](const AddressRange &range) { return range.contains(call.peer); };
    if (!allowlist_.empty() && !call.peer.is_trusted && !is_owner(call.peer, account_) &&
        std::ranges::none_of(allowlist_, contains)) {
        return call.error(403, "address_not_allowed", "your address is not in rest_api_allowlist");
    }
    return std::nullopt;
}

Reply ApiServer::check_rate_limit(const ApiCall &call) {
    if (!call.peer.is_trusted && !call.definition->is_health_check(call.request.path) &&
        !limiter_.allow(call.peer, call.began_us)) {
        return call.error(429, "too_many_requests", "too many requests from your address; try again later")
            .with_header("Retry-After", "1");
    }
    return std::nullopt;
}

// Returns a refusal if the caller's certificate, credentials or role do not suffice for the route.
Reply ApiServer::check_caller(ApiCall &call) {
    load_changed_credentials();
    const Access needed = call.route->access;
    if (needs_no_login(call)) { // the blank tells this name from those of users and keys
        call.caller = {.name = "account " + (call.peer.account == 0U ? "root" : account_name_),
                       .access = Access::admin};
        return std::nullopt;
    }
    if (Reply refusal = check_certificate(call)) {
        return refusal;
    }
    if (!config_.rest_api_auth) {
        return check_unauthenticated(call);
    }
    if (needed == Access::anyone || (needed == Access::viewer && call.definition->allows_anonymous_reads)) {
        return std::nullopt;
    }
    if (Reply refusal = check_credentials(call)) {
        return refusal;
    }
    if (call.caller.access < needed) {
        return call.error(403, "forbidden", fmt::format("this request requires the role {}", access_name(needed)));
    }
    return std::nullopt;
}

// With the watchdog, the supervisor writes the files. So its change holds from the next request on.
void ApiServer::load_changed_credentials() {
    const uint64_t changes = shared_.watchdog().credential_changes;
    if (std::exchange(credential_changes_, changes) != changes) {
        for (const CredentialKind kind : kCredentialKinds) {
            (void)authenticator_.load(kind); // the supervisor logs and reports an unusable file
        }
    }
}

// Sets call.caller if the credentials are right.
Reply ApiServer::check_credentials(ApiCall &call) {
    if (const auto basic = call.definition->accepts_passwords ? basic_credentials(call.request) : std::nullopt) {
        return check_password(call, *basic);
    }
    auto caller = authenticator_.identify(call.request, wall_now_us() / 1000000);
    if (!caller) {
        return unauthorized_response(call);
    }
    call.caller = std::move(*caller);
    return std::nullopt;
}

Viewer ApiServer::viewer_of(ApiCall &call) {
    const bool logged_in = !call.caller.name.empty() || (config_.rest_api_auth && !check_credentials(call));
    return logged_in && call.caller.access == Access::admin ? Viewer::administrator : Viewer::anybody;
}

// With rest_api_ssl_verify_client = optional, routes above the viewer role need a client certificate over TCP.
Reply ApiServer::check_certificate(const ApiCall &call) const {
    const bool asked = !config_.rest_api_ssl_cert.empty() && !config_.rest_api_ssl_ca_cert.empty() &&
                       config_.rest_api_ssl_verify_client == VerifyClient::optional;
    if (!asked || call.route->access <= Access::viewer || call.peer.has_certificate || call.peer.is_local_socket()) {
        return std::nullopt;
    }
    return call.error(403, "certificate_needed", "this request requires a client certificate");
}

// Checks Basic credentials. Refuses foreign web pages, because browsers add a stored password to any page's requests.
Reply ApiServer::check_password(ApiCall &call, const BasicCredentials &basic) {
    if (is_from_foreign_page(config_, machine_, call.request)) {
        return call.error(403, "forbidden", "web pages of another origin cannot make changes");
    }
    const bool known = authenticator_.is_cached(basic);
    if (!known && !allow_login_attempt(call)) {
        return call.error(429, "too_many_requests", "too many wrong passwords; try again later")
            .with_header("Retry-After", "6");
    }
    const auto caller = authenticator_.check_password(basic);
    if (!caller) {
        return unauthorized_response(call);
    }
    if (!known) {
        refund_login_attempt(call);
    }
    call.caller = *caller;
    return std::nullopt;
}

Reply ApiServer::check_unauthenticated(ApiCall &call) const {
    const Access needed = call.route->access;
    const std::string *named = call.request.header(kInstanceHeader);
    if (named != nullptr && *named != instance()) {
        return call.error(421, "misdirected", "this socket belongs to a different pgbalancer than the request names");
    }
    if (needed != Access::anyone && is_misdirected(config_, machine_, call.request, call.peer)) {
        return call.error(421, "misdirected",
                          "unknown name in the Host header: use localhost, an IP address, or a name from "
                          "rest_api_hostname or rest_api_cors_origins");
    }
    call.caller.access = unauthenticated_access(config_, machine_, account_, call.request, call.peer);
    if (call.caller.access < needed && config_.rest_api_local_changes == LocalChanges::owner) {
        return owner_only_response(call);
    }
    if (call.caller.access < needed) {
        return call.error(403, "forbidden",
                          "without rest_api_auth, changes are accepted only over a loopback address or the "
                          "Unix-domain socket, and not through a proxy or from a web page of another origin");
    }
    return std::nullopt;
}

// A loopback caller also gets the path of the Unix-domain socket, so it can retry where its account is visible.
HttpResponse ApiServer::owner_only_response(const ApiCall &call) const {
    Json body = error_json(403, "forbidden",
                           "only root and the account that runs pgbalancer can make changes, and only "
                           "over the Unix-domain socket (rest_api_local_changes = owner)");
    if (call.peer.is_loopback() && !socket_.empty()) {
        body.set("socket", socket_).set("instance", instance());
    }
    return json_response(body, 403);
}

// Identifies this pgbalancer by its start time in microseconds and the supervisor's process ID.
std::string ApiServer::instance() const { return fmt::format("{}-{}", shared_.start_time_us(), getppid()); }

HttpResponse ApiServer::on_bad_request(const HttpRequest &request, const HttpPeer &peer, int status,
                                       const std::string &why) {
    HttpRequest known;
    known.method = request.method;
    known.target = request.target;
    const ApiCall call = make_call(std::move(known), peer);
    HttpResponse response = call.error(status, code_of_bad_request(status), why);
    log_request(config_, call, response, call.began_us);
    return response;
}

void ApiServer::complete(const ApiCall &call, HttpResponse &response) {
    log_request(config_, call, response, monotonic_now_us());
    if (call.route != nullptr && call.changes()) {
        log_audit(call, response.status);
    }
    add_cors_headers(config_, call.request, response);
    response.headers.emplace_back("Cache-Control", "no-store");
    response.headers.emplace_back("X-Content-Type-Options", "nosniff");
}

void ApiServer::respond(const ApiCall &call, HttpResponse response) {
    complete(call, response);
    http_.respond(call.ticket, std::move(response));
}

// ---- Rates ----

void ApiServer::sample() {
    const int64_t now = monotonic_now_us();
    LoadTotals all;
    std::vector<LoadSample::Node> nodes;
    for (const NodeReport &report : read_node_reports(shared_)) {
        const NodeTotals &totals = report.totals;
        const LoadTotals node{.queries = totals.queries(),
                              .errors = totals.errors,
                              .timed = totals.timed(),
                              .time_us = totals.duration_ms * 1000};
        node_rates_[static_cast<size_t>(report.index)].add(now, node);
        nodes.push_back({.id = report.snapshot.id, .queries_per_second = rates_of(report.index).queries_per_second});
        all.queries += node.queries;
        all.errors += node.errors;
        all.timed += node.timed;
        all.time_us += node.time_us;
    }
    total_rates_.add(now, all);
    std::array<double, kErrorClasses.size()> errors{};
    for (size_t i = 0; i < errors.size(); i++) {
        error_rates_[i].add(now, {.queries = errors_of_class(shared_, i)});
        errors[i] = error_rates_[i].rates().queries_per_second;
    }
    const PoolReport pool = read_pool(shared_);
    history_.add({.time_us = now,
                  .rates = rates(),
                  .nodes = std::move(nodes),
                  .waiting = pool.waiting,
                  .longest_wait_us = pool.longest_wait_us,
                  .errors_per_second = errors});
}

} // namespace pgbalancer
