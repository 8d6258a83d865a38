#include "health/replication/site_lag.h"

#include "failover/history.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

namespace {

// The longest part of a record that the other site's primary may have flushed without the rest.
constexpr uint64_t kPartialRecordBytes = 32 << 10;

} // namespace

void SiteLag::take_site(uint64_t lsn, uint32_t timeline, int64_t time_us) {
    if (time_us <= time_us_) {
        return;
    }
    if (timeline != timeline_) {
        former_ = std::exchange(history_, {});
    }
    history_.add(lsn, time_us);
    lsn_ = lsn;
    timeline_ = timeline;
    time_us_ = time_us;
    for (auto &[index, node] : nodes_) {
        compare(node);
    }
}

void SiteLag::take_node(int index, const PositionSample &sample) {
    if (!sample.in_recovery || sample.lsn == 0) {
        nodes_.erase(index);
        return;
    }
    Node &node = nodes_[index];
    if (sample.lsn < node.replayed_lsn) {
        node = {}; // the server was rewound or restored
    }
    node.replayed_lsn = sample.lsn;
    node.received_lsn = sample.received_lsn;
    node.timeline = sample.timeline != 0 ? sample.timeline : node.timeline;
    node.receives = sample.receiver_pid != 0 || sample.receiver_is_hidden;
    node.sampled_us = sample.queried_us;
    if (sample.replay_age_us >= 0) {
        node.fresh_until_us = std::max(node.fresh_until_us, {sample.queried_us - sample.replay_age_us});
    }
    compare(node);
}

// Returns the node's position in the other site's WAL, or 0 if it has none. After a failover there, a node can be ahead
// with WAL of the former timeline.
uint64_t SiteLag::comparable_lsn(const Node &node) const {
    const bool awaits_rest =
        may_split_record(lsn_) && node.received_lsn == lsn_ && node.replayed_lsn + kPartialRecordBytes >= lsn_;
    const bool follows = timeline_ == 0 || node.timeline == timeline_ || (node.timeline == 0 && node.receives);
    return node.replayed_lsn == lsn_ || (follows && awaits_rest) ? lsn_ : follows ? node.replayed_lsn : 0;
}

void SiteLag::compare(Node &node) const {
    const int64_t former_us = former_.time_of(node.replayed_lsn);
    if (const int64_t time_us = std::max(history_.time_of(comparable_lsn(node)), former_us); time_us != 0) {
        node.fresh_until_us = std::max(node.fresh_until_us, {time_us});
    }
}

void SiteLag::describe(int index, const Rules &rules, NodePosition &position) const {
    const auto found = nodes_.find(index);
    if (found == nodes_.end()) {
        return;
    }
    const Node &node = found->second;
    const auto is_current = [&rules](int64_t time_us) { return rules.now_us - time_us <= rules.current_us; };
    const uint64_t lsn = comparable_lsn(node);
    if (lsn_ != 0 && (lsn != 0 || node.replayed_lsn < lsn_)) {
        position.site_lag_bytes = static_cast<int64_t>(lsn_ - std::min(lsn_, std::max(lsn, node.replayed_lsn)));
    }
    if (lsn_ != 0 && lsn >= lsn_ && is_current(time_us_)) {
        position.site_lag_us = 0;
    } else if (node.fresh_until_us) {
        const int64_t until_us = is_current(node.sampled_us) ? node.sampled_us : rules.now_us;
        position.site_lag_us = std::max<int64_t>(until_us - *node.fresh_until_us, 0);
    }
    position.exceeds_site_lag =
        rules.limit_us != 0 && (position.site_lag_us < 0 || position.site_lag_us > rules.limit_us);
}

} // namespace pgbalancer
