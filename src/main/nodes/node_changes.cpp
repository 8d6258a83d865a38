// node_changes.cpp: the changes of the node table that operations, operators and the other pgbalancers ask for.
#include "common/log.h"
#include "failover/conditions.h"
#include "main/nodes/cluster_report.h"
#include "main/nodes/lost_commits.h"
#include "main/nodes/node_faults.h"
#include "main/nodes/node_table.h"
#include "shm/names.h"
#include "shm/node_report.h"

#include <algorithm>
#include <cmath>
#include <fmt/core.h>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

constexpr double kMaxWeight = 1000000; // the same limit as for backend_weightN

std::string service_text(bool detached) { return detached ? "detached" : "in service"; }

// Returns the nodes that have commits which the server at `index` may lack, beginning with the last primary. If the
// last primary itself now has another cluster, as after pg_upgrade, its commits count as copied.
std::vector<int> nodes_with_more(const ClusterRecord &cluster, std::span<const ClusterNode> all, int index) {
    const AcceptedHistory &accepted = cluster.lineage.history;
    const ServerHistory &server = all[index].history;
    const int last = cluster.lineage.last_primary;
    const bool was_set_back = index == last && !is_foreign(accepted, server) &&
                              (cluster.at(index).diverged || relate(accepted, server) == Relation::behind);
    std::vector<int> nodes;
    if (was_set_back || (last >= 0 && last != index)) {
        nodes.push_back(last);
    }
    for (int i = 0; i < cluster.size(); i++) {
        const bool has_more =
            shows_more(accepted, all[i].history, server) ||
            (was_set_back && cluster.at(i).stored_lsn >= std::min(server.lsn + 1, last_record_end(accepted)));
        if (i != index && i != last && all[i].exists && has_more) {
            nodes.push_back(i);
        }
    }
    return nodes;
}

} // namespace

// ---- Operations ----
//
// An operation of another pgbalancer may concern a node that this configuration lacks. Its index is then -1, which
// promote(), recovered(), begin_restart() and end_restart() ignore.

void NodeTable::note_promotion(const PromotionEvent &event) {
    if (history_.apply(event)) {
        update_status();
    }
}

void NodeTable::choose_successor(int index, bool is_checked) {
    note_promotion({PromotionEvent::chosen, history_.choice_of(index, is_checked)});
}

// Sets a node's status and role, and discards the health checks that began before now.
void NodeTable::set_view(int index, NodeView view) {
    NodeRecord &node = cluster_.at(index);
    node.server = view;
    node.seen.outcome = CheckOutcome::none;
    node.role_set_us = wall_now_us();
    node.changed_at = cluster_.clock();
    node.starting_since = node.probation_ends_at = 0ns;
}

void NodeTable::promote(int index, int former) {
    if (index < 0) {
        return;
    }
    history_.take_position();
    history_.apply({PromotionEvent::accepted, {.node = cluster_.id(index)}});
    set_view(index,
             {.status = NodeStatus::up, .role = cluster_.is_standby_cluster ? NodeRole::standby : NodeRole::primary});
    cluster_.at(index).admin_state = AdminState::in_service;
    cluster_.at(index).diverged = false;
    if (former >= 0 && former != index) {
        cluster_.at(former).was_used = false; // its return as a standby does not count as a failback
        // The old primary is stopped by now, or must not be used until a health check has shown its role.
        if (cluster_.at(former).server == NodeView{.status = NodeStatus::up, .role = NodeRole::primary}) {
            set_view(former, {.status = NodeStatus::down, .role = NodeRole::standby});
        }
    }
    cluster_.first_check_over = true;
    cluster_.primary = index;
    cluster_.lineage.last_primary =
        cluster_.is_standby_cluster ? index : cluster_.lineage.last_primary; // a standby needs no further proof
    update_status();
}

void NodeTable::appoint_leader(uint64_t site) { cluster_.lineage.history.followed_site = site; }

void NodeTable::forget_history() {
    AcceptedHistory next =
        start_anew(cluster_.lineage.history, {.system_identifier = cluster_.lineage.history.system_identifier});
    next.is_standby_site = true;
    next.followed_site = cluster_.lineage.history.followed_site;
    history_.set_history(next);
    update_status();
}

void NodeTable::accept_history_of(int index) {
    if (cluster_.lineage.history.is_standby_site) {
        cluster_.lineage.history = advance_with_leader(cluster_.lineage.history, cluster_.server_history(index), true);
    }
}

