// request_limits.h: limits the rate of requests per client address. Pure: the caller supplies the time.
#pragma once

#include "common/auth_address.h"

#include <cstddef>
#include <cstdint>
#include <map>
#include <string>

namespace pgbalancer {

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
