#include "main/nodes/node_announcer.h"

#include "common/log.h"
#include "common/text.h"
#include "pgclient/server_text.h"
#include "shm/names.h"
#include "shm/node_report.h"

#include <fmt/core.h>

namespace pgbalancer {

namespace {

std::string_view role_text(const NodeSnapshot &node) {
    return node.role == NodeRole::unknown ? "role unknown" : role_name(node);
}

// Returns true if the node is published in the primary's role. Like a primary, a lost leader has it until its
// replacement.
bool is_standby_leader(const ClusterRecord &cluster, int index, NodeStatus status) {
    const bool is_lost = cluster.primary < 0 && index == cluster.last_leader() && cluster.at(index).checked &&
                         status != NodeStatus::up && status != NodeStatus::quarantined &&
                         cluster.at(index).server.role != NodeRole::primary;
    return cluster.is_standby_cluster && (index == cluster.primary || is_lost);
}

} // namespace

bool NodeAnnouncer::update_snapshot(int index, NodeStatus status, const std::string &reason, bool refuses_logins) {
    NodeRecord &node = cluster_.at(index);
    NodeSnapshot &published = node.published;
    const NodeSnapshot before = published;
    published.status = status;
    published.standby_leader = is_standby_leader(cluster_, index, status);
    published.role = published.standby_leader
                         ? NodeRole::primary
                         : decide_role(node.server, cluster_.primary >= 0 && cluster_.primary != index);
    const bool has_new_role = role_name(published) != role_name(before);
    node.was_used = node.was_used || status == NodeStatus::up;
    if (!reason.empty()) {
        const bool recoverable = reason.ends_with("needs recovery") &&
                                 (cluster_.primary >= 0 || cluster_.is_standby_cluster) && cluster_.leader < 0;
        const std::string hint = recoverable ? fmt::format(" (bctl nodes recover {})", published.id) : "";
        published.last_error.set(shortened(reason + hint, published.last_error.kMaxBytes));
    } else if (node.seen.outcome != CheckOutcome::none) {
        published.last_error.set(plain_refusal(node.seen.last_error.view()));
    }
    published.address = node.seen.address;
    published.name_has_moved = node.seen.name_has_moved;
    published.refuses_logins = refuses_logins;
    const bool new_text = !(published.last_error == before.last_error);
    // Beside a primary, a second one is a split brain only if a later check still finds the first
    // (find_diverged(cluster_)).
    const bool is_harmless =
        published.fault == NodeFault::same_server ||
        (published.fault == NodeFault::writable && (cluster_.shared.hold() & kHoldSwitchover) != 0);
    const bool is_unproven = published.fault == NodeFault::second_primary && cluster_.primary >= 0 && !node.diverged;
    const bool split_brain = status == NodeStatus::quarantined && published.role == NodeRole::primary && !is_harmless &&
                             !is_unproven && published.fault != NodeFault::unproven && !cluster_.is_standby_cluster &&
                             (cluster_.primary >= 0 || published.fault != NodeFault::other_cluster) &&
                             !(index == cluster_.lineage.last_primary && published.fault == NodeFault::second_primary);
    const bool is_new_split = !std::exchange(node.split_brain_logged, split_brain) && split_brain;
    if (status == before.status && !has_new_role && !new_text && !is_new_split &&
        published.refuses_logins == before.refuses_logins) {
        return !(published.address == before.address) || published.name_has_moved != before.name_has_moved;
    }
    const bool good = published.is_used() && !published.refuses_logins;
    const bool changed = status != before.status || has_new_role;
    // The server of a machine that joins a site cannot answer before it has a copy of the data.
    const bool is_new = node.is_guarded && index != cluster_.lineage.last_primary && !node.was_used &&
                        !node.was_primary && node.stored_lsn == 0 && node.server.role == NodeRole::unknown &&
                        node.server.status != NodeStatus::up;
    const bool recovers = before.refuses_logins && !published.refuses_logins;
    if (is_unproven && status == NodeStatus::quarantined) {
        log_at(LogLevel::warning, "node {} ({}) runs as a primary; checking whether node {} is still the primary",
               published.id, node.address(), cluster_.id(cluster_.primary));
    } else if (changed || recovers || (!good && !is_becoming_standby(cluster_.shared, index))) {
        log_at(split_brain                     ? LogLevel::error
               : good || is_harmless || is_new ? LogLevel::notice
                                               : LogLevel::warning,
               "{}node {} ({}) is {}, {}{}{}", split_brain ? "SPLIT BRAIN: " : "", published.id, node.address(),
               name_of(status), role_text(published), good || published.last_error.view().empty() ? "" : ": ",
               good ? "" : published.last_error.bytes);
    }
    if (!changed) {
        return true;
    }
    published.epoch = ++cluster_.epoch;
    if (status != before.status) {
        published.last_status_change_us = wall_now_us();
        std::string text = fmt::format("{} -> {}", name_of(before.status), name_of(status));
        record(EventType::node_status, index, good ? text : fmt::format("{}: {}", text, published.last_error.bytes));
    }
    if (has_new_role) {
        record(EventType::node_role, index, fmt::format("{} -> {}", role_name(before), role_name(published)));
    }
    return true;
}

void NodeAnnouncer::record(EventType type, int index, const std::string &text, int old_primary) {
    Event event = new_event(type, shortened(text, decltype(Event::text)::kMaxBytes));
    event.node = index;
    event.old_primary = old_primary;
    event.epoch = cluster_.epoch;
    cluster_.shared.append_event(event);
}

void NodeAnnouncer::publish() {
    std::vector<NodeSnapshot> snapshots;
    snapshots.reserve(cluster_.nodes.size());
    for (const NodeRecord &node : cluster_.nodes) {
        snapshots.push_back(node.published);
    }
    cluster_.shared.publish_nodes(snapshots, cluster_.primary);
}

void NodeAnnouncer::report_primary() {
    const int reported = std::exchange(reported_primary_, cluster_.primary);
    former_primary_ = reported >= 0 ? reported : former_primary_;
    const std::string text = cluster_.primary < 0 ? "none" : cluster_.at(cluster_.primary).address();
    const bool takes_over = cluster_.lineage.history.is_standby_site && names_node(cluster_.promotion().node) &&
                            !cluster_.is_standby_cluster;
    const bool planned = (cluster_.shared.hold() & (kHoldSwitchover | kHoldRestart)) != 0 || takes_over ||
                         (reported >= 0 && cluster_.at(reported).admin_state != AdminState::in_service);
    log_at(cluster_.primary < 0 && !planned ? LogLevel::error : LogLevel::notice, "the {} is now: {}",
           cluster_.is_standby_cluster ? "standby leader" : "primary", text);
    record(EventType::primary_changed, cluster_.primary, text, former_primary_);
}

std::string NodeAnnouncer::description() const {
    std::string text;
    for (const NodeRecord &node : cluster_.nodes) {
        if (node.removed) {
            continue;
        }
        text += fmt::format("node {}: {} {}, {}", node.published.id, node.address(), name_of(node.published.status),
                            role_text(node.published));
        if ((!node.published.is_used() || node.published.refuses_logins) && !node.published.last_error.view().empty()) {
            text += fmt::format(": {}", node.published.last_error.view());
        }
        text += "\n";
    }
    return text;
}

} // namespace pgbalancer
