#include "health/replication/synchronous_watch.h"

#include "common/log.h"
#include "failover/commit_holders.h"
#include "shm/names.h"

namespace pgbalancer {

namespace {

SynchronousSet::Members synchronous_members(const SharedState &shared) {
    const CommitHolders holders = observed_holders(shared);
    SynchronousSet::Members members{.nodes = {}, .num_sync = holders.num_sync};
    for (int i = 0; i < shared.node_count(); i++) {
        members.nodes.push_back(holders.nodes[i]);
    }
    return members;
}

} // namespace

SynchronousWatch::SynchronousWatch(SharedState &shared, std::function<void()> on_change)
    : shared_(shared), on_change_(std::move(on_change)), set_(synchronous_members(shared)),
      sampled_(shared.synchronous().sampled.read()) {}

void SynchronousWatch::take_primary(const PositionTable &table, PositionSample sample, bool warns) {
    // Without pg_monitor, every listed standby counts as synchronous, with the position that the standby reports.
    for (const std::string &name : sample.hidden_candidates) {
        WalSenderRow sender{.application_name = name, .state = {}, .sync_state = "quorum"};
        for (size_t node = 0; node < table.positions().size(); node++) {
            const NodePosition &position = table.positions()[node];
            if (sender.is_from(table.application_names()[node]) && position.timeline == sample.timeline) {
                sender.flushed_lsn = position.received_lsn;
            }
        }
        sample.senders.push_back(std::move(sender));
    }
    sampled_.sampled = shared_.synchronous().stamp(); // first, so that a doubt which arises meanwhile stays
    if (observed_holders(shared_).is_unknown) {
        set_.note_gap();
    }
    set_.take(table.primary(), sample, table.application_names());
    sampled_.nodes.reset();
    for (size_t i = 0; i < set_.members().nodes.size(); i++) {
        sampled_.nodes[i] = set_.members().nodes[i];
    }
    // Another pgbalancer changes that list without notice. So it proves nothing here, not even after a restart.
    sampled_.num_sync = shared_.synchronous().status.read().is_second ? 0 : set_.members().num_sync;
    sampled_.doubt = warns ? set_.doubt() : SynchronousWarning::none;
    publish();
    if (sampled_.doubt != logged_doubt_ && commit_holders(shared_).doubt != SynchronousWarning::none) {
        logged_doubt_ = sampled_.doubt;
        log_at(LogLevel::warning, "{}", warning_of(logged_doubt_));
    }
}

void SynchronousWatch::take_standby(int node, const PositionSample &sample) {
    if (set_.take_standby(node, sample) && !observed_holders(shared_).nodes[node]) {
        sampled_.could_connect[node] = shared_.synchronous().stamp();
        publish();
    }
}

void SynchronousWatch::note_gap() {
    NodeObservation seen;
    const int primary = shared_.primary_node();
    if (primary >= 0 && shared_.read_observation(primary, seen) && seen.replication != ReplicationMode::asynchronous) {
        sampled_.gap = shared_.synchronous().stamp();
        publish();
    }
}

void SynchronousWatch::publish() {
    const CommitHolders before = observed_holders(shared_);
    shared_.synchronous().sampled.write(sampled_);
    if (observed_holders(shared_) != before) {
        on_change_();
    }
}

} // namespace pgbalancer