void NodeTable::recovered(int index) {
    if (index < 0) {
        return;
    }
    cluster_.at(index).probation_ends_at = 0ns;
    cluster_.at(index).losses = 0;
    cluster_.at(index).last_followed = cluster_.id(cluster_.primary);
    cluster_.at(index).changed_at = cluster_.clock();
    update_status();
}

// Takes the node out of use only if it is in service, so that the end of the restart never undoes an operator's detach.
void NodeTable::begin_restart(int index) {
    if (index < 0) {
        return;
    }
    NodeRecord &node = cluster_.at(index);
    if (node.admin_state == AdminState::in_service) {
        node.admin_state = AdminState::restarting;
        node.admin_reason = "a restart of the server is in progress";
        update_status();
    }
}

void NodeTable::end_restart(int index, bool restarted) {
    if (index < 0 || cluster_.at(index).admin_state != AdminState::restarting) {
        return;
    }
    NodeRecord &node = cluster_.at(index);
    node.admin_state = AdminState::in_service;
    if (restarted) {
        set_view(index, {.status = NodeStatus::up, .role = NodeRole::standby});
        node.losses = 0;
    }
    update_status();
}

// ---- Operators ----

bool NodeTable::can_judge(int index, int64_t asked_us) const {
    const NodeRecord &node = cluster_.at(index);
    const NodeFault fault = node.published.fault;
    const bool is_joining =
        fault == NodeFault::not_following || fault == NodeFault::starved ||
        (node.server.status == NodeStatus::up && fault == NodeFault::none && has_empty_slot(cluster_.shared, index));
    if (node.server.status == NodeStatus::starting || cluster_.needs_check(index) || is_joining) {
        return false;
    }
    return (node.server.status == NodeStatus::up && fault == NodeFault::none) || !node.checked ||
           node.seen.last_check_us - node.seen.last_duration_us >= asked_us;
}

NodeAnswer NodeTable::attach(int index, bool force, bool asks_first) {
    NodeRecord &node = cluster_.at(index);
    const std::string name = fmt::format("node {}", node.published.id);
    if (node.admin_state == AdminState::in_service && node.published.status == NodeStatus::up) {
        return {.code = AnswerCode::done, .message = fmt::format("{} is in service", name)};
    }
    if (node.admin_state == AdminState::restarting) {
        return {.code = AnswerCode::conflict,
                .message = fmt::format("{} is being restarted, and returns to service afterwards", name)};
    }
    const AdminState before = node.admin_state;
    node.admin_state = AdminState::in_service;
    const auto refuse = [&](const std::string &why) {
        node.admin_state = before;
        return NodeAnswer{.code = AnswerCode::conflict, .message = fmt::format("{}: {}", name, why)};
    };
    const bool answers = node.server.status == NodeStatus::up;
    if (!answers && !force) {
        const std::string_view why = node.seen.last_error.view();
        return refuse(fmt::format("the server does not answer{}", why.empty() ? "" : fmt::format(": {}", why)));
    }
    // With force, the operator asserts that the standby was rebuilt. If it still diverges, health finds that again.
    if (force && node.server.role == NodeRole::standby &&
        cluster_.comparison_of(node).verdict == HistoryVerdict::same_number) {
        node.diverged = false;
    }
    const std::vector<ClusterNode> now = cluster_.members();
    // Choose the primary again first, because the attached node may be the returning primary.
    const NodeFault fault =
        fault_of(cluster_, index, now,
                 cluster_.is_standby_cluster
                     ? decide_standby_leader(now, cluster_.lineage, cluster_.last_leader(), cluster_.promotes)
                     : decide_primary(now, cluster_.lineage, cluster_.primary, cluster_.named_primary()));
    // The last check of a detached primary may be older than the accepted position. The next check then decides.
    const bool needs_proof = !force && before != AdminState::in_service && index == cluster_.lineage.last_primary &&
                             fault != NodeFault::none &&
                             judge_primary(now, cluster_.lineage, index, false).verdict == Judgement::unproven;
    if (!force && fault == NodeFault::none && has_empty_slot(cluster_.shared, index)) {
        return refuse("the standby does not stream, and its WAL is no longer kept; the node probably needs recovery");
    }
    std::string loss;
    if (!needs_proof && fault != NodeFault::none && fault != NodeFault::unsteady &&
        fault != NodeFault::refuses_logins) {
        // With force, an operator may declare this primary's data to be the cluster's, but only if there is no primary.
        if (!force || cluster_.primary >= 0 || node.server.role != NodeRole::primary || cluster_.is_standby_cluster) {
            return refuse(explain_fault(cluster_, index, fault));
        }
        loss = loss_by_attach(cluster_.shared, *this, index, nodes_with_more(cluster_, now, index));
        if (asks_first && !loss.empty()) {
            node.admin_state = before;
            return {.code = AnswerCode::loses_commits, .message = loss};
        }
        node.diverged = false;
        history_.set_history(start_anew(cluster_.lineage.history, now[index].history));
        cluster_.lineage.last_primary = index;
        // The operator overrules the servers that show more. They count again if they follow this primary.
        for (int i = 0; i < cluster_.size(); i++) {
            cluster_.at(i).diverged =
                cluster_.at(i).diverged || shows_more(cluster_.lineage.history, now[i].history, now[index].history);
            cluster_.at(i).missed_lsn = std::min(cluster_.at(i).missed_lsn, cluster_.lineage.history.lsn);
        }
    }
    node.probation_ends_at = 0ns;
    node.losses = 0;
    update_status();
    if (!loss.empty()) {
        const std::string message = fmt::format("{} is the primary; {}", name, loss);
        record_loss(cluster_.shared, index, message);
        return {.code = AnswerCode::done, .message = message};
    }
    return {.code = AnswerCode::done,
            .message = name + (!answers      ? " will be used when it answers"
                               : needs_proof ? " will be used when a check shows that it has all commits"
                               : fault == NodeFault::refuses_logins ? " will be used when it takes new connections"
                                                                    : " is in service")};
}

