// position_table.h: computes each node's lag and freshness relative to the primary from the servers' samples. Pure.
//
// The table is valid for one primary and one epoch of it. Reads are routed by these values, so a standby's values must
// stay true whatever happens next:
// - A standby counts as fresh only while it receives the timeline that the primary writes. A former primary that came
//   back with WAL of its own is *ahead* of the current primary, and would otherwise appear fresh.
// - A server may be in a different state after a lost connection: a primary may have lost unflushed WAL, and a standby
//   may replay from an earlier point. So call forget() for that node.
//
// Freshness is measured by all that the primary has written, since a commit with synchronous_commit = off is not
// flushed yet. Lag is measured by what the primary has flushed, since no standby can receive more.
#pragma once

#include "health/position_history.h"
#include "health/position_sample.h"
#include "shm/layout.h"

#include <string>
#include <vector>

namespace pgbalancer {

class PositionTable {
  public:
    // Takes one name per node: the application_name of that node's WAL receiver.
    explicit PositionTable(std::vector<std::string> application_names);

    void rename(std::vector<std::string> application_names) { names_ = std::move(application_names); }
    // Clears all positions, for a new primary or a new epoch of the same primary. `primary` is -1 if there is none.
    void restart(int primary, uint64_t epoch);
    void take(int node, const PositionSample &sample);
    void forget(int node);

    int primary() const { return primary_; }
    uint64_t epoch() const { return epoch_; }
    const std::vector<std::string> &application_names() const { return names_; }
    const std::vector<NodePosition> &positions() const { return positions_; }

  private:
    struct Standby {
        uint32_t timeline = 0;
        int32_t receiver_pid = 0;
        int32_t former_receiver_pid = 0; // receiver_pid of the previous sample
        int64_t replay_age_us = -1;
        // The standby has replayed all that the primary had flushed at this time; 0 if unknown.
        int64_t level_until_us = 0;
    };
    NodePosition &position(int node) { return positions_[static_cast<size_t>(node)]; }
    void take_primary(const PositionSample &sample);
    void take_standby(int node, const PositionSample &sample);
    void note_senders(const std::vector<WalSenderRow> &senders);
    bool follows_primary(const Standby &standby) const;
    void compare();
    bool awaits_end_of_record(const NodePosition &standby) const;
    int64_t delay_of(const NodePosition &standby, const Standby &more) const;

    std::vector<std::string> names_;
    std::vector<NodePosition> positions_;
    std::vector<Standby> standbys_; // by node; not used for the primary
    int primary_ = -1;
    uint64_t epoch_ = 0;
    uint32_t timeline_ = 0; // the primary's timeline
    PositionHistory history_;
    PositionHistory flushes_;
    uint64_t flushed_record_lsn_ = 0; // the last flush position that was seen at the end of a record
};

} // namespace pgbalancer
