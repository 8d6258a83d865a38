// position_table.h: what follows from the samples of the servers' WAL positions: each standby's lag and freshness, and
// the set of synchronous standbys. Pure; PositionSampler supplies the samples and publishes the results.
#pragma once

#include "common/text.h"
#include "pgclient/server_text.h"
#include "shm/layout.h"

#include <cstddef>
#include <cstdint>
#include <set>
#include <string>
#include <utility>
#include <vector>

namespace pgbalancer {

// A row of pg_stat_replication.
struct WalSenderRow {
    std::string application_name;
    std::string state;
    std::string sync_state;
    uint64_t flushed_lsn = 0; // the position that the standby has flushed; 0 if unknown

    // Compares names without case, as synchronous_standby_names does. A removed node's empty name never matches.
    bool is_from(const std::string &node_name) const {
        return !node_name.empty() && equals_ignoring_case(application_name, node_name);
    }
};

// One server's answer to the query for its WAL position.
struct PositionSample {
    int64_t queried_us = 0; // monotonic time just before the query was sent
    bool in_recovery = false;
    // On a primary, the end of all written WAL, flushed or not. On a standby, the replay position. 0 if unknown.
    uint64_t lsn = 0;
    // The timeline that a primary writes, or that a standby receives. 0 if unknown.
    uint32_t timeline = 0;
    ServerIds servers = {}; // the server that has answered, if its id is known; several after combine_samples()
    WalGeometry wal = {};

    // Set only for a standby:
    uint64_t received_lsn = 0;
    int32_t receiver_pid = 0;        // process ID of the working WAL receiver; 0 if there is none
    bool receiver_is_hidden = false; // the server refuses to show its WAL receiver
    // Age of the last replayed commit: the standby's clock minus the primary's commit time. -1 if there is none.
    int64_t replay_age_us = -1;
    bool replay_is_blocked = false; // for this field and the next, see NodePosition
    bool cancels_reads = false;
    int64_t reported_lag_us = -1; // without `lsn`, the lag according to Aurora; -1 if unknown

    std::vector<WalSenderRow> senders = {};

    // Set only for a primary:
    bool has_senders = false; // also without pg_monitor
    // A user without pg_monitor sees only the senders' names. These are the ones that synchronous_standby_names lists.
    std::vector<std::string> hidden_candidates = {};
    SynchronousNames synchronous = {};
    uint64_t flushed_lsn = 0; // no commit beyond this position was acknowledged, except with synchronous_commit = off
    // The WAL writer has flushed whole pages and not the rest, so flushed_lsn may lie within a record.
    bool flushed_pages_only = false;
};

// One server's answer to the short query. See PositionSample for the fields.
struct LsnSample {
    int64_t queried_us = 0;
    uint64_t lsn = 0;
    uint64_t flushed_lsn = 0;
};

// PositionHistory records the primary's WAL position over time. The size is bounded: older samples are thinned out
// more. So the error for a standby that lags far behind is a small fraction of its lag.
class PositionHistory {
  public:
    // Records that all WAL written by `time_us` ends at or before `lsn`. Times must increase. A lower position than the
    // previous one means that the server has lost unflushed WAL, and clears the history.
    void add(uint64_t lsn, int64_t time_us);
    void clear() { samples_.clear(); }

    // Returns the latest time at which no WAL was written beyond `lsn`, or 0 if that is unknown.
    int64_t time_of(uint64_t lsn) const;
    // Returns when WAL beyond `lsn` was first seen, or 0 if none was.
    int64_t time_beyond(uint64_t lsn) const;

    static constexpr size_t kMaxSamples = 256;
    size_t size() const { return samples_.size(); }

  private:
    struct Sample {
        uint64_t lsn;
        int64_t time_us;
        int64_t first_us;
    };
    void drop_one_sample();

    std::vector<Sample> samples_; // in ascending order of both lsn and time_us
};

// PositionTable computes each node's lag and freshness relative to the primary from the servers' samples.
//
// The table is valid for one primary and one epoch of it. Reads are routed by these values, so a standby's values must
// stay true whatever happens next:
// - A standby counts as fresh only while it receives the timeline that the primary writes. A former primary that came
//   back with WAL of its own is *ahead* of the current primary, and would otherwise appear fresh.
// - Without pg_monitor, a standby's timeline is hidden. Such a standby is not fresh while it may follow a *rival*:
//   another node that was promoted, and that sends WAL.
// - A server may be in a different state after a lost connection: a primary may have lost unflushed WAL, and a standby
//   may replay from an earlier point. So call forget() for that node.
//
// Freshness is measured by all that the primary has written, since a commit with synchronous_commit = off is not
// flushed yet. Lag is measured by what the primary has flushed, since no standby can receive more.
class PositionTable {
  public:
    // Takes one name per node: the application_name of that node's WAL receiver.
    explicit PositionTable(std::vector<std::string> application_names);

