// node_changes.cpp: the changes of the node table that operations, operators and the other pgbalancers ask for, and how
// every change is published: in shared memory, the log, the history and the status file.
#include "common/clock.h"
#include "common/log.h"
#include "common/text.h"
#include "failover/conditions.h"
#include "ipc/operation_hints.h"
#include "main/nodes/cluster_report.h"
#include "main/nodes/lost_commits.h"
#include "main/nodes/node_table.h"
#include "pgclient/server_text.h"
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

std::string_view role_text(const NodeSnapshot &node) {
    return node.role == NodeRole::unknown ? "role unknown" : role_name(node);
}

std::string cause_of(StreamingProblem hindrance, const SharedState &shared, int node) {
    switch (hindrance) {
    case StreamingProblem::no_source: return "its primary_conninfo is empty";
    case StreamingProblem::other_source: return "its primary_conninfo does not point to the primary";
    case StreamingProblem::slot_missing: return "the slot in its primary_slot_name does not exist on the primary";
    case StreamingProblem::replay_waits: return "its replay is paused or delayed on an earlier timeline";
    case StreamingProblem::wal_gone:
    case StreamingProblem::unknown: break;
    }
    const std::string user = other_user_of_slot(shared, node);
    return user.empty() ? "the cause is unknown; see that server's log"
                        : fmt::format("\"{}\" uses its slot; clear primary_slot_name on that server", user);
}

} // namespace

// ---- Operations ----
//
// An operation of another pgbalancer may concern a node that this configuration lacks. Its index is then -1, which
// promote(), recovered(), begin_restart() and end_restart() ignore.

// Sets a node's status and role, and discards the health checks that began before now.
void NodeTable::set_view(int index, NodeView view) {
    Node &node = at(index);
    node.server = view;
    node.seen.outcome = CheckOutcome::none;
    node.role_set_us = wall_now_us();
    node.changed_at = clock_();
    node.starting_since = node.probation_ends_at = 0ns;
}

void NodeTable::promote(int index, int former) {
    if (index < 0) {
        return;
    }
    take_position();
    apply({PromotionEvent::accepted, {.node = id(index)}});
    set_view(index, {.status = NodeStatus::up, .role = is_standby_cluster_ ? NodeRole::standby : NodeRole::primary});
    at(index).admin_state = AdminState::in_service;
    at(index).diverged = false;
    if (former >= 0 && former != index) {
        at(former).was_used = false; // its return as a standby does not count as a failback
        // The old primary is stopped by now, or must not be used until a health check has shown its role.
        if (at(former).server == NodeView{.status = NodeStatus::up, .role = NodeRole::primary}) {
            set_view(former, {.status = NodeStatus::down, .role = NodeRole::standby});
        }
    }
    first_check_over_ = true;
    primary_ = index;
    lineage_.last_primary = is_standby_cluster_ ? index : lineage_.last_primary; // a standby needs no further proof
    update_status();
}

void NodeTable::recovered(int index) {
    if (index < 0) {
        return;
    }
    at(index).probation_ends_at = 0ns;
    at(index).losses = 0;
    at(index).last_followed = id(primary_);
    at(index).changed_at = clock_();
    update_status();
}

// Takes the node out of use only if it is in service, so that the end of the restart never undoes an operator's detach.
void NodeTable::begin_restart(int index) {
    if (index < 0) {
        return;
    }
    Node &node = at(index);
    if (node.admin_state == AdminState::in_service) {
        node.admin_state = AdminState::restarting;
        node.admin_reason = "a restart of the server is in progress";
        update_status();
    }
}

void NodeTable::end_restart(int index, bool restarted) {
    if (index < 0 || at(index).admin_state != AdminState::restarting) {
        return;
    }
    Node &node = at(index);
    node.admin_state = AdminState::in_service;
    if (restarted) {
        set_view(index, {.status = NodeStatus::up, .role = NodeRole::standby});
        node.losses = 0;
    }
    update_status();
}

// ---- Operators ----

