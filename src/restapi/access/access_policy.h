// access_policy.h: the rules that depend on where a request comes from, not on its credentials: the rights of callers
// when rest_api_auth is off, the web pages that may use the API, and the rate limit. Pure.
#pragma once

#include "common/network.h"
#include "config/config.h"
#include "restapi/access/credentials.h"
#include "restapi/http/http_message.h"

#include <cstddef>
#include <cstdint>
#include <map>
#include <string>
#include <string_view>

namespace pgbalancer {

// ---- Callers without credentials ----
//
// Without rest_api_auth, every caller may read. Callers on this machine may make changes; rest_api_local_changes can
// limit that to root and the account that runs pgbalancer. But a local program may act for a remote party: a browser
// for the page it shows, or a proxy for its clients. So foreign web pages and recognized proxies may only read. With
// rest_api_allow_unauthenticated_changes, every caller except a foreign web page may make changes.

// Whether the peer is root or the account that runs pgbalancer (`own_uid`).
bool is_owner(const HttpPeer &peer, uid_t own_uid);

// Returns the role of an unauthenticated caller. `machine` is this machine's host name.
Access unauthenticated_access(const Config &config, std::string_view machine, uid_t own_uid, const HttpRequest &request,
                              const HttpPeer &peer);

// Whether a browser sent the request for a page that is neither this API's own nor in rest_api_cors_origins. Browsers
// send the Origin header with every request that changes something, and add stored credentials automatically.
bool is_from_foreign_page(const Config &config, std::string_view machine, const HttpRequest &request);

// Whether a loopback request names an unknown host. Such a request is not even allowed to read, because it can come
// from a web page whose name was made to resolve to this machine (DNS rebinding). Requests from other machines may name
// any host.
bool is_misdirected(const Config &config, std::string_view machine, const HttpRequest &request, const HttpPeer &peer);

// ---- Web pages of other origins (Fetch standard, "HTTP CORS protocol") ----

// Adds CORS headers to a response, if the configuration allows the origin of the request.
void add_cors_headers(const Config &config, const HttpRequest &request, HttpResponse &response);

// ---- Rate limits. The caller supplies the time. ----

// Keeps a token bucket per address, refilled at a steady rate. Addresses of one IPv6 /64 network share a bucket.
class RequestLimiter {
  public:
    // `per_second` may be a fraction; 0 = no limit.
    RequestLimiter(double per_second, double burst) : per_second_(per_second), burst_(burst) {}

    // Takes one token from the address's bucket. Returns false if the bucket is empty.
    [[nodiscard]] bool allow(const PeerAddress &peer, int64_t now_us);
    // Returns a token to the bucket, for a request that turned out to be harmless.
    void refund(const PeerAddress &peer);

  private:
    struct Bucket {
        double left;
        int64_t filled_us;
    };
    void drop_full_buckets(int64_t now_us);

    double per_second_;
    double burst_;
    std::map<std::string, Bucket> buckets_;
};

} // namespace pgbalancer