    void rename(std::vector<std::string> application_names) { names_ = std::move(application_names); }
    // Clears all positions, for a new primary or a new epoch of the same primary. `primary` is -1 if there is none.
    void restart(int primary, uint64_t epoch);
    void take(int node, const PositionSample &sample);
    // Takes a short sample, which counts only after a whole one. It changes only the standbys' freshness.
    void take_lsn(int node, const LsnSample &sample);
    void forget(int node);
    // Unless commits are flushed, a standby is confirmed only by all that the primary has written.
    void set_commits_are_flushed(bool are_flushed) { commits_are_flushed_ = are_flushed; }
    bool commits_are_flushed() const { return commits_are_flushed_; }

    bool has_following_standby() const;
    // Returns since when a standby lacks WAL of the primary. Returns 0 if it has replayed `lsn`, or does not follow.
    int64_t behind_since_us(int node, uint64_t lsn) const;
    // Whether the primary's flush position may lie within a record. No standby can replay up to such a position.
    bool is_flushed_within_record() const;

    int primary() const { return primary_; }
    uint64_t epoch() const { return epoch_; }
    const std::vector<std::string> &application_names() const { return names_; }
    const std::vector<NodePosition> &positions() const { return positions_; }

  private:
    struct Standby {
        uint32_t timeline = 0;
        int32_t receiver_pid = 0;
        int32_t former_receiver_pid = 0; // receiver_pid of the previous sample
        bool receiver_is_hidden = false;
        int64_t replay_age_us = -1;
        // The standby has replayed all that the primary had flushed at this time; 0 if unknown.
        int64_t caught_up_until_us = 0;
        uint64_t replayed_lsn = 0;  // from take() or take_lsn()
        int64_t queried_us = 0;     // likewise
        int32_t doubted_pid = 0;    // a receiver_pid that may receive from a rival
        uint32_t sent_timeline = 0; // if the node has left recovery and sends WAL, the timeline that it writes
    };
    NodePosition &position(int node) { return positions_[static_cast<size_t>(node)]; }
    void take_primary(const PositionSample &sample);
    void take_standby(int node, const PositionSample &sample);
    void note_senders(const std::vector<WalSenderRow> &senders);
    bool follows_primary(const Standby &standby) const;
    void note_rivals();
    void compare();
    int64_t proven_lag_of(const Standby &standby) const;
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
    bool commits_are_flushed_ = true;
    uint64_t flushed_record_lsn_ = 0; // the last flush position that was seen at the end of a record
};

// SynchronousSet tracks which standbys hold the commits that a synchronously replicating primary acknowledged.
//
// A commit is acknowledged when `num_sync` standbys have received it. A lost standby may be the only one with the last
// commits, however long ago it was lost. So it stays in the set until enough other standbys have all WAL that the
// primary had written by then. The same applies to any other change of the synchronous standbys, and to a new primary.
// Before the first sample, any standby that synchronous_standby_names lists may have confirmed commits and been lost.
// So all listed standbys join the set then, connected or not. A listed standby that asks for WAL is always a member,
// because it can connect and confirm commits between two samples.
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

    // Takes a sample of any node. Returns true if the node is a member because it may connect at any moment.
    bool take_standby(int node, const PositionSample &sample);
    // Called when the node has stopped answering. It leaves the set as any lost standby does.
    void note_lost(int node) { asking_.erase(node); }

    // Treats the next sample as the first, because the primary has not been sampled for a while.
    void note_gap() { present_ = {}; }

    const Members &members() const { return members_; }
    SynchronousWarning doubt() const { return doubt_; }

  private:
    // The standbys that commits wait for now.
    struct Present {
        int primary = -1;
        uint32_t timeline = 0;
        Members members;
        bool operator==(const Present &) const = default;
    };

    void note_listed(int primary, const SynchronousNames &names, const std::vector<std::string> &application_names);

    Members members_;
    Present present_;
    std::set<int> listed_; // the standbys that synchronous_standby_names listed at the last sample
    std::set<int> asking_; // the standbys that answer, and have asked for WAL since their start
    // The primary's flush position when present_ last changed. Commits acknowledged before that end at or below it.
    uint64_t changed_lsn_ = 0;
    SynchronousWarning doubt_ = SynchronousWarning::none;
};

} // namespace pgbalancer
