#include "main/nodes/promotion_policy.h"

namespace pgbalancer {

namespace {

using Stage = PromotionStage;

// Returns the record at another stage. Its details stay only if the node is the same, or was missing until now.
Promotion moved_to(Stage stage, NodeNumber node, const Promotion &before) {
    Promotion next = before.node == node || !names_node(before.node) ? before : Promotion{};
    next.stage = stage;
    next.node = node;
    next.operation = stage == Stage::promised ? before.operation : 0;
    return next;
}

Promotion after_choice(const Promotion &before, const Promotion &choice) {
    // A promise passes to the old primary if a switchover goes back.
    Promotion next = moved_to(before.is_promised() ? Stage::promised : Stage::chosen, choice.node, before);
    next.lsn = choice.lsn != 0 ? choice.lsn : next.lsn;
    next.gives_up_tail = choice.gives_up_tail;
    // The forced operation that completes a promise proves nothing itself. Writes have been held since the first proof.
    next.is_proven = choice.is_proven || (before.is_promised() && next.is_proven);
    next.time_us = choice.time_us;
    return next;
}

Promotion with_primary_in_use(const Promotion &before, const PromotionEvent &event) {
    if (event.about.node == before.node) {
        // The accepted history has taken in the details. A promise lasts until its operation has ended.
        const Promotion promise{.stage = Stage::promised, .node = before.node, .operation = before.operation};
        return !event.is_checked ? before : before.is_promised() ? promise : Promotion{};
    }
    if (before.stage == Stage::chosen && event.is_back && names_node(before.node)) {
        return moved_to(Stage::promised, before.node, before);
    }
    // Once another node takes writes, the successor's timeline would lack them.
    return before.is_promised() || before.stage == Stage::promoted || event.is_held ? before : Promotion{};
}

} // namespace

Promotion next_promotion(const Promotion &before, const PromotionEvent &event) {
    const NodeNumber node = event.about.node;
    const bool is_promised = before.is_promised();
    switch (event.kind) {
    case PromotionEvent::chosen: return after_choice(before, event.about);
    case PromotionEvent::promised: {
        Promotion next = moved_to(Stage::promised, node, before);
        next.operation = is_promised ? before.operation : event.about.operation;
        return next;
    }
    case PromotionEvent::promoted: return moved_to(Stage::promoted, node, before);
    case PromotionEvent::accepted: {
        // The pgbalancers may agree on a server that was promoted by hand just before they hear of the successor.
        const bool awaits_other = before.stage == Stage::promoted && before.node != node;
        return is_promised || awaits_other ? before : moved_to(Stage::accepted, node, before);
    }
    case PromotionEvent::in_use: return with_primary_in_use(before, event);
    case PromotionEvent::overtaken: {
        Promotion promise = before;
        promise.gives_up_tail = false; // the choice has accepted only the loss of another history's WAL
        return is_promised ? promise : Promotion{};
    }
    case PromotionEvent::kept: return is_promised ? moved_to(Stage::accepted, before.node, before) : before;
    case PromotionEvent::suspended: return is_promised ? moved_to(Stage::chosen, before.node, before) : before;
    case PromotionEvent::given_up: return is_promised || before.stage == Stage::chosen ? Promotion{} : before;
    case PromotionEvent::agreed_on: return event.about;
    }
    return before;
}

// A switchover that goes back promotes the old primary again. The successor can never get that timeline.
bool overtakes_promotion(const AcceptedHistory &before, const AcceptedHistory &after) {
    const bool has_gone_back =
        after.writer == before.writer && before.timeline != 0 && after.timeline > before.timeline;
    return has_gone_back || after.generation != before.generation;
}

PromiseStep decide_promise(const Promotion &promotion, const PromiseSituation &now) {
    if (!promotion.is_promised()) {
        return PromiseStep::none;
    }
    if (!names_node(promotion.node)) {
        return PromiseStep::wait;
    }
    if (promotion.node == now.primary || (now.is_lost && now.was_primary)) {
        return PromiseStep::kept;
    }
    if (now.is_alone && !names_node(now.primary)) {
        return PromiseStep::suspend;
    }
    return now.is_lost ? PromiseStep::lost : PromiseStep::resume;
}

} // namespace pgbalancer
