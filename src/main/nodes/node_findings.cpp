#include "main/nodes/node_findings.h"

#include "failover/conditions.h"
#include "failover/history.h"
#include "failover/successor.h"

#include <algorithm>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

// Returns what the standby's files show. The health check may see an older timeline than the standby is on.
ServerHistory history_in_files(const ClusterRecord &cluster, int index) {
    const NodeRecord &node = cluster.at(index);
    NodeLogins logins;
    if (!cluster.shared.read_logins(index, logins) || !logins.server_status.in_recovery ||
        std::chrono::microseconds(logins.status_monotonic_us) <= std::max(node.up_since, node.changed_at)) {
        return {};
    }
    const ServerStatus &status = logins.server_status;
    return {.id = cluster.id(index),
            .system_identifier = status.system_identifier,
            .timeline = status.timeline,
            .lsn = status.replayed_lsn,
            .forks = node.seen.forks.timeline == status.timeline ? node.seen.forks : Forks{}};
}

// Updates a standby's diverged flag. A second primary that restarts as a standby still has its own WAL, and only a
// recovery can move it to another timeline.
void update_diverged(ClusterRecord &cluster, NodeRecord &node) {
    const HistoryVerdict verdict = cluster.comparison_of(node).verdict;
    const bool recovered = node.diverged_timeline != 0 && node.seen.timeline != node.diverged_timeline &&
                           node.seen.timeline == cluster.lineage.history.timeline;
    const bool before = node.diverged;
    if (verdict == HistoryVerdict::diverged) {
        node.diverged = node.diverged || cluster.decides();
    } else if (verdict == HistoryVerdict::follows || recovered) {
        node.diverged = false;
        node.diverged_timeline = 0;
    }
    cluster.epoch +=
        node.diverged != before && cluster.decides() ? 1 : 0; // a new epoch makes the supervisor save the state
}

} // namespace

void note_missed_wal(ClusterRecord &cluster) {
    for (int i = 0; i < cluster.size(); i++) {
        NodeRecord &node = cluster.at(i);
        NodeObservation seen;
        NodePosition position;
        if (node.server.status != NodeStatus::up) {
            node.missed_lsn = cluster.primary >= 0 && i != cluster.primary && node.checked ? cluster.lineage.history.lsn
                                                                                           : node.missed_lsn;
        } else if (i == cluster.primary || (cluster.shared.read_observation(i, seen) && seen.lsn >= node.missed_lsn) ||
                   (cluster.shared.read_position(i, position) && position.received_lsn >= node.missed_lsn)) {
            node.missed_lsn = 0;
        }
    }
}

// An earlier value may be from an older timeline, so the accepted position limits it.
bool note_stored_wal(ClusterRecord &cluster) {
    const AcceptedHistory &accepted = cluster.lineage.history;
    bool has_changed = false;
    for (int i = 0; i < cluster.size(); i++) {
        NodeRecord &node = cluster.at(i);
        NodePosition position;
        if (!cluster.shared.read_position(i, position)) {
            continue;
        }
        if (const int64_t until_us = i == cluster.primary ? monotonic_now_us() : position.received_until_us;
            until_us != 0) {
            node.complete_until_us = wall_now_us() - (monotonic_now_us() - until_us);
        }
        const bool is_up = node.server.status == NodeStatus::up;
        // While the standby is up, only its own answers count: the forecast compares the value with those.
        const bool counts =
            accepted.lsn != 0 && position.stored_timeline == accepted.timeline && (!is_up || position.lsn != 0);
        const uint64_t stored_lsn =
            i == cluster.primary ? 0
                                 : std::max(std::min(node.stored_lsn, accepted.lsn), counts ? position.stored_lsn : 0);
        has_changed = std::exchange(node.stored_lsn, stored_lsn) != stored_lsn || has_changed;
        node.has_stored_wal = is_up && position.timeline == accepted.timeline && position.stored_lsn >= stored_lsn;
    }
    return has_changed;
}

