#include "restapi/core/api_server.h"

#include "common/clock.h"
#include "common/log.h"
#include "common/tcp_listener.h"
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

namespace {

// Returns the path, which is visible ASCII. Omits the query string, because some clients put secrets there.
std::string path_of(const HttpRequest &request) {
    const std::string path = request.target.substr(0, request.target.find('?'));
    return path.empty() ? "?" : path;
}

} // namespace

void log_request(const Config &config, const ApiCall &call, const HttpResponse &response, int64_t now_us) {
    const bool wanted = config.rest_api_log_level <= RequestLogLevel::info ||
                        response.status >= (config.rest_api_log_level == RequestLogLevel::warn ? 400 : 500);
    if (!config.rest_api_log_requests || !wanted) {
        return;
    }
    std::string more;
    if (config.rest_api_log_level == RequestLogLevel::debug) {
        const std::string *agent = call.request.header("user-agent");
        more = ", " + std::to_string(call.request.body.size()) + " bytes in, " + std::to_string(response.length()) +
               " out, " + (agent != nullptr ? *agent : "no user agent");
    }
    log_at(LogLevel::log, "{} {} {} {} in {:.3f} ms{}", call.peer.text(), method_text(call.request.method),
           path_of(call.request), response.status, static_cast<double>(now_us - call.began_us) / 1000, more);
}

std::string audit_text(const ApiCall &call, int status) {
    std::string text = "audit: " + (call.caller.name.empty() ? "unauthenticated" : call.caller.name);
    text += " (" + std::string(access_name(call.caller.access)) + ") from " + call.peer.text() + ": ";
    text += std::string(method_text(call.request.method)) + " " + path_of(call.request);
    text += call.detail.empty() ? "" : " (" + call.detail + ")";
    return text + ": " + std::to_string(status) + (status < 400 ? " done" : " refused");
}

using namespace std::chrono_literals;

namespace {

// Limit on wrong passwords from one address: ten at once, then one every six seconds.
constexpr double kLoginsPerSecond = 1.0 / 6;
constexpr double kLoginsAtOnce = 10;
constexpr size_t kMostBytesOfStranger = 16384;
// This header names the pgbalancer that a request is meant for. refuse_other_accounts() gives the value to the client.
constexpr std::string_view kInstanceHeader = "x-pgbalancer-instance";

std::string name_of_machine() {
    char name[256] = "";
    return gethostname(name, sizeof name - 1) == 0 ? name : "localhost";
}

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

} // namespace

Api::Api(EventLoop &loop, SharedState &shared, ControlChannel &control, const Config &config, const Face &face)
    : loop_(loop), shared_(shared), config_(config), machine_(name_of_machine()), account_(geteuid()),
      login_limiter_(kLoginsPerSecond, kLoginsAtOnce), server_(loop, *this, options_of(config)),
      events_(loop, shared, server_, *this), requests_(loop, shared, control, *this), sql_(loop, *this),
      node_rates_(static_cast<size_t>(shared.node_places())) {
    doors_.emplace(0, Door{.face = &face});
    config_file_.config = config;
    sample();
    sample_timer_.arm<&Api::sample>(loop_, 1s, this, true);
}

std::vector<std::string> Api::configure(const Config &config) {
    config_ = config;
    server_.configure(options_of(config_));
    sql_.configure(config_);
    allowlist_.clear();
    for (const std::string &item : config_.rest_api_allowlist) {
        if (const auto range = AddressRange::from_text(item)) {
            allowlist_.push_back(*range);
        }
    }
    const double rate = config_.rest_api_rate_limit;
    limiter_ = RequestLimiter(rate, 2 * rate);
    std::vector<std::string> problems = authenticator_.configure(config_);
    if (auto tls = remake_tls_context(config_, server_.tls(), problems)) {
        server_.use_tls(std::move(*tls));
    }
    return problems;
}

void Api::listen(int fd) {
    sockaddr_un address{};
    socklen_t size = sizeof address;
    if (getsockname(fd, reinterpret_cast<sockaddr *>(&address), &size) == 0 && address.sun_family == AF_UNIX &&
        socket_.empty()) {
        socket_.assign(address.sun_path, strnlen(address.sun_path, sizeof address.sun_path));
    }
    server_.listen(fd);
}