// Puts the node back in service without any check. If the node has a fault, its status shows that.
NodeAnswer NodeTable::enable(int index) {
    cluster_.at(index).admin_state = AdminState::in_service;
    update_status();
    const NodeSnapshot &published = cluster_.at(index).published;
    return {.code = AnswerCode::done, .message = fmt::format("node {} is {}", published.id, name_of(published.status))};
}

NodeAnswer NodeTable::detach(int index, std::chrono::seconds drain_timeout, bool force) {
    NodeRecord &node = cluster_.at(index);
    const std::string name = fmt::format("node {}", node.published.id);
    if (index == cluster_.primary && !force) {
        return {.code = AnswerCode::conflict,
                .message = fmt::format("{} is the {}: promote another node first, or use --force, which stops all {}",
                                       name, cluster_.is_standby_cluster ? "standby leader" : "primary",
                                       cluster_.is_standby_cluster ? "replication" : "writes")};
    }
    if (node.admin_state == AdminState::in_service || node.admin_state == AdminState::restarting ||
        (node.admin_state == AdminState::draining && (force || drain_timeout > 0s))) {
        const auto now = cluster_.clock();
        node.admin_state = force ? AdminState::detached : AdminState::draining;
        node.admin_reason = "detached by request";
        node.drain_timeout = drain_timeout;
        node.at_once = force;
        node.draining_since = now;
        node.drain_deadline = drain_timeout > 0s ? now + drain_timeout : 0ns;
        update_status();
    }
    return {.code = AnswerCode::done, .message = fmt::format("{} is {}", name, name_of(node.published.status))};
}

void NodeTable::forget_weight(NodeNumber id) {
    if (const int index = cluster_.find_id(id); index >= 0) {
        cluster_.at(index).weight.reset();
    }
}

NodeAnswer NodeTable::set_weight(int index, double weight, double &former) {
    NodeRecord &node = cluster_.at(index);
    former = node.published.weight;
    if (!std::isfinite(weight) || weight < 0 || weight > kMaxWeight) {
        return {.code = AnswerCode::invalid,
                .message = fmt::format("the weight must be a number from 0 to {}", weight_text(kMaxWeight))};
    }
    const std::string change = fmt::format("{} -> {}", weight_text(former), weight_text(weight));
    if (weight != former) {
        node.weight = weight;
        node.published.weight = weight;
        cluster_.epoch++;
        log_at(LogLevel::notice, "node {} ({}): weight {}", node.published.id, node.address(), change);
        announcer_.record(EventType::node_weight, index, change);
        announcer_.publish();
    }
    return {.code = AnswerCode::done, .message = fmt::format("node {}: weight {}", node.published.id, change)};
}

// ---- The other pgbalancers ----

void NodeTable::set_peer_role(PeerRole role) {
    if (cluster_.peer_role == role) {
        return;
    }
    // The last primary stays the primary until the pgbalancers agree on another.
    if (cluster_.peer_role == PeerRole::alone) {
        cluster_.agreed_primary = cluster_.lineage.last_primary;
    }
    cluster_.peer_role = role;
    if (cluster_.decides()) {
        forget_leaders_numbers();
    }
    update_status();
}

void NodeTable::forget_leaders_numbers() {
    history_.forget_leaders_numbers();
    for (NodeRecord &node : cluster_.nodes) {
        node.published.id_at_leader = kNoNodeNumber;
    }
    cluster_.is_outdated = true;
}