void compare_with_other_site(ClusterRecord &cluster) {
    const OtherSiteState site = cluster.is_standby_cluster ? cluster.shared.other_site_state() : OtherSiteState{};
    for (int i = 0; i < cluster.size(); i++) {
        NodeRecord &node = cluster.at(i);
        const bool is_compared = site.timeline != 0 && node.server.role == NodeRole::standby;
        const ServerHistory server = is_compared ? history_in_files(cluster, i) : ServerHistory{};
        node.is_past_fork = is_past_fork(site, server);
        if (cluster.is_standby_cluster && cluster.decides()) {
            // Only a former primary of this site can have commits that the other site never had.
            const bool has_followed = is_compared && server.timeline == site.timeline && !node.is_past_fork;
            const bool own_wal = !has_followed && (node.own_wal || node.was_primary);
            cluster.epoch += std::exchange(node.own_wal, own_wal) != own_wal ? 1 : 0; // makes the supervisor save
            node.missed_lsn = 0;
        }
    }
}

void note_left_behind(ClusterRecord &cluster) {
    for (int i = 0; i < cluster.size() && cluster.primary >= 0; i++) {
        NodeRecord &node = cluster.at(i);
        const bool is_up = node.server.status == NodeStatus::up;
        const bool has_current_wal =
            is_up && node.seen.receiving &&
            (node.seen.timeline == 0 || node.seen.timeline >= cluster.lineage.history.timeline);
        if (i == cluster.primary || cluster.find_id(node.last_followed) < 0 ||
            (has_current_wal && !node.is_left_behind)) {
            node.last_followed = cluster.id(cluster.primary);
        }
        const bool was_absent = node.is_left_behind || (node.checked && !is_up);
        const bool is_left_behind =
            was_absent && node.last_followed != cluster.id(cluster.primary) && node.last_followed != cluster.id(i);
        if (std::exchange(node.is_left_behind, is_left_behind) != is_left_behind) {
            cluster.save(Urgency::soon);
        }
    }
}

void find_diverged(ClusterRecord &cluster) {
    NodeObservation present;
    const bool checked = cluster.primary >= 0 && cluster.shared.read_observation(cluster.primary, present) &&
                         present.outcome == CheckOutcome::answered && !present.in_recovery;
    for (int i = 0; i < cluster.size(); i++) {
        NodeRecord &node = cluster.at(i);
        if (node.server.status != NodeStatus::up) {
            continue;
        }
        if (i == cluster.primary || cluster.is_duplicate(i) ||
            (node.server.role == NodeRole::primary && cluster.id(i) == cluster.lineage.history.successor())) {
            node.diverged = false;
            node.second_primary_since_us = 0;
        } else if (node.server.role == NodeRole::standby) {
            node.second_primary_since_us = 0;
            update_diverged(cluster, node);
        } else if (cluster.primary >= 0 && node.server.role == NodeRole::primary && !node.diverged &&
                   cluster.decides() && !cluster.is_standby_cluster) {
            node.second_primary_since_us =
                node.second_primary_since_us == 0 ? node.seen.last_check_us : node.second_primary_since_us;
            node.diverged = checked && present.last_check_us - present.last_duration_us > node.second_primary_since_us;
            cluster.epoch += node.diverged ? 1 : 0; // a new epoch makes the supervisor save the state
        }
        if (node.server.role == NodeRole::primary) {
            node.diverged_timeline = node.diverged ? node.seen.timeline : 0;
        }
    }
}

void note_unproven(ClusterRecord &cluster, std::span<const ClusterNode> all) {
    const AcceptedHistory &accepted = cluster.lineage.history;
    const bool is_open =
        cluster.primary < 0 && cluster.first_check_over && cluster.named_primary() < 0 && !cluster.is_standby_cluster;
    for (int i = 0; i < cluster.size(); i++) {
        NodeRecord &node = cluster.at(i);
        const ServerHistory &server = all[i].history;
        const bool is_unproven =
            is_open && judge_primary(all, cluster.lineage, i, false).verdict == Judgement::unproven;
        node.unproven_since = !is_unproven ? 0ns : node.unproven_since == 0ns ? cluster.clock() : node.unproven_since;
        if (cluster.is_standby_cluster) {
            continue; // see compare_with_other_site(cluster)
        }
        const std::pair before(node.diverged, node.own_wal);
        if (cluster.decides() && i != cluster.primary && node.server.status == NodeStatus::up) {
            // A primary that was set back writes other WAL than before, and passes the accepted position in time.
            const bool was_set_back = server.is_primary && server.timeline == accepted.timeline &&
                                      relate(accepted, server) == Relation::behind;
            node.diverged = node.diverged || was_set_back;
            node.own_wal = node.own_wal || was_set_back || has_own_wal(accepted, server);
        }
        node.own_wal = node.own_wal && node.diverged;
        cluster.epoch +=
            cluster.decides() && std::pair(node.diverged, node.own_wal) != before ? 1 : 0; // makes the supervisor save
    }
}