uint32_t Api::open_door(std::vector<TcpListener> listeners, const Face &face, int node) {
    const uint32_t door = doors_.rbegin()->first + 1;
    for (const TcpListener &listener : listeners) {
        server_.listen(listener.fd.get(), door);
    }
    doors_.emplace(door, Door{.face = &face, .node = node, .listeners = std::move(listeners)});
    return door;
}

void Api::close_door(uint32_t door) {
    server_.close_door(door);
    doors_.erase(door);
}

// ---- Requests ----

ApiCall Api::call_of(HttpRequest request, const HttpPeer &peer) const {
    const auto door = doors_.find(peer.door);
    ApiCall call;
    call.request = std::move(request);
    call.peer = peer;
    call.face = door->second.face;
    call.node = door->second.node;
    call.began_us = monotonic_now_us();
    if (call.face->read_path != nullptr) {
        call.face->read_path(*this, call);
    }
    return call;
}

void Api::on_request(HttpTicket ticket, HttpRequest request, const HttpPeer &peer) {
    ApiCall call = call_of(std::move(request), peer);
    call.ticket = ticket;
    if (Reply reply = answer(call)) {
        finish(call, std::move(*reply));
    }
}

// Refuses a forbidden request before its body is read. Unauthenticated requests, even logins, get a small body limit.
Api::HeadVerdict Api::on_head(const HttpRequest &request, const HttpPeer &peer) {
    ApiCall call = call_of(request, peer);
    Reply refusal = refuse_address(call);
    if (!refusal) {
        refusal = judge(call);
    }
    if (!refusal) {
        return call.caller.name.empty() ? limits_of_stranger(call) : HeadVerdict();
    }
    if (Reply haste = refuse_haste(call)) { // on_request() counts the requests that are not refused here
        refusal = std::move(haste);
    }
    complete(call, *refusal);
    return {.refusal = std::move(refusal)};
}

// Without rest_api_auth all callers get this limit, so the error message then points to that parameter.
Api::HeadVerdict Api::limits_of_stranger(const ApiCall &call) const {
    const bool may_show_some = !config_.rest_api_auth && call.route != nullptr && call.route->access > Access::anyone;
    return {.body_bytes = kMostBytesOfStranger,
            .advice = may_show_some ? "; authenticated requests may be larger (see rest_api_auth)" : ""};
}

Reply Api::answer(ApiCall &call) {
    if (Reply refusal = refuse_address(call)) {
        return refusal;
    }
    if (Reply refusal = refuse_haste(call)) {
        return refusal;
    }
    if (Reply answer = judge(call)) {
        return answer;
    }
    return call.route->handler(*this, call);
}

// Runs the route and permission checks, which need no body. Returns nullopt if the route's handler should run.
Reply Api::judge(ApiCall &call) {
    RouteMatch match = find_route(call.face->routes, call.request.method, call.request.path);
    if (call.request.method == HttpMethod::options && match.route == nullptr &&
        (call.request.path == "*" || !match.allowed.empty())) {
        return HttpResponse{.status = 204, .headers = {{"Allow", match.allowed}}};
    }
    if (match.allowed.empty()) {
        return call.face->refuse(404, "not_found", "unknown path; " + std::string(call.face->way_out));
    }
    if (match.route == nullptr) {
        HttpResponse response =
            call.face->refuse(405, "method_not_allowed", "this path allows only the methods " + match.allowed);
        response.headers.emplace_back("Allow", match.allowed);
        return response;
    }
    call.route = match.route;
    call.arguments = std::move(match.arguments);
    return refuse_caller(call);
}

Reply Api::refuse_address(const ApiCall &call) const {
    const auto contains = [&](const AddressRange &range) { return range.contains(call.peer); };
    if (!allowlist_.empty() && !is_owner(call.peer, account_) && std::ranges::none_of(allowlist_, contains)) {
        return call.face->refuse(403, "address_not_allowed", "your address is not in rest_api_allowlist");
    }
    return std::nullopt;
}

Reply Api::refuse_haste(const ApiCall &call) {
    if (!call.face->is_probe(call.request.path) && !limiter_.allow(call.peer, call.began_us)) {
        HttpResponse response =
            call.face->refuse(429, "too_many_requests", "too many requests from your address; try again later");
        response.headers.emplace_back("Retry-After", "1");
        return response;
    }
    return std::nullopt;
}