NodeTable::Adoption NodeTable::adopt(const SavedNodes &agreed) {
    Adoption adoption;
    cluster_.epoch = std::max(cluster_.epoch, agreed.epoch);
    forget_leaders_numbers();
    cluster_.lineage.is_lost = false;
    history_.adopt_history(agreed);
    synchronous_.adopt(agreed.promise);
    int primary = -1;
    for (const SavedNode &node : agreed.nodes) {
        const int index = cluster_.find(node);
        if (index < 0) {
            adoption.unknown_nodes.push_back(fmt::format("node {} ({}:{})", node.id, node.hostname, node.port));
            continue;
        }
        if (const NodeNumber here = cluster_.at(index).published.id; here != node.id && adoption.misnumbered.empty()) {
            adoption.misnumbered =
                fmt::format("{} is node {} in this configuration, but node {} in the leader's configuration",
                            cluster_.at(index).address(), here, node.id);
        }
        // Two of the leader's nodes may have one address.
        if (NodeNumber &there = cluster_.at(index).published.id_at_leader; there != cluster_.id(index)) {
            there = node.id;
        }
        primary = node.id == agreed.primary ? index : primary;
        adopt(index, node, adoption.changes);
    }
    // With a primary, the local health process has fresher samples.
    if (cluster_.primary < 0) {
        synchronous_.remember_standbys(agreed);
    }
    if (primary >= 0 && cluster_.lineage.last_primary >= 0 && primary != cluster_.lineage.last_primary) {
        adoption.changes.push_back(fmt::format("the primary is node {}, not node {}", cluster_.at(primary).published.id,
                                               cluster_.at(cluster_.lineage.last_primary).published.id));
    }
    agree(primary);
    update_status();
    announcer_.publish();
    return adoption;
}

void NodeTable::adopt(int index, const SavedNode &agreed, std::vector<std::string> &changes) {
    NodeRecord &node = cluster_.at(index);
    const std::string name = fmt::format("node {} ({})", node.published.id, node.address());
    const bool detached = node.admin_state == AdminState::draining || node.admin_state == AdminState::detached;
    if (detached != agreed.detached) {
        changes.push_back(fmt::format("{} is {}, not {}", name, service_text(agreed.detached), service_text(detached)));
        node.admin_state = !agreed.detached ? AdminState::in_service
                           : agreed.at_once ? AdminState::detached
                                            : AdminState::draining;
        node.admin_reason = "detached by request";
        node.drain_timeout = agreed.drain_timeout;
        node.at_once = agreed.at_once;
        node.draining_since = cluster_.clock();
        node.drain_deadline = agreed.drain_timeout > 0s ? node.draining_since + agreed.drain_timeout : 0ns;
        node.probation_ends_at = 0ns;
    } else if (detached && agreed.at_once) {
        node.admin_state = AdminState::detached;
    }
    node.diverged = agreed.diverged;
    node.own_wal = agreed.own_wal;
    if (cluster_.primary < 0) {
        node.missed_lsn = agreed.missed_wal && node.missed_lsn == 0 ? cluster_.lineage.history.lsn : node.missed_lsn;
    }
    node.weight = agreed.weight;
    const double weight = agreed.weight.value_or(node.configured_weight);
    if (node.published.weight != weight) {
        const std::string change = fmt::format("{} -> {}", weight_text(node.published.weight), weight_text(weight));
        changes.push_back(
            fmt::format("{} has the weight {}, not {}", name, weight_text(weight), weight_text(node.published.weight)));
        log_at(LogLevel::notice, "node {} ({}): weight {}", node.published.id, node.address(), change);
        node.published.weight = weight;
        cluster_.epoch++;
    }
}

void NodeTable::agree(int primary) {
    const bool is_new = primary >= 0 && primary != cluster_.agreed_primary;
    if (is_new ||
        (cluster_.promotion().stage == PromotionStage::promoted && cluster_.promotion().node == cluster_.id(primary))) {
        history_.apply({PromotionEvent::accepted, {.node = cluster_.id(primary)}});
    }
    if (!is_new) {
        return;
    }
    const int former = std::exchange(cluster_.agreed_primary, primary);
    cluster_.lineage.last_primary = primary;
    if (former >= 0) {
        promote(primary, former);
    } else {
        update_status();
    }
}

bool NodeTable::is_draining() const {
    return std::ranges::any_of(cluster_.nodes, [](const NodeRecord &node) {
        return !node.removed && node.admin_state == AdminState::draining;
    });
}

} // namespace pgbalancer