bool NodeTable::can_judge(int index, int64_t asked_us) const {
    const Node &node = at(index);
    const NodeFault fault = node.published.fault;
    const bool is_joining =
        fault == NodeFault::not_following || fault == NodeFault::starved ||
        (node.server.status == NodeStatus::up && fault == NodeFault::none && has_empty_slot(shared_, index));
    if (node.server.status == NodeStatus::starting || needs_check(index) || is_joining) {
        return false;
    }
    return (node.server.status == NodeStatus::up && fault == NodeFault::none) || !node.checked ||
           node.seen.last_check_us - node.seen.last_duration_us >= asked_us;
}

NodeAnswer NodeTable::attach(int index, bool force, bool asks_first) {
    Node &node = at(index);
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
    if (force && node.server.role == NodeRole::standby && comparison_of(node).verdict == HistoryVerdict::same_number) {
        node.diverged = false;
    }
    const std::vector<ClusterNode> now = members();
    // Choose the primary again first, because the attached node may be the returning primary.
    const NodeFault fault =
        fault_of(index, now,
                 is_standby_cluster_ ? decide_standby_leader(now, lineage_, last_leader(), promotes_)
                                     : decide_primary(now, lineage_, primary_, named_primary()));
    // The last check of a detached primary may be older than the accepted position. The next check then decides.
    const bool needs_proof = !force && before != AdminState::in_service && index == lineage_.last_primary &&
                             fault != NodeFault::none &&
                             judge_primary(now, lineage_, index, false).verdict == Judgement::unproven;
    if (!force && fault == NodeFault::none && has_empty_slot(shared_, index)) {
        return refuse("the standby does not stream, and its WAL is no longer kept; the node probably needs recovery");
    }
    std::string loss;
    if (!needs_proof && fault != NodeFault::none && fault != NodeFault::unsteady &&
        fault != NodeFault::refuses_logins) {
        // With force, an operator may declare this primary's data to be the cluster's, but only if there is no primary.
        if (!force || primary_ >= 0 || node.server.role != NodeRole::primary || is_standby_cluster_) {
            return refuse(explain(index, fault));
        }
        loss = loss_by_attach(shared_, *this, index, nodes_with_more(now, index));
        if (asks_first && !loss.empty()) {
            node.admin_state = before;
            return {.code = AnswerCode::loses_commits, .message = loss};
        }
        node.diverged = false;
        set_history(start_anew(lineage_.history, now[index].history));
        lineage_.last_primary = index;
        // The operator overrules the servers that show more. They count again if they follow this primary.
        for (int i = 0; i < size(); i++) {
            at(i).diverged = at(i).diverged || shows_more(lineage_.history, now[i].history, now[index].history);
            at(i).missed_lsn = std::min(at(i).missed_lsn, lineage_.history.lsn);
        }
    }
    node.probation_ends_at = 0ns;
    node.losses = 0;
    update_status();
    if (!loss.empty()) {
        const std::string message = fmt::format("{} is the primary; {}", name, loss);
        record_loss(shared_, index, message);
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
    at(index).admin_state = AdminState::in_service;
    update_status();
    const NodeSnapshot &published = at(index).published;
    return {.code = AnswerCode::done, .message = fmt::format("node {} is {}", published.id, name_of(published.status))};
}

NodeAnswer NodeTable::detach(int index, std::chrono::seconds drain_timeout, bool force) {
    Node &node = at(index);
    const std::string name = fmt::format("node {}", node.published.id);
    if (index == primary_ && !force) {
        return {.code = AnswerCode::conflict,
                .message = fmt::format("{} is the {}: promote another node first, or use --force, which stops all {}",
                                       name, is_standby_cluster_ ? "standby leader" : "primary",
                                       is_standby_cluster_ ? "replication" : "writes")};
    }
    if (node.admin_state == AdminState::in_service || node.admin_state == AdminState::restarting ||
        (node.admin_state == AdminState::draining && (force || drain_timeout > 0s))) {
        const auto now = clock_();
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
    if (const int index = find_id(id); index >= 0) {
        at(index).weight.reset();
    }
}

NodeAnswer NodeTable::set_weight(int index, double weight, double &former) {
    Node &node = at(index);
    former = node.published.weight;
    if (!std::isfinite(weight) || weight < 0 || weight > kMaxWeight) {
        return {.code = AnswerCode::invalid,
                .message = fmt::format("the weight must be a number from 0 to {}", weight_text(kMaxWeight))};
    }
    const std::string change = fmt::format("{} -> {}", weight_text(former), weight_text(weight));
    if (weight != former) {
        node.weight = weight;
        node.published.weight = weight;
        epoch_++;
        log_at(LogLevel::notice, "node {} ({}): weight {}", node.published.id, address_of(node.published), change);
        record(EventType::node_weight, index, change);
        publish();
    }
    return {.code = AnswerCode::done, .message = fmt::format("node {}: weight {}", node.published.id, change)};
}

// ---- The other pgbalancers ----

void NodeTable::set_peer_role(PeerRole role) {
    if (peer_role_ == role) {
        return;
    }
    // The last primary stays the primary until the pgbalancers agree on another.
    if (peer_role_ == PeerRole::alone) {
        agreed_primary_ = lineage_.last_primary;
    }
    peer_role_ = role;
    if (decides()) {
        forget_leaders_numbers();
    }
    update_status();
}

void NodeTable::forget_leaders_numbers() {
    agreed_nodes_.clear();
    for (Node &node : nodes_) {
        node.published.id_at_leader = kNoNodeNumber;
    }
    is_outdated_ = true;
}

// Matches by address, because a node's number, configured or assigned by discovery, may differ between pgbalancers.
int NodeTable::find(const SavedNode &node) const {
    const auto is_there = [&](int index) {
        return index >= 0 && !at(index).removed && at(index).published.port == node.port &&
               at(index).published.hostname.view() == node.hostname;
    };
    if (const int index = find_id(node.id); is_there(index)) {
        return index;
    }
    for (int index = 0; index < size(); index++) {
        if (is_there(index)) {
            return index;
        }
    }
    return -1;
}

int NodeTable::present_index(int index) const {
    const NodeSnapshot &node = at(index).published;
    const int found = find({.id = node.id, .hostname = std::string(node.hostname.view()), .port = node.port});
    return found < 0 ? index : found;
}

// Returns the number here of the server that has `number` in another configuration: the leader's, or an earlier one. If
// no node has its address, it counts as moved and keeps its number, unless another known server has that (none).
NodeNumber NodeTable::own_number(NodeNumber number, std::span<const SavedNode> other) const {
    const auto node = std::ranges::find(other, number, &SavedNode::id);
    if (node == other.end()) {
        return number;
    }
    if (const int index = find(*node); index >= 0) {
        return id(index);
    }
    const auto has_the_number = [this, number](const SavedNode &known) { return id(find(known)) == number; };
    return std::ranges::any_of(other, has_the_number) ? kNoNodeNumber : number;
}

NodeTable::Adoption NodeTable::adopt(const SavedNodes &agreed) {
    Adoption adoption;
    epoch_ = std::max(epoch_, agreed.epoch);
    forget_leaders_numbers();
    lineage_.is_lost = false;
    adopt_history(agreed);
    promise_ = stored_promise_ = agreed.promise;
    begin_revision();
    int primary = -1;
    for (const SavedNode &node : agreed.nodes) {
        const int index = find(node);
        if (index < 0) {
            adoption.unknown_nodes.push_back(fmt::format("node {} ({}:{})", node.id, node.hostname, node.port));
            continue;
        }
        if (const NodeNumber here = at(index).published.id; here != node.id && adoption.misnumbered.empty()) {
            adoption.misnumbered =
                fmt::format("{} is node {} in this configuration, but node {} in the leader's configuration",
                            address_of(at(index).published), here, node.id);
        }
        // Two of the leader's nodes may have one address.
        if (NodeNumber &there = at(index).published.id_at_leader; there != id(index)) {
            there = node.id;
        }
        primary = node.id == agreed.primary ? index : primary;
        adopt(index, node, adoption.changes);
    }
    // With a primary, the local health process has fresher samples.
    if (primary_ < 0) {
        remember_standbys(agreed);
    }
    if (primary >= 0 && lineage_.last_primary >= 0 && primary != lineage_.last_primary) {
        adoption.changes.push_back(fmt::format("the primary is node {}, not node {}", at(primary).published.id,
                                               at(lineage_.last_primary).published.id));
    }
    agree(primary);
    update_status();
    publish();
    return adoption;
}

void NodeTable::adopt(int index, const SavedNode &agreed, std::vector<std::string> &changes) {
    Node &node = at(index);
    const std::string name = fmt::format("node {} ({})", node.published.id, address_of(node.published));
    const bool detached = node.admin_state == AdminState::draining || node.admin_state == AdminState::detached;
    if (detached != agreed.detached) {
        changes.push_back(fmt::format("{} is {}, not {}", name, service_text(agreed.detached), service_text(detached)));
        node.admin_state = !agreed.detached ? AdminState::in_service
                           : agreed.at_once ? AdminState::detached
                                            : AdminState::draining;
        node.admin_reason = "detached by request";
        node.drain_timeout = agreed.drain_timeout;
        node.at_once = agreed.at_once;
        node.draining_since = clock_();
        node.drain_deadline = agreed.drain_timeout > 0s ? node.draining_since + agreed.drain_timeout : 0ns;
        node.probation_ends_at = 0ns;
    } else if (detached && agreed.at_once) {
        node.admin_state = AdminState::detached;
    }
    node.diverged = agreed.diverged;
    node.own_wal = agreed.own_wal;
    if (primary_ < 0) {
        node.missed_lsn = agreed.missed_wal && node.missed_lsn == 0 ? lineage_.history.lsn : node.missed_lsn;
    }
    node.weight = agreed.weight;
    const double weight = agreed.weight.value_or(node.configured_weight);
    if (node.published.weight != weight) {
        const std::string change = fmt::format("{} -> {}", weight_text(node.published.weight), weight_text(weight));
        changes.push_back(
            fmt::format("{} has the weight {}, not {}", name, weight_text(weight), weight_text(node.published.weight)));
        log_at(LogLevel::notice, "node {} ({}): weight {}", node.published.id, address_of(node.published), change);
        node.published.weight = weight;
        epoch_++;
    }
}

void NodeTable::agree(int primary) {
    const bool is_new = primary >= 0 && primary != agreed_primary_;
    if (is_new || (promotion().stage == PromotionStage::promoted && promotion().node == id(primary))) {
        apply({PromotionEvent::accepted, {.node = id(primary)}});
    }
    if (!is_new) {
        return;
    }
    const int former = std::exchange(agreed_primary_, primary);
    lineage_.last_primary = primary;
    if (former >= 0) {
        promote(primary, former);
    } else {
        update_status();
    }
}

bool NodeTable::is_draining() const {
    return std::ranges::any_of(
        nodes_, [](const Node &node) { return !node.removed && node.admin_state == AdminState::draining; });
}

int NodeTable::nominee() const {
    const bool is_promoted = promotion().stage == PromotionStage::promoted && named_primary() < 0;
    return is_promoted ? find_id(promotion().node) : preferred_;
}

// ---- Publishing ----

std::string NodeTable::address_of(const NodeSnapshot &node) {
    return fmt::format("{}:{}", node.hostname.view(), node.port);
}

std::string NodeTable::explain(int index, NodeFault fault) const {
    const Node &node = at(index);
    switch (fault) {
    case NodeFault::none: return {};
    case NodeFault::other_cluster:
        return fmt::format("the server belongs to another cluster: its system identifier is {}, not {}",
                           node.seen.system_identifier, lineage_.history.system_identifier);
    case NodeFault::older_timeline:
        return fmt::format("the server is on timeline {}, but the cluster is on timeline {}; the node needs recovery",
                           node.seen.timeline, lineage_.history.timeline);
    case NodeFault::starved:
        return fmt::format("the standby has stopped receiving WAL, and its data is getting stale: {}",
                           cause_of(comparison_of(node).hindrance, shared_, index));
    case NodeFault::not_following:
        return fmt::format("the standby does not follow the primary: {}",
                           cause_of(comparison_of(node).hindrance, shared_, index));
    case NodeFault::diverged: return "the standby has diverged from the primary's history; the node needs recovery";
    case NodeFault::once_diverged:
        return "the server has diverged from the primary's history, and has not followed the primary since; the node "
               "needs recovery";
    case NodeFault::wal_gone: return "the primary has removed WAL that this standby lacks; the node needs recovery";
    case NodeFault::second_primary:
        if (leader_ >= 0 && leader_ != primary_) {
            return fmt::format("the server runs as a primary, but Patroni's leader is node {}",
                               at(leader_).published.id);
        }
        return primary_ < 0
                   ? explain_unproven(index)
                   : fmt::format(
                         "the server runs as a second primary, but writes go to node {}; this node needs recovery",
                         at(primary_).published.id);
    case NodeFault::unproven: return explain_unproven(index);
    case NodeFault::writable:
        if ((shared_.hold() & kHoldSwitchover) != 0) {
            return "the primary is being made a standby";
        }
        return "the server runs as a primary, but this is a standby cluster; run \"bctl site follow\" to make it a "
               "standby, or \"bctl site take-over\" to let this site take writes";
    case NodeFault::past_fork: return "the standby has WAL that the other site has given up; the node needs recovery";
    case NodeFault::unsteady:
        return fmt::format(
            "the node was lost {} times recently, and returns to service after it has stayed up for {} s", node.losses,
            probation(node.losses, max_probation_) / 1s);
    case NodeFault::refuses_logins: return plain_refusal(node.seen.last_error.view());
    case NodeFault::same_server:
        return fmt::format("the host name leads to {}; the node is used when it leads to a standby",
                           node.many_servers ? "a primary, but has the flag MANY_SERVERS" : "the primary");
    }
    return {};
}

// Says why the node is not used. Returns an empty text if the health check's error says that.
std::string NodeTable::reason_of(int index, NodeStatus status) const {
    const Node &node = at(index);
    std::string reason = status == NodeStatus::quarantined ? explain(index, node.published.fault)
                         : is_taken_out(status)            ? node.admin_reason
                                                           : std::string();
    // Without a primary, a former one may be the best server that is left.
    if (primary_ < 0 || status == NodeStatus::up) {
        return reason;
    }
    if (is_becoming_standby(shared_, index) && (node.published.former_primary || reason.empty())) {
        return node.published.former_primary ? "former primary, which is being made a standby"
                                             : "the node is being recovered";
    }
    if (!node.published.former_primary) {
        return reason;
    }
    if (status == NodeStatus::quarantined) {
        const bool is_foreign = node.published.fault == NodeFault::other_cluster;
        return fmt::format("former primary; {}{}", reason,
                           is_foreign ? "; with an empty data directory, the node needs recovery" : "");
    }
    Operation last;
    const bool was_handed_over = shared_.read_operation(shared_.last_operation(), last) && last.old_primary == index &&
                                 last.message.view().contains(kStartsAsStandby);
    if (node.is_guarded || was_handed_over) {
        return "former primary, which will start as a standby" + (reason.empty() ? "" : "; " + reason);
    }
    return fmt::format("{}; the node needs recovery",
                       !reason.empty() ? "former primary; " + reason
                       : status == NodeStatus::starting
                           ? "the former primary is starting or stopping"
                           : "the former primary does not answer, and would start as a second primary");
}

// Updates the node's snapshot, and logs and records the change. Returns true if the snapshot must be published again.
// `reason` says why a server that may be healthy is not used.
bool NodeTable::update_snapshot(int index, NodeStatus status, const std::string &reason, bool refuses_logins) {
    Node &node = at(index);
    NodeSnapshot &published = node.published;
    const NodeSnapshot before = published;
    published.status = status;
    published.standby_leader = is_standby_leader(index, status);
    published.role =
        published.standby_leader ? NodeRole::primary : decide_role(node.server, primary_ >= 0 && primary_ != index);
    const bool has_new_role = role_name(published) != role_name(before);
    node.was_used = node.was_used || status == NodeStatus::up;
    if (!reason.empty()) {
        const bool recoverable =
            reason.ends_with("needs recovery") && (primary_ >= 0 || is_standby_cluster_) && leader_ < 0;
        const std::string hint = recoverable ? fmt::format(" (bctl nodes recover {})", published.id) : "";
        published.last_error.set(shortened(reason + hint, published.last_error.kMaxBytes));
    } else if (node.seen.outcome != CheckOutcome::none) {
        published.last_error.set(plain_refusal(node.seen.last_error.view()));
    }
    published.address = node.seen.address;
    published.name_has_moved = node.seen.name_has_moved;
    published.refuses_logins = refuses_logins;
    const bool new_text = !(published.last_error == before.last_error);
    // Beside a primary, a second one is a split brain only if a later check still finds the first (find_diverged()).
    const bool is_harmless = published.fault == NodeFault::same_server ||
                             (published.fault == NodeFault::writable && (shared_.hold() & kHoldSwitchover) != 0);
    const bool is_unproven = published.fault == NodeFault::second_primary && primary_ >= 0 && !node.diverged;
    const bool split_brain = status == NodeStatus::quarantined && published.role == NodeRole::primary && !is_harmless &&
                             !is_unproven && published.fault != NodeFault::unproven && !is_standby_cluster_ &&
                             (primary_ >= 0 || published.fault != NodeFault::other_cluster) &&
                             !(index == lineage_.last_primary && published.fault == NodeFault::second_primary);
    const bool is_new_split = !std::exchange(node.split_brain_logged, split_brain) && split_brain;
    if (status == before.status && !has_new_role && !new_text && !is_new_split &&
        published.refuses_logins == before.refuses_logins) {
        return !(published.address == before.address) || published.name_has_moved != before.name_has_moved;
    }
    const bool good = published.is_used() && !published.refuses_logins;
    const bool changed = status != before.status || has_new_role;
    // The server of a machine that joins a site cannot answer before it has a copy of the data.
    const bool is_new = node.is_guarded && index != lineage_.last_primary && !node.was_used && !node.was_primary &&
                        node.stored_lsn == 0 && node.server.role == NodeRole::unknown &&
                        node.server.status != NodeStatus::up;
    const bool recovers = before.refuses_logins && !published.refuses_logins;
    if (is_unproven && status == NodeStatus::quarantined) {
        log_at(LogLevel::warning, "node {} ({}) runs as a primary; checking whether node {} is still the primary",
               published.id, address_of(published), id(primary_));
    } else if (changed || recovers || (!good && !is_becoming_standby(shared_, index))) {
        log_at(split_brain                     ? LogLevel::error
               : good || is_harmless || is_new ? LogLevel::notice
                                               : LogLevel::warning,
               "{}node {} ({}) is {}, {}{}{}", split_brain ? "SPLIT BRAIN: " : "", published.id, address_of(published),
               name_of(status), role_text(published), good || published.last_error.view().empty() ? "" : ": ",
               good ? "" : published.last_error.bytes);
    }
    if (!changed) {
        return true;
    }
    published.epoch = ++epoch_;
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

void NodeTable::publish() {
    std::vector<NodeSnapshot> snapshots;
    snapshots.reserve(nodes_.size());
    for (const Node &node : nodes_) {
        snapshots.push_back(node.published);
    }
    shared_.publish_nodes(snapshots, primary_);
}

void NodeTable::record(EventType type, int index, const std::string &text, int old_primary) {
    Event event = new_event(type, shortened(text, decltype(Event::text)::kMaxBytes));
    event.node = index;
    event.old_primary = old_primary;
    event.epoch = epoch_;
    shared_.append_event(event);
}

std::string NodeTable::description() const {
    std::string text;
    for (const Node &node : nodes_) {
        if (node.removed) {
            continue;
        }
        text += fmt::format("node {}: {} {}, {}", node.published.id, address_of(node.published),
                            name_of(node.published.status), role_text(node.published));
        if ((!node.published.is_used() || node.published.refuses_logins) && !node.published.last_error.view().empty()) {
            text += fmt::format(": {}", node.published.last_error.view());
        }
        text += "\n";
    }
    return text;
}

} // namespace pgbalancer