// Returns a refusal if the caller's certificate, credentials or role do not suffice for the route.
Reply Api::refuse_caller(ApiCall &call) {
    const Access needed = call.route->access;
    if (Reply refusal = refuse_without_certificate(call)) {
        return refusal;
    }
    if (!config_.rest_api_auth) {
        return refuse_stranger(call);
    }
    if (needed == Access::anyone || (needed == Access::viewer && call.face->is_open_to_readers)) {
        return std::nullopt;
    }
    if (Reply refusal = refuse_credentials(call)) {
        return refusal;
    }
    if (call.caller.access < needed) {
        return call.face->refuse(403, "forbidden",
                                 "this request requires the role " + std::string(access_name(needed)));
    }
    return std::nullopt;
}

// Sets call.caller if the credentials are right.
Reply Api::refuse_credentials(ApiCall &call) {
    if (const auto shown = call.face->takes_passwords ? password_shown(call.request) : std::nullopt) {
        return refuse_password(call, *shown);
    }
    auto caller = authenticator_.identify(call.request, wall_now_us() / 1000000);
    if (!caller) {
        return refuse_unknown(call);
    }
    call.caller = std::move(*caller);
    return std::nullopt;
}

bool Api::is_administrator(ApiCall &call) {
    const bool logged_in = config_.rest_api_auth && (!call.caller.name.empty() || !refuse_credentials(call));
    return logged_in && call.caller.access == Access::admin;
}

HttpResponse Api::refuse_unknown(const ApiCall &call) const {
    HttpResponse response = call.face->refuse(401, "unauthorized",
                                              std::string("a valid token or API key is needed") +
                                                  (call.face->takes_passwords ? ", or a password" : ""));
    response.headers.emplace_back("WWW-Authenticate", call.face->challenge);
    return response;
}

// With rest_api_ssl_verify_client = optional, routes above the viewer role need a client certificate over TCP.
Reply Api::refuse_without_certificate(const ApiCall &call) const {
    const bool asked = !config_.rest_api_ssl_cert.empty() && !config_.rest_api_ssl_ca_cert.empty() &&
                       config_.rest_api_ssl_verify_client == VerifyClient::optional;
    if (!asked || call.route->access <= Access::viewer || call.peer.has_certificate || call.peer.is_local_socket()) {
        return std::nullopt;
    }
    return call.face->refuse(403, "certificate_needed", "this request requires a client certificate");
}

// Checks Basic credentials. Refuses foreign web pages, because browsers add a stored password to any page's requests.
Reply Api::refuse_password(ApiCall &call, const PasswordShown &shown) {
    if (is_from_foreign_page(config_, machine_, call.request)) {
        return call.face->refuse(403, "forbidden", "web pages of another origin cannot make changes");
    }
    const bool known = authenticator_.remembers(shown);
    if (!known && !allows_login(call)) {
        HttpResponse response =
            call.face->refuse(429, "too_many_requests", "too many wrong passwords; try again later");
        response.headers.emplace_back("Retry-After", "6");
        return response;
    }
    const auto caller = authenticator_.check_password(shown);
    if (!caller) {
        return refuse_unknown(call);
    }
    if (!known) {
        forgive_login(call);
    }
    call.caller = *caller;
    return std::nullopt;
}

Reply Api::refuse_stranger(ApiCall &call) const {
    const Access needed = call.route->access;
    const std::string *meant = call.request.header(kInstanceHeader);
    if (meant != nullptr && *meant != instance()) {
        return call.face->refuse(421, "misdirected",
                                 "this socket belongs to a different pgbalancer than the request names");
    }
    if (needed != Access::anyone && is_misdirected(config_, machine_, call.request, call.peer)) {
        return call.face->refuse(421, "misdirected",
                                 "unknown name in the Host header: use localhost, an IP address, or a name from "
                                 "rest_api_hostname or rest_api_cors_origins");
    }
    call.caller.access = judge_stranger(config_, machine_, account_, call.request, call.peer);
    if (call.caller.access < needed && config_.rest_api_local_changes == LocalChanges::owner) {
        return refuse_other_accounts(call);
    }
    if (call.caller.access < needed) {
        return call.face->refuse(403, "forbidden",
                                 "without rest_api_auth, changes are accepted only over a loopback address or the "
                                 "Unix-domain socket, and not through a proxy or from a web page of another origin");
    }
    return std::nullopt;
}

