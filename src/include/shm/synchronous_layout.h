// synchronous_layout.h: the shared memory about synchronous replication. The conventions of layout.h apply.
// Each value has one writer. failover/commit_holders.h draws the conclusion from them.
#pragma once

#include "shm/node_layout.h"
#include "shm/primitives.h"

#include <array>
#include <atomic>
#include <bitset>
#include <cstdint>

namespace pgbalancer {

inline constexpr size_t kNodeSetSize = 192; // more than the node table's largest capacity
using NodeSet = std::bitset<kNodeSetSize>;  // by index in the node table

// ---- A list that the operator manages ----

// Orders the findings of two processes: a later one has a higher stamp. 0 = never.
using FindingStamp = uint64_t;

// What the health process has seen.
struct SampledStandbys {
    NodeSet nodes = {}; // for this field and the next, see SynchronousSet
    uint32_t num_sync = 0;
    SynchronousWarning doubt = SynchronousWarning::none;
    FindingStamp sampled = 0; // when a sample of the primary last gave these values
    FindingStamp gap = 0;     // when the primary was last found to run without being sampled
    std::array<FindingStamp, kNodeSetSize> could_connect{}; // when a listed standby was last seen to ask for WAL
};

// What the supervisor knows without a sample: from the state file, the other pgbalancers and the health checks.
struct RememberedStandbys {
    NodeSet nodes = {};
    uint32_t num_sync = 0;
    FindingStamp remembered = 0;
    bool is_unknown = false; // commits may have waited for other standbys
    FindingStamp judged = 0; // when `is_unknown` was set
};

// ---- synchronous_mode (failover/synchronous_policy.h) ----

struct SynchronousPromise {
    bool is_managed = false;   // pgbalancer owns synchronous_standby_names
    FixedText<1088> list = {}; // the value that the primary has, or is about to get
    NodeSet holders = {};      // each of these standbys has every acknowledged commit
    bool is_shared = false;    // another pgbalancer takes over when this one stops, so the holders end with this one
    bool operator==(const SynchronousPromise &) const = default;
};

struct SynchronousRecord {
    SynchronousPromise promise = {};
    int32_t server = -1;    // index of the primary, if this pgbalancer may change its list now
    bool is_wanted = false; // this field and the next two: the supervisor's synchronous_mode, which others load later
    bool is_strict = false;
    bool is_automatic = false;
    uint64_t revision = 0;  // grows with each change of the fields above, and of the leader
    bool is_stored = false; // the promise is on disk, or agreed by the watchdog
    uint64_t answered = 0;  // number of the last proposal that was accepted or rejected
    uint64_t author = 0;    // number of the proposal that has made this revision; 0 = none
    bool operator==(const SynchronousRecord &) const = default;
};

struct SynchronousProposal {
    uint64_t number = 0;
    uint64_t revision = 0; // the proposal is rejected unless the record still has this revision
    SynchronousPromise promise = {};
};

struct SynchronousStatus {
    int64_t sampled_monotonic_us = 0;
    NodeSet releasable = {}; // commits may wait for these standbys, but will not once the standby is taken out
    NodeSet namesakes = {};  // another server streams under the name of each of these standbys
    bool is_second = false;  // at the last sample, another pgbalancer was managing the primary
    FixedText<256> problem = {};
    FixedText<128> foreign_list = {}; // the last value that was set outside pgbalancer
    int64_t foreign_monotonic_us = 0; // when that value was found; 0 = never
};

// ---- Commits that wait for a standby (health/replication/commit_wait_sampler.h) ----

// One answer of the primary. Times are monotonic.
struct CommitWaitSample {
    int32_t node = -1;                    // index of the primary
    int64_t asked_us = 0;                 // the query was sent later than this
    bool is_hidden = false;               // the checking user may not see the following
    int64_t confirmed_us = 0;             // enough standbys have all WAL that was flushed before this time
    std::array<uint32_t, 1024> waiting{}; // the server processes whose commit waits, followed by zeros
};

// A value that reads as its default until it is first written. A read never fails, because decisions depend on it: the
// writer changes only the copy that is not current, so even a killed writer leaves a complete one.
template <class T> class FindingShm {
  public:
    void write(const T &value) {
        const uint64_t next = writes_.load() + 1;
        copies_[next % 2].write(value);
        writes_.store(next);
    }
    T read() const {
        T value;
        uint64_t current = writes_.load();
        while (current != 0 && !copies_[current % 2].read(value)) {
            current = writes_.load();
        }
        return value;
    }

  private:
    std::array<SeqlockShm<T>, 2> copies_;
    std::atomic<uint64_t> writes_{0};
};

struct SynchronousShm {
    // Written by the supervisor.
    FindingShm<RememberedStandbys> remembered;
    FindingShm<SynchronousRecord> record;
    // Written by the health process.
    FindingShm<SampledStandbys> sampled;
    FindingShm<SynchronousProposal> proposal;
    FindingShm<SynchronousStatus> status;
    FindingShm<CommitWaitSample> commit_waits;
    std::atomic<bool> commit_waits_wanted{false}; // set by a worker, which then wakes the health process

    std::atomic<FindingStamp> last_stamp{0};
    FindingStamp stamp() { return ++last_stamp; }
};

} // namespace pgbalancer
