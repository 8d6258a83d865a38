#include "main/nodes/node_checks.h"

#include "common/log.h"
#include "shm/node_report.h"

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

// Returns the value for NodeSnapshot::server.
uint64_t server_of(const NodeSnapshot &node, const NodeObservation &seen) {
    const std::string_view address = seen.address.view().empty() ? node.hostname.view() : seen.address.view();
    return seen.server != 0 ? seen.server : SharedState::name_key(fmt::format("{}:{}", address, node.port));
}

// Called when another postmaster answers than before. At the same address and on the same timeline, that is usually a
// restart. What is known about a server must survive its restart, but does not hold for another server.
void on_other_server(ClusterRecord &cluster, int index, const NodeObservation &seen) {
    NodeRecord &node = cluster.at(index);
    const bool has_moved = !(seen.address == node.seen.address);
    const auto differ = [](uint64_t one, uint64_t other) { return one != 0 && other != 0 && one != other; };
    // Workers end the transactions on a replaced primary. So a new address alone is not enough: a server can have two.
    if ((has_moved && differ(seen.server, node.seen.server)) || differ(seen.timeline, node.seen.timeline) ||
        differ(seen.system_identifier, node.seen.system_identifier)) {
        node.published.moves++;
        node.published.epoch = ++cluster.epoch; // outdates the positions that were measured against this node
        if (!has_moved && !seen.in_recovery) {
            log_at(LogLevel::notice, "node {} ({}) now leads to another primary, on timeline {}", node.published.id,
                   node.address(), seen.timeline);
        }
    }
    if (has_moved) {
        log_at(LogLevel::notice, "node {} ({}) now leads to the server at {}", node.published.id, node.address(),
               seen.address.view());
        node.server = {};
        node.losses = 0;
        node.probation_ends_at = node.behind_since = 0ns;
        node.was_used = node.has_received = false;
    }
    // A diverged server may restart at a new address. It is then still on its timeline.
    const bool has_same_history = seen.timeline != 0 && seen.timeline == node.seen.timeline &&
                                  seen.system_identifier == node.seen.system_identifier;
    if ((has_moved && !has_same_history) || node.published.server == cluster.primary_server) {
        node.diverged = false;
        node.diverged_timeline = 0;
        node.second_primary_since_us = 0;
    }
}

// Handles a standby that answers again: detaches it if auto_failback is off, otherwise starts its probation.
void on_standby_returned(const ClusterRecord &cluster, NodeRecord &node) {
    if (!node.was_used || node.server.role != NodeRole::standby || node.admin_state != AdminState::in_service) {
        return;
    }
    if (!cluster.auto_failback && cluster.decides()) {
        node.admin_state = AdminState::detached;
        node.admin_reason = "the node was lost and is back, but auto_failback is off; attach the node to use it";
        return;
    }
    const auto wait = probation(node.losses, cluster.max_probation);
    node.probation_ends_at = wait == 0ms ? 0ns : cluster.clock() + wait;
}

} // namespace

void take_observation(ClusterRecord &cluster, int index, const NodeObservation &seen) {
    NodeRecord &node = cluster.at(index);
    const auto now = cluster.clock();
    if (seen.outcome != CheckOutcome::starting) {
        node.starting_since = 0ns;
    } else if (node.starting_since == 0ns) {
        node.starting_since = now;
    }
    if (seen.outcome == CheckOutcome::answered || seen.outcome == CheckOutcome::alive) {
        const uint64_t server = server_of(node.published, seen);
        const uint64_t former = std::exchange(node.published.server, server);
        if (former != 0 && former != server && !seen.many_servers) {
            on_other_server(cluster, index, seen);
        }
        cluster.is_outdated =
            cluster.is_outdated || former != server || node.published.many_servers != seen.many_servers;
        if (!std::exchange(node.published.many_servers, seen.many_servers) && seen.many_servers && !node.many_servers) {
            log_at(LogLevel::notice, "node {} ({}) leads to several standbys", node.published.id, node.address());
        }
    }
    const NodeView before = node.server;
    node.seen = seen;
    node.checked = true;
    node.server = decide_node(before, seen, traits_of(cluster, index));
    const bool was_up = before.status == NodeStatus::up;
    const bool is_up = node.server.status == NodeStatus::up;
    if (was_up && !is_up) {
        node.lost_monotonic_us = monotonic_now_us();
    }
    if (was_up != is_up && is_becoming_standby(cluster.shared, index)) {
        node.losses = 0; // the operation has stopped the server
    } else if (was_up && !is_up) {
        node.losses = now - node.up_since < cluster.max_probation ? node.losses + 1 : 1;
    } else if (!was_up && is_up) {
        node.up_since = now;
        if (!cluster.is_standby_cluster || index != cluster.lineage.last_primary) {
            on_standby_returned(cluster, node);
        }
    }
}

NodeTraits traits_of(const ClusterRecord &cluster, int index) {
    const NodeRecord &node = cluster.at(index);
    return {.always_primary = index == cluster.always_primary,
            .only_node = cluster.configured_node_count() == 1 && !cluster.is_standby_cluster,
            .starting_too_long =
                node.starting_since != 0ns && cluster.clock() - node.starting_since >= cluster.startup_grace};
}

bool awaits_check(const ClusterRecord &cluster, int index) {
    const NodeRecord &node = cluster.at(index);
    return !node.removed && node.role_set_us != 0 && node.seen.outcome == CheckOutcome::none;
}

} // namespace pgbalancer
