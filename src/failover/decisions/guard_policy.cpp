#include "failover/guard_policy.h"

#include <algorithm>

namespace pgbalancer {

namespace {

bool has_right_to_write(const GuardView &view) { return view.now_us < view.writes_until_us; }

} // namespace

int guarded_node(const Config &config) {
    if (!config.guard_primary || !config.use_watchdog || config.pgbalancer_node_id < 0) {
        return -1;
    }
    const auto own = std::ranges::find_if(config.backends, [&config](const BackendConfig &backend) {
        return !backend.removed && backend.member == config.pgbalancer_node_id;
    });
    return own == config.backends.end() ? -1 : static_cast<int>(own - config.backends.begin());
}

// ---- The member ----

void GuardPolicy::observe(const GuardView &view) {
    // A member that has shut down cleanly and starts first waits for the others, so its time counts from when it joins.
    // The right of a sole voter has no end, but it ends as usual once another member votes.
    const int64_t until_us = has_joined_ ? view.writes_until_us : INT64_MAX;
    right_until_us_ = std::max(right_until_us_, std::min(until_us, view.now_us + kRightEndsUs));
    has_joined_ = has_joined_ || view.is_voter || has_right_to_write(view);
    const bool is_news = view.named != named_ || has_right_to_write(view);
    was_named_ = was_named_ || (view.named == NamedNode::own && is_news);
    named_ = view.named;
}

FenceReason GuardPolicy::decide_fence(const GuardView &view) const {
    if (is_fencing_) {
        return FenceReason::none;
    }
    const bool is_seen = view.seen_as_primary_us > fenced_us_;
    // A server that was never named may be a switchover's successor, or may have been promoted by hand in place of a
    // lost primary. After a restart, this member may also have missed its promotion.
    const bool is_second =
        is_seen && has_right_to_write(view) && !view.switchover_holds && (view.has_primary || view.is_promised);
    if (view.named == NamedNode::other && (was_named_ || is_second)) {
        return FenceReason::replaced;
    }
    const bool is_cut_off = view.others_can_fail_over && view.now_us >= right_until_us_ + kFenceGraceUs;
    return is_cut_off && (was_named_ || is_seen) ? FenceReason::cut_off : FenceReason::none;
}

void GuardPolicy::begin_fence() {
    is_fencing_ = true;
    was_named_ = false;
}

void GuardPolicy::end_fence(bool succeeded, int64_t now_us) {
    is_fencing_ = false;
    was_named_ = was_named_ || !succeeded;
    fenced_us_ = succeeded ? now_us : fenced_us_;
}

bool GuardPolicy::owes_fence(const GuardView &view) const {
    return view.failover_holds && view.named == NamedNode::other && (was_named_ || is_fencing_);
}

std::string_view GuardPolicy::why_no_primary(const GuardView &view) const {
    if (!has_right_to_write(view)) {
        return "this member is not in contact with a majority of the members";
    }
    const bool may_replace = view.in_maintenance && !view.has_primary && !view.is_promised;
    if (view.named == NamedNode::other && !may_replace) {
        return view.is_promised ? "another server is being promoted" : "another server is the primary";
    }
    if (view.failover_holds && !view.is_promised) {
        return "a failover is running";
    }
    return is_fencing_ ? "this member is still stopping the server" : "";
}

StartRole GuardPolicy::decide_start(const GuardView &view) const {
    if (!has_right_to_write(view) || view.is_promised || view.is_worked_on || is_fencing_) {
        return StartRole::none;
    }
    if (view.named == NamedNode::other) {
        return was_named_ ? StartRole::none : StartRole::standby;
    }
    return why_no_primary(view).empty() ? StartRole::primary : StartRole::none;
}

// ---- The leader ----

int64_t fenced_from(const GuardedMember &member, int64_t led_since_us, int64_t promised_us) {
    return member.has_applied ? 0 : std::min(promised_us, std::max(member.heard_us, led_since_us)) + kFencedAfterUs;
}

} // namespace pgbalancer
