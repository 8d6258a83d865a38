// access_policy.h: the rights of callers when no credentials are required (rest_api_auth = off). Pure.
//
// Every caller may read. Callers on this machine may make changes; rest_api_local_changes can limit that to root and
// the account that runs pgbalancer. But a local program may act for a remote party: a browser for the page it shows, or
// a proxy for its clients. So foreign web pages and recognized proxies may only read. With
// rest_api_allow_unauthenticated_changes, every caller except a foreign web page may make changes.
#pragma once

#include "common/auth_address.h"
#include "config/config.h"
#include "restapi/access/credentials.h"
#include "restapi/http/http_message.h"

#include <cstddef>
#include <cstdint>
#include <map>
#include <string>
#include <string_view>

namespace pgbalancer {

// Whether the peer is root or the account that runs pgbalancer (`ours`).
bool is_owner(const HttpPeer &peer, uid_t ours);

// Returns the role of an unauthenticated caller. `machine` is this machine's host name.
Access judge_stranger(const Config &config, std::string_view machine, uid_t ours, const HttpRequest &request,
                      const HttpPeer &peer);

// Whether a browser sent the request for a page that is neither this API's own nor in rest_api_cors_origins. Browsers
// send the Origin header with every request that changes something, and add stored credentials automatically.
bool is_from_foreign_page(const Config &config, std::string_view machine, const HttpRequest &request);

// Whether a loopback request names an unknown host. Such a request is not even allowed to read, because it can come
// from a web page whose name was made to resolve to this machine (DNS rebinding). Requests from other machines may name
// any host.
bool is_misdirected(const Config &config, std::string_view machine, const HttpRequest &request, const HttpPeer &peer);

// PART
// decides which web pages of other origins may use the API (Fetch standard, "HTTP CORS protocol"). Pure.

// Whether the comma-separated list contains exactly this origin. '*' does not count as a match.
bool names_origin(std::string_view list, std::string_view origin);

// Adds CORS headers to a response, if the configuration allows the origin of the request.
void add_cors_headers(const Config &config, const HttpRequest &request, HttpResponse &response);

// PART
// limits the rate of requests per client address. Pure: the caller supplies the time.

// Keeps a token bucket per address, refilled at a steady rate. Addresses of one IPv6 /64 network share a bucket.
class RequestLimiter {
  public:
    // `per_second` may be a fraction; 0 = no limit.
    RequestLimiter(double per_second, double at_once) : per_second_(per_second), at_once_(at_once) {}

    // Takes one token from the address's bucket. Returns false if the bucket is empty.
    [[nodiscard]] bool allow(const PeerAddress &peer, int64_t now_us);
    // Returns a token to the bucket, for a request that turned out to be harmless.
    void forgive(const PeerAddress &peer);

  private:
    struct Bucket {
        double left;
        int64_t filled_us;
    };
    void forget_full_ones(int64_t now_us);

    double per_second_;
    double at_once_;
    std::map<std::string, Bucket> buckets_;
};

} // namespace pgbalancer
