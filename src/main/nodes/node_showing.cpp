// node_showing.cpp: publishes the node table in shared memory, the log, the history and the status file.
#include "common/clock.h"
#include "common/log.h"
#include "common/words.h"
#include "main/nodes/node_table.h"
#include "shm/names.h"

namespace pgbalancer {

namespace {

std::string cause_of(StandbyHindrance hindrance) {
    switch (hindrance) {
    case StandbyHindrance::no_source: return "its primary_conninfo is empty";
    case StandbyHindrance::other_source: return "its primary_conninfo does not point to the primary";
    case StandbyHindrance::slot_missing: return "the slot in its primary_slot_name does not exist on the primary";
    case StandbyHindrance::replay_waits: return "its replay is paused or delayed on an earlier timeline";
    case StandbyHindrance::wal_gone:
    case StandbyHindrance::unknown: break;
    }
    return "the cause is unknown; see that server's log";
}

} // namespace

std::string NodeTable::address_of(const NodeSnapshot &node) {
    return std::string(node.hostname.view()) + ":" + std::to_string(node.port);
}

std::string NodeTable::explain(int index, NodeFault fault) const {
    const Node &node = at(index);
    switch (fault) {
    case NodeFault::none: return {};
    case NodeFault::other_cluster:
        return "the server belongs to another cluster: its system identifier is " +
               std::to_string(node.seen.system_identifier) + ", not " + std::to_string(lineage_.system_identifier);
    case NodeFault::older_timeline:
        return "the server is on timeline " + std::to_string(node.seen.timeline) + ", but the cluster is on timeline " +
               std::to_string(lineage_.timeline) + "; the node needs recovery";
    case NodeFault::starved:
        return "the standby has stopped receiving WAL, and its data is getting stale: " +
               cause_of(history_of(node).hindrance);
    case NodeFault::not_following:
        return "the standby does not follow the primary: " + cause_of(history_of(node).hindrance);
    case NodeFault::diverged: return "the standby has diverged from the primary's history; the node needs recovery";
    case NodeFault::once_diverged:
        return "the server has diverged from the primary's history, and has not followed the primary since; the node "
               "needs recovery";
    case NodeFault::wal_gone: return "the primary has removed WAL that this standby lacks; the node needs recovery";
    case NodeFault::second_primary:
        if (leader_ >= 0 && leader_ != primary_) {
            return "the server runs as a primary, but Patroni's leader is node " + std::to_string(at(leader_).shown.id);
        }
        return primary_ < 0 ? "the server runs as a primary, but is not the primary that was lost; recover the node, "
                              "or attach it with --force"
                            : "the server runs as a second primary, but writes go to node " +
                                  std::to_string(at(primary_).shown.id) + "; this node needs recovery";
    case NodeFault::unsteady:
        return "the node was lost " + std::to_string(node.losses) +
               " times recently, and returns to service after it has stayed up for " +
               std::to_string(
                   std::chrono::duration_cast<std::chrono::seconds>(probation(node.losses, longest_probation_))
                       .count()) +
               " s";
    case NodeFault::refuses_logins: return std::string(node.seen.last_error.view());
    }
    return {};
}

// Updates the node's snapshot, and logs and records the change. Returns true if the snapshot must be published again.
// `reason` says why a server that may be healthy is not used.
bool NodeTable::show(int index, NodeStatus status, const std::string &reason, bool refuses_logins) {
    Node &node = at(index);
    NodeSnapshot &shown = node.shown;
    const NodeSnapshot before = shown;
    shown.status = status;
    shown.role = decide_role(node.server, primary_ >= 0 && primary_ != index);
    node.was_used = node.was_used || status == NodeStatus::up;
    if (!reason.empty()) {
        const bool recoverable = reason.ends_with("needs recovery") && primary_ >= 0 && leader_ < 0;
        const std::string hint = recoverable ? " (pgbalancer ctl recover " + std::to_string(shown.id) + ")" : "";
        shown.last_error.set(shortened(reason + hint, shown.last_error.kMost));
    } else if (node.seen.outcome != ProbeOutcome::none) {
        shown.last_error = node.seen.last_error;
    }
    shown.address = node.seen.address;
    shown.refuses_logins = refuses_logins;
    const bool new_text = !(shown.last_error == before.last_error);
    if (status == before.status && shown.role == before.role && !new_text &&
        shown.refuses_logins == before.refuses_logins) {
        return !(shown.address == before.address);
    }
    const bool good = shown.is_used() && !shown.refuses_logins;
    const bool changed = status != before.status || shown.role != before.role;
    const bool recovers = before.refuses_logins && !shown.refuses_logins;
    const bool split_brain = status == NodeStatus::quarantined && shown.role == NodeRole::primary;
    if (changed || recovers || !good) {
        log_at(split_brain ? LogLevel::error
               : good      ? LogLevel::notice
                           : LogLevel::warning,
               "{}node {} ({}) is {}, {}{}{}", split_brain ? "SPLIT BRAIN: " : "", shown.id, address_of(shown),
               name_of(status).data(), shown.role == NodeRole::unknown ? "role unknown" : name_of(shown.role).data(),
               good ? "" : ": ", good ? "" : shown.last_error.bytes);
    }
    if (!changed) {
        return true;
    }
    shown.epoch = ++epoch_;
    if (status != before.status) {
        shown.last_status_change_us = wall_now_us();
        std::string text = std::string(name_of(before.status)) + " -> " + std::string(name_of(status));
        record(EventType::node_status, index, good ? text : text + ": " + shown.last_error.bytes);
    }
    if (shown.role != before.role) {
        record(EventType::node_role, index,
               std::string(name_of(before.role)) + " -> " + std::string(name_of(shown.role)));
    }
    return true;
}

void NodeTable::publish() {
    std::vector<NodeSnapshot> snapshots;
    for (const Node &node : nodes_) {
        snapshots.push_back(node.shown);
    }
    shared_.publish_nodes(snapshots, primary_);
}

void NodeTable::record(EventType type, int index, const std::string &text, int old_primary) {
    Event event;
    event.type = type;
    event.node = index;
    event.old_primary = old_primary;
    event.epoch = epoch_;
    event.time_us = wall_now_us();
    event.text.set(shortened(text, event.text.kMost));
    shared_.append_event(event);
}

std::string NodeTable::description() const {
    std::string text;
    for (const Node &node : nodes_) {
        if (node.removed) {
            continue;
        }
        text += "node " + std::to_string(node.shown.id) + ": " + address_of(node.shown) + " " +
                std::string(name_of(node.shown.status)) + ", " +
                (node.shown.role == NodeRole::unknown ? "role unknown" : std::string(name_of(node.shown.role)));
        if ((!node.shown.is_used() || node.shown.refuses_logins) && !node.shown.last_error.view().empty()) {
            text += ": " + std::string(node.shown.last_error.view());
        }
        text += "\n";
    }
    return text;
}

} // namespace pgbalancer