// A loopback caller also gets the path of the Unix-domain socket, so it can retry where its account is visible.
HttpResponse Api::refuse_other_accounts(const ApiCall &call) const {
    Json body = Json::object({{"error", "only root and the account that runs pgbalancer can make changes, and only "
                                        "over the Unix-domain socket (rest_api_local_changes = owner)"},
                              {"code", "forbidden"},
                              {"status", 403}});
    if (call.peer.is_loopback() && !socket_.empty()) {
        body.set("socket", socket_).set("instance", instance());
    }
    return json_response(body, 403);
}

// Identifies this pgbalancer by its start time in microseconds and the supervisor's process ID.
std::string Api::instance() const { return std::to_string(shared_.start_time_us()) + "-" + std::to_string(getppid()); }

HttpResponse Api::on_bad_request(const HttpRequest &request, const HttpPeer &peer, int status, const std::string &why) {
    HttpRequest known;
    known.method = request.method;
    known.target = request.target;
    const ApiCall call = call_of(std::move(known), peer);
    HttpResponse response = call.face->refuse(status, code_of_bad_request(status), why);
    log_request(config_, call, response, call.began_us);
    return response;
}

void Api::complete(const ApiCall &call, HttpResponse &response) {
    log_request(config_, call, response, monotonic_now_us());
    if (call.route != nullptr && call.changes()) {
        log_write(LogLevel::notice, "{}", audit_text(call, response.status)); // ignores log_min_messages
    }
    add_cors_headers(config_, call.request, response);
    response.headers.emplace_back("Cache-Control", "no-store");
    response.headers.emplace_back("X-Content-Type-Options", "nosniff");
}

void Api::finish(const ApiCall &call, HttpResponse response) {
    complete(call, response);
    server_.respond(call.ticket, std::move(response));
}

bool Api::has_primary() const {
    NodeSnapshot node;
    const int primary = shared_.primary_node();
    return primary >= 0 && shared_.read_node(primary, node) && node.is_used();
}

// ---- Rates ----

void Api::sample() {
    const int64_t now = monotonic_now_us();
    LoadTotals all;
    const std::vector<NodeReport> nodes = read_node_reports(shared_);
    for (size_t i = 0; i < nodes.size(); i++) {
        const NodeTotals &totals = nodes[i].totals;
        const LoadTotals node{.queries = totals.queries(),
                              .errors = totals.errors,
                              .timed = totals.timed(),
                              .time_us = totals.duration_ms * 1000};
        node_rates_[static_cast<size_t>(nodes[i].index)].add(now, node);
        all.queries += node.queries;
        all.errors += node.errors;
        all.timed += node.timed;
        all.time_us += node.time_us;
    }
    total_rates_.add(now, all);
}

void FacePorts::want(const std::string &address, const std::vector<Wanted> &ports) {
    std::erase_if(open_, [&](const Open &open) {
        const bool goes = open.address != address || std::ranges::find(ports, open.what) == ports.end();
        if (goes) {
            api_.close_door(open.door);
        }
        return goes;
    });
    std::erase_if(missing_, [&](const auto &missing) {
        return std::ranges::find(ports, missing.first, &Wanted::port) == ports.end();
    });
    for (const Wanted &wanted : ports) {
        if (std::ranges::find(open_, wanted, &Open::what) != open_.end()) {
            continue;
        }
        auto listeners = listen_tcp(wanted.port, address);
        if (listeners) {
            open_.push_back({address, wanted, api_.open_door(std::move(*listeners), *wanted.face, wanted.node)});
            missing_.erase(wanted.port);
            continue;
        }
        std::string why = "REST API as " + std::string(wanted.face->name) + ": " + listeners.error().message +
                          "; pgbalancer will try again";
        if (std::string &said = missing_[wanted.port]; said != why) {
            said = std::move(why);
            log_at(LogLevel::error, "{}", said);
        }
    }
}

} // namespace pgbalancer
