#include "restapi/access/request_limits.h"

#include <algorithm>

namespace pgbalancer {

namespace {

constexpr size_t kMostAddresses = 10000;

std::string name_of(const PeerAddress &peer) {
    constexpr size_t kNetworkBytes = 8;
    const size_t size = peer.family == PeerAddress::Family::ipv6 && !peer.is_loopback()
                            ? kNetworkBytes
                            : static_cast<size_t>(peer.width()) / 8;
    return {reinterpret_cast<const char *>(peer.bytes.data()), size};
}

} // namespace

bool RequestLimiter::allow(const PeerAddress &peer, int64_t now_us) {
    if (per_second_ == 0) {
        return true;
    }
    if (buckets_.size() >= kMostAddresses) {
        forget_full_ones(now_us);
    }
    const auto [place, fresh] = buckets_.try_emplace(name_of(peer), Bucket{.left = at_once_, .filled_us = now_us});
    Bucket &bucket = place->second;
    const double gained = static_cast<double>(now_us - bucket.filled_us) / 1e6 * per_second_;
    bucket.left = std::min(bucket.left + gained, at_once_);
    bucket.filled_us = now_us;
    if (bucket.left < 1) {
        return false;
    }
    bucket.left -= 1;
    return true;
}

void RequestLimiter::forgive(const PeerAddress &peer) {
    if (const auto found = buckets_.find(name_of(peer)); found != buckets_.end()) {
        found->second.left = std::min(found->second.left + 1, at_once_);
    }
}

// Drops the buckets that have refilled completely. If there are still too many buckets, drops all of them.
void RequestLimiter::forget_full_ones(int64_t now_us) {
    std::erase_if(buckets_, [&](const auto &entry) {
        const Bucket &bucket = entry.second;
        return bucket.left + static_cast<double>(now_us - bucket.filled_us) / 1e6 * per_second_ >= at_once_;
    });
    if (buckets_.size() >= kMostAddresses) {
        buckets_.clear();
    }
}

} // namespace pgbalancer
