#include "restapi/access/access_policy.h"

#include "common/network.h"
#include "common/text.h"

#include <algorithm>

namespace pgbalancer {

namespace {

// The user ID of the account `nobody`. The kernel also reports this ID for any account that is not mapped into this
// container.
constexpr uid_t kNobody = 65534;

// Whether the host in `authority` is an address or a name that an attacker cannot point at this machine.
bool is_own_name(const Config &config, std::string_view machine, std::string_view authority) {
    const std::string_view name = host_of(authority);
    return equals_ignoring_case(name, "localhost") || equals_ignoring_case(name, config.rest_api_hostname) ||
           equals_ignoring_case(name, machine) || PeerAddress::from_text(name).has_value();
}

// Recognizes a proxy by its forwarding headers. A proxy that sends none looks like a local program.
bool is_from_proxy(const HttpRequest &request) {
    return std::ranges::any_of(request.headers, [](const HttpHeader &header) {
        return header.name == "forwarded" || header.name == "via" || header.name == "x-real-ip" ||
               header.name.starts_with("x-forwarded-");
    });
}

// Whether the comma-separated list contains exactly this origin. '*' does not count as a match.
bool names_origin(std::string_view list, std::string_view origin) {
    while (!list.empty()) {
        const std::string_view item = trimmed(take_until(list, ','));
        if (!item.empty() && item != "*" && item == origin) {
            return true;
        }
    }
    return false;
}

constexpr size_t kMaxBuckets = 10000;

std::string bucket_key(const PeerAddress &peer) {
    constexpr size_t kNetworkBytes = 8;
    const size_t size = peer.family == PeerAddress::Family::ipv6 && !peer.is_loopback()
                            ? kNetworkBytes
                            : static_cast<size_t>(peer.width()) / 8;
    return {reinterpret_cast<const char *>(peer.bytes.data()), size};
}

} // namespace

bool is_owner(const HttpPeer &peer, uid_t own_uid) {
    return peer.account && (*peer.account == 0 || (*peer.account == own_uid && own_uid != kNobody));
}

bool is_from_foreign_page(const Config &config, std::string_view machine, const HttpRequest &request) {
    const std::string *origin = request.header("origin");
    if (origin == nullptr) {
        return false;
    }
    const std::string *host = request.header("host");
    const bool own_page = host != nullptr && (*origin == "http://" + *host || *origin == "https://" + *host) &&
                          is_own_name(config, machine, *host);
    return !own_page && !(config.rest_api_cors_enabled && names_origin(config.rest_api_cors_origins, *origin));
}

Access unauthenticated_access(const Config &config, std::string_view machine, uid_t own_uid, const HttpRequest &request,
                              const HttpPeer &peer) {
    const bool here = config.rest_api_local_changes == LocalChanges::owner
                          ? is_owner(peer, own_uid)
                          : peer.is_loopback() || peer.is_local_socket();
    if (!config.rest_api_allow_unauthenticated_changes && (!here || is_from_proxy(request))) {
        return Access::viewer;
    }
    return is_from_foreign_page(config, machine, request) ? Access::viewer : Access::admin;
}

bool is_misdirected(const Config &config, std::string_view machine, const HttpRequest &request, const HttpPeer &peer) {
    const std::string *host = request.header("host");
    if (!peer.is_loopback() || host == nullptr || is_own_name(config, machine, *host)) {
        return false;
    }
    // Allow the host names in rest_api_cors_origins, because pages of those origins may read anyway.
    const std::string &origins = config.rest_api_cors_origins;
    return !config.rest_api_cors_enabled || (trimmed(origins) != "*" && !names_origin(origins, "http://" + *host) &&
                                             !names_origin(origins, "https://" + *host));
}

void add_cors_headers(const Config &config, const HttpRequest &request, HttpResponse &response) {
    const std::string *origin = request.header("origin");
    if (!config.rest_api_cors_enabled || origin == nullptr) {
        return;
    }
    const bool any = trimmed(config.rest_api_cors_origins) == "*";
    if (!any) {
        response.headers.emplace_back("Vary", "Origin");
        if (!names_origin(config.rest_api_cors_origins, *origin)) {
            return;
        }
    }
    response.headers.emplace_back("Access-Control-Allow-Origin", any ? "*" : *origin);
    if (request.method == HttpMethod::options && request.header("access-control-request-method") != nullptr) {
        response.headers.emplace_back("Access-Control-Allow-Methods", "GET, HEAD, POST, PATCH, DELETE, OPTIONS");
        response.headers.emplace_back("Access-Control-Allow-Headers",
                                      "Authorization, Content-Type, X-API-Key, Last-Event-ID");
        response.headers.emplace_back("Access-Control-Max-Age", "600");
    }
}

bool RequestLimiter::allow(const PeerAddress &peer, int64_t now_us) {
    if (per_second_ == 0) {
        return true;
    }
    if (buckets_.size() >= kMaxBuckets) {
        drop_full_buckets(now_us);
    }
    const auto [place, fresh] = buckets_.try_emplace(bucket_key(peer), Bucket{.left = burst_, .filled_us = now_us});
    Bucket &bucket = place->second;
    const double gained = static_cast<double>(now_us - bucket.filled_us) / 1e6 * per_second_;
    bucket.left = std::min(bucket.left + gained, burst_);
    bucket.filled_us = now_us;
    if (bucket.left < 1) {
        return false;
    }
    bucket.left -= 1;
    return true;
}

void RequestLimiter::refund(const PeerAddress &peer) {
    if (const auto found = buckets_.find(bucket_key(peer)); found != buckets_.end()) {
        found->second.left = std::min(found->second.left + 1, burst_);
    }
}

// Drops the buckets that have refilled completely. If there are still too many buckets, drops all of them.
void RequestLimiter::drop_full_buckets(int64_t now_us) {
    std::erase_if(buckets_, [&](const auto &entry) {
        const Bucket &bucket = entry.second;
        return bucket.left + static_cast<double>(now_us - bucket.filled_us) / 1e6 * per_second_ >= burst_;
    });
    if (buckets_.size() >= kMaxBuckets) {
        buckets_.clear();
    }
}

} // namespace pgbalancer
