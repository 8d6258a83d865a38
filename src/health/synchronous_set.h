// synchronous_set.h: tracks which standbys hold the commits that a synchronously replicating primary acknowledged.
// Pure.
//
// A commit is acknowledged when `num_sync` standbys have received it. A lost standby may be the only one with the last
// commits, however long ago it was lost. So it stays in the set until enough other standbys have all WAL that the
// primary had written by then. The same applies to any other change of the synchronous standbys, and to a new primary.
#pragma once

#include "health/position_sample.h"
#include "shm/layout.h"

#include <cstdint>
#include <string>
#include <utility>
#include <vector>

namespace pgbalancer {

class SynchronousSet {
  public:
    struct Members {
        std::vector<bool> nodes; // by node index: whether the node is in the set
        uint32_t num_sync = 0;   // every acknowledged commit is on at least this many members; 0 if unknown
        bool operator==(const Members &) const = default;
    };

    // `before` is the set that the previous sampler left in shared memory.
    explicit SynchronousSet(Members before) : members_(std::move(before)) {}

    // Updates the set from a sample of the primary. `application_names` holds the nodes' names, by node index.
    void take(int primary, const PositionSample &sample, const std::vector<std::string> &application_names);

    const Members &members() const { return members_; }
    SynchronousDoubt doubt() const { return doubt_; }

  private:
    // The standbys that commits wait for now.
    struct Present {
        int primary = -1;
        uint32_t timeline = 0;
        Members members;
        bool operator==(const Present &) const = default;
    };

    Members members_;
    Present present_;
    // The primary's flush position when present_ last changed. Commits acknowledged before that end at or below it.
    uint64_t changed_lsn_ = 0;
    SynchronousDoubt doubt_ = SynchronousDoubt::none;
};

} // namespace pgbalancer
