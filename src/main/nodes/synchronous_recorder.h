// synchronous_recorder.h: remembers the synchronous standbys, and keeps the record of synchronous_mode. The health
// process proposes each change of that record (failover/synchronous_policy.h). Supervisor only.
#pragma once

#include "main/nodes/cluster_record.h"

namespace pgbalancer {

class SynchronousRecorder {
  public:
    explicit SynchronousRecorder(ClusterRecord &cluster) : cluster_(cluster) {}

    void configure(const Config &config);
    void restore(const SavedNodes &saved);

    // -- A list that the operator manages.
    // Takes the synchronous standbys from the state file, the leader or the previous configuration.
    void remember_standbys(const SavedNodes &known);
    void note_replication_mode();

    // -- synchronous_mode. The primary's list changes only after the promise is agreed, which note_agreed() reports.
    const SavedPromise &promise() const { return promise_; }
    void note_agreed(const SavedPromise &promise);
    void adopt(const SavedPromise &agreed); // takes the leader's promise
    // Call this when a hold has changed, or the health process has made a proposal. NodeTable::check() includes it.
    void update_promise();

  private:
    void judge_standbys(bool are_unknown);
    bool owns_promise() const { return !has_peers_ || cluster_.peer_role == PeerRole::leads; }
    bool may_manage() const;
    std::string last_primary_address() const;
    void change_promise(const SynchronousPromise &next);
    void begin_revision();
    void update_record();

    ClusterRecord &cluster_;
    // The primary and its mode, as note_replication_mode() last saw them.
    std::pair<int, ReplicationMode> noted_mode_{-1, ReplicationMode::unknown};
    RememberedStandbys remembered_;
    SynchronousMode wanted_mode_ = SynchronousMode::off;
    bool has_peers_ = false; // use_watchdog
    SavedPromise promise_;
    SavedPromise stored_promise_;
    SynchronousRecord record_; // `promise_`, as it is published
};

} // namespace pgbalancer
