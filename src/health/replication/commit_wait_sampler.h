// commit_wait_sampler.h: tells the workers which commits wait for a synchronous standby, and how far the standbys have
// confirmed. It asks the primary only when a worker wants to know; see child/server/commit_waits.h.
#pragma once

#include "health/replication/node_servers.h"
#include "shm/synchronous_layout.h"

#include <cstdint>
#include <deque>

namespace pgbalancer {

class CommitWaitSampler {
  public:
    explicit CommitWaitSampler(SynchronousShm &shm) : shm_(shm) {}

    // Sends the query if a worker has asked for it. `node` is the index of `primary`.
    void ask_if_wanted(NodeServers &primary, int node);

  private:
    struct Flush {
        int64_t before_us; // all WAL that was flushed before this time ends at or before `lsn`
        uint64_t lsn;
    };

    void take(const PGresult &answer, int node, int64_t asked_us);

    SynchronousShm &shm_;
    std::deque<Flush> unconfirmed_; // oldest first
    CommitWaitSample sample_;
};

} // namespace pgbalancer
