// site_lag.h: how far each node of a standby cluster lags behind the other site. Pure.
//
// The lag is the time since the other site last had nothing that the node lacks. So it is 0 behind an idle primary, and
// it grows while the link is cut. Where the other site's positions do not show that time, as after a restart of
// pgbalancer, the age of the node's last replayed commit stands in. Times are microseconds of the monotonic clock.
#pragma once

#include "health/replication/position_table.h"
#include "shm/node_layout.h"

#include <cstdint>
#include <map>
#include <optional>

namespace pgbalancer {

class SiteLag {
  public:
    // The other site had no WAL beyond `lsn` at `time_us`. `timeline` is 0 if any node's position may be compared.
    void take_site(uint64_t lsn, uint32_t timeline, int64_t time_us);
    void take_node(int index, const PositionSample &sample);

    struct Rules {
        int64_t now_us = 0;
        int64_t current_us = 0; // a sample up to this age counts as current
        int64_t limit_us = 0;   // 0 = no limit
    };
    // Sets the position's site_lag_us, site_lag_bytes and exceeds_site_lag. An unknown lag exceeds any limit.
    void describe(int index, const Rules &rules, NodePosition &position) const;

  private:
    struct Node {
        uint64_t replayed_lsn = 0;
        uint64_t received_lsn = 0;
        uint32_t timeline = 0; // the last one that the node was seen to receive
        bool receives = false;
        int64_t sampled_us = 0;
        std::optional<int64_t> fresh_until_us; // the node has all that the other site had at this time
    };
    uint64_t comparable_lsn(const Node &node) const;
    void compare(Node &node) const;

    std::map<int, Node> nodes_;
    PositionHistory history_;
    uint64_t lsn_ = 0;
    uint32_t timeline_ = 0;
    int64_t time_us_ = 0;
    PositionHistory former_; // the samples before the timeline changed
};

} // namespace pgbalancer
