// node_promise.cpp: the part of NodeTable that remembers the synchronous standbys, and that keeps the record of
// synchronous_mode. The health process proposes each change of that record (failover/synchronous_policy.h).
#include "common/log.h"
#include "failover/commit_holders.h"
#include "main/nodes/node_table.h"

#include <algorithm>
#include <fmt/format.h>

namespace pgbalancer {

// ---- A list that the operator manages ----

// Takes the synchronous standbys from the state file, the leader or the previous configuration.
void NodeTable::remember_standbys(const SavedNodes &known) {
    remembered_.nodes.reset();
    remembered_.num_sync = known.num_sync;
    bool lacks_one = false; // any node may be that standby, at a new address
    for (const SavedNode &node : known.nodes) {
        if (const int index = find(node); node.synchronous && index >= 0) {
            remembered_.nodes.set(index);
        } else if (node.synchronous) {
            lacks_one = true;
        }
    }
    remembered_.remembered = shared_.synchronous().stamp();
    judge_standbys(known.synchronous_unknown || lacks_one);
}

void NodeTable::judge_standbys(bool are_unknown) {
    const bool were_unknown = observed_holders(shared_).is_unknown;
    remembered_.is_unknown = are_unknown;
    remembered_.judged = shared_.synchronous().stamp();
    shared_.synchronous().remembered.write(remembered_);
    if (were_unknown != are_unknown) {
        urgency_ = std::max(urgency_, Urgency::soon);
    }
}

// Runs before a new primary is published. Clients can commit there before the health process has learned which standbys
// are synchronous. If no primary was ever seen, only the standbys' settings show whether replication is synchronous.
void NodeTable::note_replication_mode() {
    const auto is_synchronous = [](const Node &node) { return node.seen.replication == ReplicationMode::synchronous; };
    if (is_standby_cluster_) {
        noted_mode_ = {-1, ReplicationMode::unknown};
        remember_standbys({}); // no commit waits for a standby here
    } else if (primary_ >= 0) {
        const std::pair mode(primary_, at(primary_).seen.replication);
        if (std::exchange(noted_mode_, mode) != mode) {
            judge_standbys(mode.second != ReplicationMode::asynchronous);
        }
    } else if (lineage_.last_primary < 0 && std::ranges::any_of(nodes_, is_synchronous)) {
        judge_standbys(true);
    }
}

// ---- synchronous_mode ----

// Runs before a new primary is published, because a promise holds only for one primary on one timeline.
void NodeTable::update_promise() {
    const SynchronousProposal proposal = shared_.synchronous().proposal.read();
    if (owns_promise() && (promise_.is_managed || (wanted_mode_ != SynchronousMode::off && !is_standby_cluster_ &&
                                                   (!has_peers_ || why_group_lacks_mode(shared_).empty())))) {
        if (!promise_.is_managed || promise_.primary != last_primary_address()) {
            change_promise({.is_managed = true});
        } else if (promise_.timeline != lineage_.history.timeline ||
                   (is_standby_cluster_ && !promise_.holders.empty())) {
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
    shared_.synchronous().record.write(record_);
}

std::string NodeTable::last_primary_address() const {
    return lineage_.last_primary < 0 ? "" : address_of(at(lineage_.last_primary).published);
}

void NodeTable::change_promise(const SynchronousPromise &next) {
    SavedPromise saved{.serial = promise_.serial + 1,
                       .is_managed = next.is_managed,
                       .primary = last_primary_address(),
                       .timeline = lineage_.history.timeline,
                       .list = std::string(next.list.view())};
    for (int i = 0; i < size(); i++) {
        if (next.holders[i]) {
            saved.holders.push_back(address_of(at(i).published));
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
    urgency_ = Urgency::now;
    begin_revision();
}

void NodeTable::begin_revision() {
    record_.revision++;
    record_.author = 0;
}

// Translates the promise for this configuration. A holder that the configuration lacks is left out, which is safe
// because each holder has every commit.
void NodeTable::update_record() {
    SynchronousRecord next = record_;
    next.promise = {.is_managed = promise_.is_managed && !is_standby_cluster_};
    next.promise.list.set(promise_.list);
    if (!promise_.holders.empty() && promise_.primary == last_primary_address() &&
        promise_.timeline == lineage_.history.timeline) {
        for (int i = 0; i < size(); i++) {
            next.promise.holders[i] =
                !at(i).removed && std::ranges::count(promise_.holders, address_of(at(i).published)) > 0;
        }
    }
    // A primary that is being replaced keeps its list, so that it cannot commit after its standbys have left.
    const NodeNumber successor = lineage_.history.successor();
    const bool is_replaced =
        (shared_.hold() & kHoldFailover) != 0 ||
        ((shared_.hold() & kHoldSwitchover) != 0 && names_node(successor) && successor != id(primary_));
    next.server = next.promise.is_managed && owns_promise() && !is_replaced ? primary_ : -1;
    next.is_wanted = wanted_mode_ != SynchronousMode::off;
    next.is_strict = wanted_mode_ == SynchronousMode::strict;
    if (std::exchange(record_, next) != next) {
        begin_revision();
    }
    record_.is_stored = stored_promise_ == promise_;
}

void NodeTable::note_agreed(const SavedPromise &promise) {
    stored_promise_ = promise;
    update_record();
    shared_.synchronous().record.write(record_);
}

} // namespace pgbalancer