void end_probations(ClusterRecord &cluster) {
    const auto now = cluster.clock();
    const auto waits = [now](const NodeRecord &node) { return node.probation_ends_at > now; };
    const auto serves = [waits](const NodeRecord &node) {
        return !node.removed && node.admin_state == AdminState::in_service && node.server.status == NodeStatus::up &&
               node.server.role == NodeRole::standby && !waits(node);
    };
    if (std::ranges::none_of(cluster.nodes, serves)) {
        for (NodeRecord &node : cluster.nodes) {
            node.probation_ends_at = 0ns;
        }
    }
}

void update_behind_since(const ClusterRecord &cluster, NodeRecord &node, bool unconfirmed,
                         std::chrono::nanoseconds now) {
    // Without a primary, a standby cannot start to fall behind, and its reported timeline may be older than its data.
    const bool standby = node.server.role == NodeRole::standby && node.server.status == NodeStatus::up &&
                         node.published.id != cluster.id(cluster.primary);
    const bool older = node.seen.timeline != 0 && node.seen.timeline < cluster.lineage.history.timeline;
    node.has_received = node.has_received || (standby && node.seen.receiving);
    // A standby past its grace period stays behind until it receives WAL, even without a primary.
    const bool missed = node.behind_since != 0ns && now - node.behind_since >= kFollowGrace;
    const bool fed = node.seen.receiving && !(older && unconfirmed);
    const bool behind = standby && !fed && (missed || (cluster.primary >= 0 && (older || node.has_received)));
    node.behind_since = !behind ? 0ns : node.behind_since == 0ns ? now : node.behind_since;
}

bool update_former_primary(ClusterRecord &cluster, int index, NodeFault fault) {
    NodeRecord &node = cluster.at(index);
    const bool is_standby = node.seen.outcome == CheckOutcome::answered && node.seen.in_recovery;
    const bool has_written =
        fault == NodeFault::writable || (index == cluster.lineage.last_primary && cluster.last_leader() < 0);
    node.was_primary = !is_standby && fault != NodeFault::same_server && (node.was_primary || has_written);
    const bool is_former =
        cluster.recovers && node.was_primary && !node.removed && index != cluster.lineage.last_primary;
    if (std::exchange(node.published.former_primary, is_former) == is_former) {
        return false;
    }
    cluster.save(Urgency::soon);
    return true;
}

bool cascades(const ClusterRecord &cluster, int index) {
    const int primary = cluster.lineage.last_primary;
    // Another server may have answered at the primary's address.
    const bool is_ours = primary >= 0 && cluster.at(primary).published.fault == NodeFault::none &&
                         cluster.at(primary).server.role != NodeRole::standby;
    return cluster.at(index).has_cascaded ||
           (is_ours && cluster.at(index).seen.receiving &&
            is_cascading(last_answers(cluster.shared, index), last_answers(cluster.shared, primary)));
}

std::string_view why_not_overwritten(const ClusterRecord &cluster, int index) {
    if (cluster.at(index).is_past_fork) {
        return cluster.at(index).own_wal || cluster.last_leader() < 0
                   ? "the server may have commits that the other site never had"
                   : "";
    }
    ServerHistory server = cluster.server_history(index);
    // No health report announces that a standby has replayed more.
    if (NodeObservation seen;
        !server.is_primary && cluster.read_check(index, seen) && seen.server == cluster.at(index).seen.server) {
        server.lsn = std::max(server.lsn, seen.lsn);
    }
    return why_not_overwritten(cluster.lineage.history, server, cluster.at(index).own_wal);
}

const GivenUpTail *given_up_tail(const ClusterRecord &cluster, int index) {
    return find_tail(cluster.lineage.history, cluster.server_history(index).timeline);
}

} // namespace pgbalancer
