#include "main/operations/operation_holds.h"

#include "common/clock.h"
#include "main/operations/hold_policy.h"

#include <fmt/core.h>
#include <utility>

namespace pgbalancer {

namespace {

constexpr HoldReason kOperationHolds[] = {kHoldSwitchover, kHoldFailover, kHoldRestart};

int64_t microseconds_since(std::chrono::nanoseconds time) {
    return std::chrono::duration_cast<std::chrono::microseconds>(monotonic_now() - time).count();
}

} // namespace

void OperationHolds::note_agreed(const AgreedOperation &record) { agreed_ = session_holds(record); }

// A new hold begins before an old one ends, so no session slips through.
bool OperationHolds::apply(const AgreedOperation &record) {
    const uint64_t reasons = session_holds(record) | agreed_ | (lacks_primary() ? uint64_t{kHoldFailover} : 0);
    // While the end of a hold waits for agreement, its last owner stays published.
    if (const HoldOwner now = owner(record); reasons == 0 || !now.text.view().empty()) {
        shared_.supervision().hold_owner.write(now);
    }
    for (const bool on : {true, false}) {
        for (const HoldReason reason : kOperationHolds) {
            if (((reasons & reason) != 0) == on && ((shared_.hold() & reason) != 0) != on) {
                shared_.set_hold(reason, on);
            }
        }
    }
    nodes_.synchronous().update_promise();
    return reasons != 0;
}

HoldOwner OperationHolds::owner(const AgreedOperation &record) const {
    if (!lacks_primary()) {
        return describe_hold(record, nodes_.promotion(), missing_.promised);
    }
    HoldOwner owner{.is_stuck = true, .text = {}};
    owner.text.set(fmt::format("the other pgbalancers use node {} as the primary, but that node is missing from this "
                               "configuration",
                               missing_.primary));
    return owner;
}

// Writes wait for a lost primary from its first failed check, long before a failover.
void OperationHolds::watch_outage(int former_primary) {
    const bool has_primary = shared_.primary_node() >= 0;
    if (has_primary && (shared_.hold() & (kHoldsToStop | kHoldFailover)) == 0) {
        outage_since_.reset();
    } else if (!outage_since_) {
        NodeObservation seen;
        const bool is_silent = !has_primary && former_primary >= 0 && shared_.read_observation(former_primary, seen) &&
                               seen.silent_since_monotonic_us != 0;
        outage_since_ = is_silent ? std::chrono::microseconds(seen.silent_since_monotonic_us) : monotonic_now();
    }
}

int64_t OperationHolds::begin_timing() {
    held_since_ = monotonic_now();
    return outage_since_.transform(microseconds_since).value_or(0);
}

std::optional<int64_t> OperationHolds::end_timing() {
    return std::exchange(held_since_, std::nullopt).transform(microseconds_since);
}

} // namespace pgbalancer
