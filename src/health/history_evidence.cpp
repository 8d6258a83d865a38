#include "health/history_evidence.h"

namespace pgbalancer {

namespace {

// Smallest WAL segment size. Two different histories may both end at a segment boundary, as with archive_timeout.
constexpr uint64_t kSmallestSegmentBytes = 1 << 20;

} // namespace

// A standby's newer timeline proves divergence only if a later check still finds the primary on the older one. The
// primary may have stopped just before another server was promoted.
void HistoryEvidence::take_checks(const NodeObservation &standby, const NodeObservation &primary) {
    checked_timeline_ = standby.timeline;
    if (timeline_ == 0 || standby.timeline <= timeline_) {
        newer_since_us_ = 0;
    } else if (newer_since_us_ == 0) {
        newer_since_us_ = standby.last_check_us;
    } else if (primary.last_check_us - primary.last_duration_us > newer_since_us_) {
        diverged_ = true;
    }
}

void HistoryEvidence::take_positions(const NodePosition &standby, const NodePosition &primary, int64_t now_us) {
    if (standby.sampled_monotonic_us < began_us_ || primary.sampled_monotonic_us < began_us_ || standby.lsn == 0 ||
        primary.flushed_lsn == 0) {
        return;
    }
    // The standby is ahead only if the primary was asked after the standby had answered.
    if (primary.sampled_monotonic_us > marked_us_) {
        diverged_ = diverged_ || marked_lsn_ > primary.lsn;
        marked_lsn_ = standby.lsn;
        marked_us_ = now_us;
    }
    if (standby.lsn == primary.flushed_lsn && standby.lsn % kSmallestSegmentBytes != 0) {
        level_us_ = now_us;
    }
    take_replay(standby.lsn, standby.received_lsn);
}

void HistoryEvidence::take_comparison(const StandbyWal &standby, const WalComparison &comparison, int64_t now_us) {
    file_timeline_ = standby.timeline;
    diverged_ = diverged_ || comparison.differs;
    level_us_ = comparison.level ? now_us : level_us_;
    take_replay(standby.replayed_lsn, standby.received_lsn);
}

// Replay counts only once the standby has a receive position. Before that it replays its own files, of any history.
void HistoryEvidence::take_replay(uint64_t replayed_lsn, uint64_t received_lsn) {
    if (received_lsn != 0) {
        first_lsn_ = first_lsn_ == 0 ? replayed_lsn : first_lsn_;
        moves_ = moves_ || replayed_lsn > first_lsn_;
    }
}

HistoryVerdict HistoryEvidence::verdict() const {
    if (diverged_) {
        return HistoryVerdict::diverged;
    }
    const bool level = level_us_ != 0;
    if (checked_timeline_ == timeline_ || file_timeline_ == timeline_ || checked_timeline_ == 0 || timeline_ == 0) {
        return level || moves_ ? HistoryVerdict::follows : HistoryVerdict::same_number;
    }
    return level && checked_timeline_ < timeline_ && file_timeline_ == 0 ? HistoryVerdict::follows
                                                                         : HistoryVerdict::unknown;
}

} // namespace pgbalancer
