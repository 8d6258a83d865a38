#include "main/operations/hold_policy.h"

#include "common/text.h"
#include "shm/names.h"

#include <algorithm>
#include <fmt/core.h>

namespace pgbalancer {

namespace {

uint64_t hold_reason(OperationKind kind) {
    return kind == OperationKind::switchover ? kHoldSwitchover
           : kind == OperationKind::restart  ? kHoldRestart
                                             : kHoldFailover;
}

// Returns `own`, the hold of an operation, together with the hold of the promise. A switchover's hold serves for both.
uint64_t with_promise(const AgreedOperation &record, uint64_t own) {
    return has_promise(record) && (own & kHoldSwitchover) == 0 ? own | kHoldFailover : own;
}

void forget_promise(AgreedOperation &record) {
    record.promised = -1;
    record.promised_by = 0;
}

// An earlier release does not record which operation has made the promise.
uint64_t owner_of_promise(const AgreedOperation &record) {
    return record.promised_by != 0 ? record.promised_by : record.published.id;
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

std::string why_promise_forbids(const AgreedOperation &record, OperationKind kind, int node) {
    if (!has_promise(record) || kind == OperationKind::restart ||
        (kind == OperationKind::failover && node >= 0 && node == record.promised)) {
        return {};
    }
    return fmt::format("the promotion that operation {} began is unfinished: wait for it, or cancel that operation",
                       owner_of_promise(record));
}

AgreedOperation record_of_next(const AgreedOperation &before, const Operation &next) {
    AgreedOperation record{.published = next,
                           .promised = before.promised,
                           .promised_by = has_promise(before) ? owner_of_promise(before) : 0,
                           .restart_timeout_ms = before.restart_timeout_ms,
                           .restart_server = before.restart_server};
    record.hold = with_promise(record, 0);
    return record;
}

void apply_step(AgreedOperation &record, OperationStep step, int node) {
    const OperationKind kind = record.published.kind;
    switch (step) {
    case OperationStep::progress: return;
    case OperationStep::hold: record.hold = with_promise(record, hold_reason(kind)); return;
    case OperationStep::promoting:
        record.promised_by = has_promise(record) ? owner_of_promise(record) : record.published.id;
        record.promised = node;
        return;
    case OperationStep::promoted:
    case OperationStep::release:
        if (is_promotion(kind)) {
            forget_promise(record);
        }
        break;
    case OperationStep::succeeded:
    case OperationStep::failed: break;
    }
    record.hold = with_promise(record, 0);
}

void end_promise(AgreedOperation &record) {
    forget_promise(record);
    record.hold &= kHoldRestart;
}

uint64_t session_holds(const AgreedOperation &record) {
    return with_promise(record, drains_standby(record) ? record.hold & ~uint64_t{kHoldRestart} : record.hold);
}

bool drains_standby(const AgreedOperation &record) {
    const Operation &operation = record.published;
    return operation.kind == OperationKind::restart && operation.node != operation.old_primary &&
           (record.hold & kHoldRestart) != 0;
}

// ---- A promise without a running operation ----

PromiseStep decide_promise(const AgreedOperation &record, const PromiseSituation &now) {
    return !has_promise(record)              ? PromiseStep::none
           : record.promised == kMissingNode ? PromiseStep::wait
           : record.promised == now.primary  ? PromiseStep::kept
           : now.is_lost                     ? PromiseStep::lost
                                             : PromiseStep::promote;
}

// ---- Canceling ----

CancelStep decide_cancel(const AgreedOperation &record, const CancelSituation &now) {
    const Operation &last = record.published;
    const bool names_last = now.operation == 0 || now.operation == last.id;
    if (now.is_running && names_last) {
        return CancelStep::stop_operation;
    }
    // Each attempt to keep a promise has its own number. Any of them stands for the promise.
    const bool names_promise = names_last || (now.operation >= owner_of_promise(record) && now.operation < last.id);
    if (!has_promise(record) || !names_promise) {
        return CancelStep::nothing;
    }
    if (now.is_running && is_promotion(last.kind)) {
        return CancelStep::stop_operation;
    }
    return now.is_standby || now.force ? CancelStep::end_promise : CancelStep::needs_force;
}

// ---- Naming the owner ----

HoldOwner describe_hold(const AgreedOperation &record, NodeNumber promised_number) {
    const Operation &last = record.published;
    HoldOwner owner;
    std::string text;
    const bool is_first_attempt = last.id == owner_of_promise(record) && last.state == OperationState::running;
    if (has_promise(record) && !is_first_attempt) {
        owner.operation = owner_of_promise(record);
        owner.is_stuck = true;
        text = fmt::format("the pgbalancers agreed to promote node {} (operation {}), but {}", promised_number,
                           owner.operation,
                           record.promised == kMissingNode ? "that node is missing from this configuration"
                                                           : "the promotion has not succeeded yet");
    } else if ((record.hold & kHoldFailover) != 0 &&
               !(last.state == OperationState::running && is_promotion(last.kind))) {
        text = "the pgbalancers are changing to a primary that was promoted outside pgbalancer";
    } else if (session_holds(record) != 0) {
        owner.operation = last.id;
        text = fmt::format("a {} is running (operation {})", name_of(last.kind), last.id);
    }
    owner.text.set(shortened(text, owner.text.kMaxBytes));
    return owner;
}

} // namespace pgbalancer
