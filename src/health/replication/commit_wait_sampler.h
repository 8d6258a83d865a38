// commit_wait_sampler.h: tells the workers which commits wait for a synchronous standby, and how far the standbys have
// confirmed. It asks the primary only when a worker wants to know; see child/server/commit_waits.h.
#pragma once

#include "health/replication/node_servers.h"
#include "shm/synchronous_layout.h"

#include <cstdint>
#include <deque>
#include <vector>

namespace pgbalancer {

// Finds the latest time before which every commit has reached the standbys that it would have waited for. Pure. One
// object serves one primary.
class CommitConfirmations {
  public:
    struct Answer {
        int64_t asked_us;               // the query was sent later than this
        uint64_t flushed_lsn;           // of the primary
        uint32_t needed;                // standbys, by synchronous_standby_names
        std::vector<uint64_t> standbys; // the flush positions of the synchronous ones
    };
    // Returns that time, or 0.
    int64_t take(Answer answer);

  private:
    struct Flush {
        int64_t before_us; // all WAL that was flushed before this time ends at or before `lsn`
        uint64_t lsn;
    };

    std::deque<Flush> unconfirmed_; // oldest first
    int64_t confirmed_us_ = 0;
};

class CommitWaitSampler {
  public:
    explicit CommitWaitSampler(SynchronousShm &shm) : shm_(shm) {}

    // Sends the query if a worker has asked for it. `node` is the index of `primary`.
    void ask_if_wanted(NodeServers &primary, int node);

  private:
    void take(const PGresult &answer, int node, int64_t asked_us);

    SynchronousShm &shm_;
    CommitConfirmations confirmations_;
    CommitWaitSample sample_;
};

} // namespace pgbalancer
