#include "main/nodes/synchronous_recorder.h"

#include "common/log.h"
#include "failover/commit_holders.h"

#include <algorithm>
#include <fmt/format.h>

namespace pgbalancer {

void SynchronousRecorder::configure(const Config &config) {
    wanted_mode_ = wanted_synchronous_mode(config);
    has_peers_ = config.use_watchdog;
}

void SynchronousRecorder::restore(const SavedNodes &saved) {
    promise_ = saved.promise;
    if (std::exchange(promise_.is_shared, false)) {
        promise_.holders.clear();
    }
    remember_standbys(saved);
}

// ---- A list that the operator manages ----

void SynchronousRecorder::remember_standbys(const SavedNodes &known) {
    remembered_.nodes.reset();
    remembered_.num_sync = known.num_sync;
    bool lacks_one = false; // any node may be that standby, at a new address
    for (const SavedNode &node : known.nodes) {
        if (const int index = cluster_.find(node); node.synchronous && index >= 0) {
            remembered_.nodes.set(index);
        } else if (node.synchronous) {
            lacks_one = true;
        }
    }
    remembered_.remembered = cluster_.shared.synchronous().stamp();
    judge_standbys(known.synchronous_unknown || lacks_one);
}

void SynchronousRecorder::judge_standbys(bool are_unknown) {
    const bool were_unknown = observed_holders(cluster_.shared).is_unknown;
    remembered_.is_unknown = are_unknown;
    remembered_.judged = cluster_.shared.synchronous().stamp();
    cluster_.shared.synchronous().remembered.write(remembered_);
    if (were_unknown != are_unknown) {
        cluster_.save(Urgency::soon);
    }
}

// Runs before a new primary is published. Clients can commit there before the health process has learned which standbys
// are synchronous. If no primary was ever seen, only the standbys' settings show whether replication is synchronous.
void SynchronousRecorder::note_replication_mode() {
    const auto is_synchronous = [](const NodeRecord &node) {
        return node.seen.replication == ReplicationMode::synchronous;
    };
    if (cluster_.is_standby_cluster) {
        noted_mode_ = {-1, ReplicationMode::unknown};
        remember_standbys({}); // no commit waits for a standby here
    } else if (cluster_.primary >= 0) {
        const std::pair mode(cluster_.primary, cluster_.at(cluster_.primary).seen.replication);
        if (std::exchange(noted_mode_, mode) != mode) {
            judge_standbys(mode.second != ReplicationMode::asynchronous);
        }
    } else if (cluster_.lineage.last_primary < 0 && std::ranges::any_of(cluster_.nodes, is_synchronous)) {
        judge_standbys(true);
    }
}

// ---- synchronous_mode ----

// Runs before a new primary is published, because a promise holds only for one primary on one timeline.
void SynchronousRecorder::update_promise() {
    const SynchronousProposal proposal = cluster_.shared.synchronous().proposal.read();
    if (owns_promise() && (promise_.is_managed || (wanted_mode_ != SynchronousMode::automatic && may_manage()))) {
        if (!promise_.is_managed || promise_.primary != last_primary_address()) {
            change_promise({.is_managed = true});
        } else if (promise_.timeline != cluster_.lineage.history.timeline ||
                   (cluster_.is_standby_cluster && !promise_.holders.empty())) {
            change_promise({.is_managed = true, .list = record_.promise.list});
        }
    }
    update_record();
    if (std::exchange(record_.answered, proposal.number) != proposal.number && proposal.revision == record_.revision &&
        record_.server >= 0) {
        change_promise(proposal.promise);
        update_record();
        record_.author = proposal.number;
    }
    cluster_.shared.synchronous().record.write(record_);
}

bool SynchronousRecorder::may_manage() const {
    return wanted_mode_ != SynchronousMode::off && !cluster_.is_standby_cluster &&
           (!has_peers_ || why_group_lacks_mode(cluster_.shared).empty());
}

std::string SynchronousRecorder::last_primary_address() const {
    return cluster_.lineage.last_primary < 0 ? "" : cluster_.at(cluster_.lineage.last_primary).address();
}

void SynchronousRecorder::change_promise(const SynchronousPromise &next) {
    SavedPromise saved{.serial = promise_.serial + 1,
                       .is_managed = next.is_managed,
                       .primary = last_primary_address(),
                       .timeline = cluster_.lineage.history.timeline,
                       .list = std::string(next.list.view()),
                       .is_shared = next.is_shared};
    for (int i = 0; i < cluster_.size(); i++) {
        if (next.holders[i]) {
            saved.holders.push_back(cluster_.at(i).address());
        }
    }
    if (saved.is_managed != promise_.is_managed) {
        log_at(LogLevel::notice, "pgbalancer {} manages synchronous_standby_names",
               saved.is_managed ? "now" : "no longer");
    } else if (saved.holders != promise_.holders) {
        log_at(LogLevel::notice, "the synchronous standbys are now: {}{}", fmt::join(saved.holders, ", "),
               saved.holders.empty() ? "none" : "");
    }
    promise_ = std::move(saved);
    cluster_.save(Urgency::now);
    begin_revision();
}

void SynchronousRecorder::begin_revision() {
    record_.revision++;
    record_.author = 0;
}

// Translates the promise for this configuration. A holder that the configuration lacks is left out, which is safe
// because each holder has every commit.
void SynchronousRecorder::update_record() {
    SynchronousRecord next = record_;
    next.promise = {.is_managed = promise_.is_managed && !cluster_.is_standby_cluster, .is_shared = promise_.is_shared};
    next.promise.list.set(promise_.list);
    if (!promise_.holders.empty() && promise_.primary == last_primary_address() &&
        promise_.timeline == cluster_.lineage.history.timeline) {
        for (int i = 0; i < cluster_.size(); i++) {
            next.promise.holders[i] =
                !cluster_.at(i).removed && std::ranges::count(promise_.holders, cluster_.at(i).address()) > 0;
        }
    }
    // A primary that is being replaced keeps its list, so that it cannot commit after its standbys have left.
    const NodeNumber successor = cluster_.lineage.history.successor();
    const bool is_replaced = (cluster_.shared.hold() & kHoldFailover) != 0 ||
                             ((cluster_.shared.hold() & kHoldSwitchover) != 0 && names_node(successor) &&
                              successor != cluster_.id(cluster_.primary));
    next.is_automatic = wanted_mode_ == SynchronousMode::automatic;
    // With `automatic`, the health process finds out whether the mode can begin, and proposes that.
    // A node that has diverged may be the primary that another pgbalancer has promoted, and this one the replaced one.
    const bool may_be_outdated = cluster_.shared.synchronous().status.read().is_second &&
                                 std::ranges::any_of(cluster_.nodes, &NodeRecord::diverged);
    const bool has_keeper = next.promise.is_managed || (next.is_automatic && may_manage() && !may_be_outdated);
    next.server = has_keeper && owns_promise() && !is_replaced ? cluster_.primary : -1;
    next.is_wanted = wanted_mode_ != SynchronousMode::off;
    next.is_strict = wanted_mode_ == SynchronousMode::strict;
    if (std::exchange(record_, next) != next) {
        begin_revision();
    }
    record_.is_stored = stored_promise_ == promise_;
}

void SynchronousRecorder::note_agreed(const SavedPromise &promise) {
    stored_promise_ = promise;
    update_record();
    cluster_.shared.synchronous().record.write(record_);
}

void SynchronousRecorder::adopt(const SavedPromise &agreed) {
    promise_ = stored_promise_ = agreed;
    begin_revision();
}

} // namespace pgbalancer
