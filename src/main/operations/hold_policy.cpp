#include "main/operations/hold_policy.h"

#include "common/text.h"
#include "shm/names.h"

#include <algorithm>
#include <fmt/core.h>

namespace pgbalancer {

namespace {

uint64_t hold_reason(OperationKind kind) {
    return kind == OperationKind::switchover || kind == OperationKind::follow ? kHoldSwitchover
           : kind == OperationKind::restart                                   ? kHoldRestart
                                                                              : kHoldFailover;
}

} // namespace

// ---- The nodes of the agreed state ----

NodeNumber renumbered(NodeNumber number, std::span<const SavedNode> from, std::span<const SavedNode> to) {
    const auto known = std::ranges::find(from, number, &SavedNode::id);
    NodeNumber found = kNoNodeNumber;
    for (const SavedNode &node : to) {
        // Two nodes may have one address. The node with the same number is then preferred.
        if (known != from.end() && node.hostname == known->hostname && node.port == known->port &&
            (!names_node(found) || node.id == number)) {
            found = node.id;
        }
    }
    return found;
}

NodeNumber add_missing_node(std::vector<SavedNode> &nodes, SavedNode missing) {
    if (const NodeNumber number = renumbered(missing.id, std::span(&missing, 1), nodes); names_node(number)) {
        return number;
    }
    while (std::ranges::count(nodes, missing.id, &SavedNode::id) > 0) {
        missing.id = NodeNumber{to_integer(missing.id) + 1};
    }
    return nodes.emplace_back(std::move(missing)).id;
}

// ---- The record ----

std::string why_promise_forbids(const Promotion &promotion, OperationKind kind, NodeNumber node) {
    if (!promotion.is_promised() || kind == OperationKind::restart ||
        (kind == OperationKind::failover && names_node(node) && node == promotion.node)) {
        return {};
    }
    if (promotion.operation == 0) {
        return fmt::format("the promotion of node {} is unfinished: wait for it, or cancel it", promotion.node);
    }
    return fmt::format("the promotion that operation {} began is unfinished: wait for it, or cancel that operation",
                       promotion.operation);
}

void apply_step(AgreedOperation &record, OperationStep step) {
    if (step != OperationStep::progress && step != OperationStep::promoting && step != OperationStep::following) {
        record.hold = step == OperationStep::hold ? hold_reason(record.published.kind) : 0;
    }
}

// A switchover's hold also serves for the promise.
AgreedOperation with_promise(AgreedOperation record, const Promotion &promotion) {
    if (promotion.is_promised() && (record.hold & kHoldSwitchover) == 0) {
        record.hold |= kHoldFailover;
    }
    return record;
}

AgreedOperation without_promise(AgreedOperation record, const Promotion &promotion) {
    if (promotion.is_promised()) {
        record.hold &= ~uint64_t{kHoldFailover};
    }
    return record;
}

uint64_t session_holds(const AgreedOperation &record) {
    return drains_standby(record) ? record.hold & ~uint64_t{kHoldRestart} : record.hold;
}

bool drains_standby(const AgreedOperation &record) {
    const Operation &operation = record.published;
    return operation.kind == OperationKind::restart && operation.node != operation.old_primary &&
           (record.hold & kHoldRestart) != 0;
}

// ---- Canceling ----

CancelStep decide_cancel(const Operation &last, const Promotion &promotion, const CancelSituation &now) {
    const bool names_last = now.operation == 0 || now.operation == last.id;
    if (now.is_running && names_last) {
        return CancelStep::stop_operation;
    }
    // Each attempt to keep a promise has its own number. Any of them stands for the promise.
    const bool names_promise =
        names_last || (promotion.operation != 0 && now.operation >= promotion.operation && now.operation < last.id);
    if (!promotion.is_promised() || !names_promise) {
        return CancelStep::nothing;
    }
    if (now.is_running && is_promotion(last.kind)) {
        return CancelStep::stop_operation;
    }
    return now.is_standby || now.force ? CancelStep::end_promise : CancelStep::needs_force;
}

// ---- Naming the owner ----

HoldOwner describe_hold(const AgreedOperation &record, const Promotion &promotion, NodeNumber missing) {
    const Operation &last = record.published;
    HoldOwner owner;
    std::string text;
    const bool is_running = last.state == OperationState::running;
    if (promotion.operation != 0 && !(is_running && last.id == promotion.operation)) {
        const bool is_missing = !names_node(promotion.node);
        owner.operation = promotion.operation;
        owner.is_stuck = true;
        text = fmt::format("the pgbalancers agreed to promote node {} (operation {}), but {}",
                           is_missing ? missing : promotion.node, owner.operation,
                           is_missing ? "that node is missing from this configuration"
                                      : "the promotion has not succeeded yet");
    } else if (promotion.is_promised() && !is_running) {
        owner.operation = last.id;
        text = fmt::format("the primary is back, but node {} may still be promoting", promotion.node);
    } else if ((record.hold & kHoldFailover) != 0 && !promotion.is_promised() &&
               !(is_running && is_promotion(last.kind))) {
        text = "the pgbalancers are changing to a primary that was promoted outside pgbalancer";
    } else if (session_holds(record) != 0) {
        owner.operation = last.id;
        text = fmt::format("a {} is running (operation {})", name_of(last.kind), last.id);
    }
    owner.text.set(shortened(text, owner.text.kMaxBytes));
    return owner;
}

} // namespace pgbalancer
