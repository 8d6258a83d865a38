// node_site.cpp: the part of NodeTable for a standby cluster, in which the standby leader has the primary's place.
#include "main/nodes/node_table.h"

#include <algorithm>

namespace pgbalancer {

void NodeTable::appoint_leader(uint64_t site) { lineage_.history.followed_site = site; }

void NodeTable::forget_history() {
    AcceptedHistory next = start_anew(lineage_.history, {.system_identifier = lineage_.history.system_identifier});
    next.is_standby_site = true;
    next.followed_site = lineage_.history.followed_site;
    set_history(next);
    update_status();
}

void NodeTable::accept_history_of(int index) {
    if (lineage_.history.is_standby_site) {
        lineage_.history = advance_with_leader(lineage_.history, server_history(index), true);
    }
}

// Returns true if the node is published in the primary's role. Like a primary, a lost leader has it until its
// replacement.
bool NodeTable::is_standby_leader(int index, NodeStatus status) const {
    const bool is_lost = primary_ < 0 && index == last_leader() && at(index).checked && status != NodeStatus::up &&
                         status != NodeStatus::quarantined && at(index).server.role != NodeRole::primary;
    return is_standby_cluster() && (index == primary_ || is_lost);
}

int NodeTable::last_leader() const { return lineage_.history.followed_site != 0 ? lineage_.last_primary : -1; }

void NodeTable::choose_standby_leader(std::span<const ClusterNode> all) {
    const int choice =
        decide_standby_leader(all, lineage_, promotes_ ? last_leader() : lineage_.last_primary, promotes_);
    if (peer_role_ == PeerRole::alone) {
        primary_ = choice;
    } else {
        preferred_ = peer_role_ == PeerRole::leads && choice >= 0 ? choice : agreed_primary_;
        primary_ = choice == agreed_primary_ ? choice : -1;
    }
}

// Returns what the standby's files show. The health check may see an older timeline than the standby is on.
ServerHistory NodeTable::history_in_files(int index) const {
    const Node &node = at(index);
    NodeLogins logins;
    if (!shared_.read_logins(index, logins) || !logins.server_status.in_recovery ||
        std::chrono::microseconds(logins.status_monotonic_us) <= std::max(node.up_since, node.changed_at)) {
        return {};
    }
    const ServerStatus &status = logins.server_status;
    return {.id = id(index),
            .system_identifier = status.system_identifier,
            .timeline = status.timeline,
            .lsn = status.replayed_lsn,
            .forks = node.seen.forks.timeline == status.timeline ? node.seen.forks : Forks{}};
}

void NodeTable::compare_with_other_site() {
    const OtherSiteState site = is_standby_cluster() ? shared_.other_site_state() : OtherSiteState{};
    for (int i = 0; i < size(); i++) {
        Node &node = at(i);
        const bool is_compared = site.timeline != 0 && node.server.role == NodeRole::standby;
        const ServerHistory server = is_compared ? history_in_files(i) : ServerHistory{};
        node.is_past_fork = is_past_fork(site, server);
        if (is_standby_cluster() && decides()) {
            // Only a former primary of this site can have commits that the other site never had.
            const bool has_followed = is_compared && server.timeline == site.timeline && !node.is_past_fork;
            const bool own_wal = !has_followed && (node.own_wal || node.was_primary);
            epoch_ += std::exchange(node.own_wal, own_wal) != own_wal ? 1 : 0; // makes the supervisor save
            node.missed_lsn = 0;
        }
    }
}

// The mark of a standby site outlasts the parameter, until a primary has answered.
void NodeTable::mark_site() {
    AcceptedHistory &history = lineage_.history;
    if (!decides()) {
        return;
    }
    if (is_standby_cluster() && !history.is_standby_site) {
        history.is_standby_site = true;
        urgency_ = Urgency::now;
    } else if (!is_standby_cluster() && primary_ >= 0 && at(primary_).seen.outcome == CheckOutcome::answered) {
        history.is_standby_site = false;
        history.followed_site = 0;
    }
}

} // namespace pgbalancer
