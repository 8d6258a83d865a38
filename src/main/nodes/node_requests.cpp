// node_requests.cpp: the changes that operations and operators request from the node table.
#include "common/clock.h"
#include "common/log.h"
#include "main/nodes/cluster_report.h"
#include "main/nodes/node_table.h"
#include "shm/names.h"

#include <cmath>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

constexpr double kMostWeight = 1000000; // the same limit as for backend_weightN

} // namespace

// ---- Operations ----

// Sets a node's status and role, and discards the health checks that began before now.
void NodeTable::give(int index, NodeView view) {
    Node &node = at(index);
    node.server = view;
    node.seen.outcome = ProbeOutcome::none;
    node.role_given_us = wall_now_us();
    node.starting_since = node.steady_at = 0ns;
}

void NodeTable::promote(int index, int former) {
    give(index, {.status = NodeStatus::up, .role = NodeRole::primary});
    at(index).wish = NodeWish::in_service;
    at(index).diverged = false;
    if (former >= 0 && former != index) {
        at(former).was_used = false; // its return as a standby does not count as a failback
        // The old primary is stopped by now, or must not be used until a health check has shown its role.
        if (at(former).server == NodeView{.status = NodeStatus::up, .role = NodeRole::primary}) {
            give(former, {.status = NodeStatus::down, .role = NodeRole::standby});
        }
    }
    first_look_over_ = true;
    primary_ = index;
    decide_again();
}

void NodeTable::recovered(int index) {
    at(index).steady_at = 0ns;
    at(index).losses = 0;
    decide_again();
}

// Takes the node out of use only if it is in service, so that the end of the restart never undoes an operator's detach.
void NodeTable::begin_restart(int index) {
    Node &node = at(index);
    if (node.wish == NodeWish::in_service) {
        node.wish = NodeWish::restarting;
        node.wish_reason = "a restart of the server is in progress";
        decide_again();
    }
}

void NodeTable::end_restart(int index, bool restarted) {
    Node &node = at(index);
    if (node.wish != NodeWish::restarting) {
        return;
    }
    node.wish = NodeWish::in_service;
    if (restarted) {
        give(index, {.status = NodeStatus::up, .role = NodeRole::standby});
        node.losses = 0;
    }
    decide_again();
}

// ---- Operators ----

NodeAnswer NodeTable::attach(int index, bool force) {
    Node &node = at(index);
    const std::string name = "node " + std::to_string(node.shown.id);
    if (node.wish == NodeWish::in_service && node.shown.status == NodeStatus::up) {
        return {.code = AnswerCode::done, .message = name + " is in service"};
    }
    if (node.wish == NodeWish::restarting) {
        return {.code = AnswerCode::conflict,
                .message = name + " is being restarted, and returns to service afterwards"};
    }
    const NodeWish before = node.wish;
    node.wish = NodeWish::in_service;
    const auto refuse = [&](const std::string &why) {
        node.wish = before;
        return NodeAnswer{.code = AnswerCode::conflict, .message = name + ": " + why};
    };
    const bool answers = node.server.status == NodeStatus::up;
    if (!answers && !force) {
        const std::string_view why = node.seen.last_error.view();
        return refuse("the server does not answer" + (why.empty() ? "" : ": " + std::string(why)));
    }
    // With force, the operator asserts that the standby was rebuilt. If it still diverges, health finds that again.
    if (force && node.server.role == NodeRole::standby && history_of(node).verdict == HistoryVerdict::same_number) {
        node.diverged = false;
    }
    const std::vector<Member> now = members();
    // Choose the primary again first, because the attached node may be the returning primary.
    const NodeFault fault = fault_of(index, now, decide_primary(now, lineage_, primary_, named_primary()));
    if (fault != NodeFault::none && fault != NodeFault::unsteady && fault != NodeFault::refuses_logins) {
        // With force, an operator may declare this primary's data to be the cluster's, but only if there is no primary.
        if (!force || primary_ >= 0 || node.server.role != NodeRole::primary) {
            return refuse(explain(index, fault));
        }
        node.diverged = false;
        lineage_ = {
            .system_identifier = node.seen.system_identifier, .timeline = node.seen.timeline, .last_primary = index};
    }
    node.steady_at = 0ns;
    node.losses = 0;
    decide_again();
    return {.code = AnswerCode::done,
            .message = name + (!answers                             ? " will be used when it answers"
                               : fault == NodeFault::refuses_logins ? " will be used when it takes new connections"
                                                                    : " is in service")};
}

// Puts the node back in service without any check. If the node has a fault, its status shows that.
NodeAnswer NodeTable::enable(int index) {
    at(index).wish = NodeWish::in_service;
    decide_again();
    const NodeSnapshot &shown = at(index).shown;
    return {.code = AnswerCode::done,
            .message = "node " + std::to_string(shown.id) + " is " + std::string(name_of(shown.status))};
}

NodeAnswer NodeTable::detach(int index, std::chrono::seconds patience, bool force) {
    Node &node = at(index);
    const std::string name = "node " + std::to_string(node.shown.id);
    if (index == primary_ && !force) {
        return {.code = AnswerCode::conflict,
                .message =
                    name + " is the primary: promote another node first, or use --force, which stops all writes"};
    }
    if (node.wish == NodeWish::in_service || node.wish == NodeWish::restarting ||
        (node.wish == NodeWish::draining && (force || patience > 0s))) {
        const auto now = clock_();
        node.wish = force ? NodeWish::detached : NodeWish::draining;
        node.wish_reason = "detached by request";
        node.patience = patience;
        node.at_once = force;
        node.draining_since = now;
        node.drained_at = patience > 0s ? now + patience : 0ns;
        decide_again();
    }
    return {.code = AnswerCode::done, .message = name + " is " + std::string(name_of(node.shown.status))};
}

void NodeTable::forget_weight(int id) {
    if (const int index = find_id(id); index >= 0) {
        at(index).weight.reset();
    }
}

NodeAnswer NodeTable::set_weight(int index, double weight, double &former) {
    Node &node = at(index);
    former = node.shown.weight;
    if (!std::isfinite(weight) || weight < 0 || weight > kMostWeight) {
        return {.code = AnswerCode::invalid,
                .message = "the weight must be a number from 0 to " + weight_text(kMostWeight)};
    }
    const std::string change = weight_text(former) + " -> " + weight_text(weight);
    if (weight != former) {
        node.weight = weight;
        node.shown.weight = weight;
        epoch_++;
        log_at(LogLevel::notice, "node {} ({}): weight {}", node.shown.id, address_of(node.shown), change);
        record(EventType::node_weight, index, change);
        publish();
    }
    return {.code = AnswerCode::done, .message = "node " + std::to_string(node.shown.id) + ": weight " + change};
}

} // namespace pgbalancer
