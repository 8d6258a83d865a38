// position_history.h: records the primary's WAL position over time. Pure.
//
// The size is bounded: older samples are thinned out more. So the error for a standby that lags far behind is a small
// fraction of its lag.
#pragma once

#include <cstddef>
#include <cstdint>
#include <vector>

namespace pgbalancer {

class PositionHistory {
  public:
    // Records that all WAL written by `time_us` ends at or before `lsn`. Times must increase. A lower position than the
    // previous one means that the server has lost unflushed WAL, and clears the history.
    void add(uint64_t lsn, int64_t time_us);
    void clear() { samples_.clear(); }

    // Returns the latest time at which no WAL was written beyond `lsn`, or 0 if that is unknown.
    int64_t time_of(uint64_t lsn) const;

    static constexpr size_t kMaxSamples = 256;
    size_t size() const { return samples_.size(); }

  private:
    struct Sample {
        uint64_t lsn;
        int64_t time_us;
    };
    void thin_out();

    std::vector<Sample> samples_; // in ascending order of both lsn and time_us
};

} // namespace pgbalancer
