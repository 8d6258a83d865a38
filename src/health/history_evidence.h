// history_evidence.h: decides from all observations whether a standby is on the primary's WAL history. Pure.
//
// Any role may read the positions of both servers. A standby that is ahead of the primary has diverged. A standby that
// is exactly at the primary's position, and was never ahead, follows it. Any role may also read the timeline in the
// control file, but that file may name the former timeline until the next restartpoint. A superuser may compare the WAL
// itself (wal_comparison.h). The evidence is valid until the standby restarts or the primary's timeline changes.
#pragma once

#include "health/wal_comparison.h"
#include "shm/node_layout.h"

#include <cstdint>

namespace pgbalancer {

class HistoryEvidence {
  public:
    // Positions that were sampled before `now_us` (monotonic) are ignored. `timeline` is the primary's.
    HistoryEvidence(uint32_t timeline, int64_t now_us) : timeline_(timeline), began_us_(now_us) {}

    void take_checks(const NodeObservation &standby, const NodeObservation &primary);
    void take_positions(const NodePosition &standby, const NodePosition &primary, int64_t now_us);
    void take_comparison(const StandbyWal &standby, const WalComparison &comparison, int64_t now_us);

    HistoryVerdict verdict() const;
    int64_t began_us() const { return began_us_; }
    // Returns when the standby was last seen at the primary's position, or 0 if it never was.
    int64_t level_us() const { return level_us_; }

  private:
    void take_replay(uint64_t replayed_lsn, uint64_t received_lsn);

    uint32_t timeline_;
    int64_t began_us_;
    uint32_t checked_timeline_ = 0; // the standby's timeline from the health check; the real one may be newer
    uint32_t file_timeline_ = 0;    // the timeline of the standby's newest WAL file; 0 if unknown
    int64_t newer_since_us_ = 0;    // wall-clock time since which the standby has had a newer timeline than the primary
    uint64_t marked_lsn_ = 0;       // the standby had replayed this much at marked_us_
    int64_t marked_us_ = 0;
    uint64_t first_lsn_ = 0; // the standby's replay position when it first had a receive position
    int64_t level_us_ = 0;
    bool moves_ = false; // the standby has replayed beyond first_lsn_
    bool diverged_ = false;
};

} // namespace pgbalancer
