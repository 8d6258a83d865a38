#include "child/state/boundary_policy.h"

#include <algorithm>

namespace pgbalancer {

namespace {

// Returns the pins that no probe can remove.
uint16_t pins_for_good(const BoundaryView &view) {
    uint16_t pins = view.loaded ? kPinnedByLoad : kNotPinned;
    if ((view.effects & kMovesSequences) != 0 && view.sequences_tie) {
        pins |= kPinnedBySequence;
    }
    if ((view.effects & kPinSession) != 0) {
        pins |= kPinnedByUnknown;
    }
    return pins;
}

bool wants_probe(uint16_t pins, uint32_t effects) {
    if ((pins & ~(kProbedReasons | kPinnedBySequence)) != 0) {
        return false; // the session is pinned permanently
    }
    if ((pins & kProbedReasons) != 0) {
        return (effects & (kMayUnpin | kResets | kDeallocatesAll)) != 0;
    }
    if (pins != kNotPinned) {
        return false; // the probe runs when the session gives its connection up to other sessions
    }
    return (effects & kProbedEffects) != 0;
}

bool resets_role(const BoundaryView &view) {
    constexpr uint32_t kDiscardAll = kResets | kDeallocatesAll;
    return (view.effects & kDiscardAll) == kDiscardAll ||
           (view.setting != nullptr && std::ranges::any_of(view.setting->resets, [](const std::string &name) {
                return name == "role" || name == "session_authorization";
            }));
}

} // namespace

Boundary decide_boundary(const BoundaryView &view) {
    using Next = Boundary::Next;
    const PendingSetting *setting = view.setting;
    const bool resets = setting != nullptr && !setting->resets.empty();
    Boundary boundary{.pins = static_cast<uint16_t>(view.pins | pins_for_good(view))};
    if (setting != nullptr && setting->alone && boundary.pins == kNotPinned &&
        (view.effects & ~(kSetsSetting | kResets | kMayUnpin | kSetsRole)) == 0) {
        boundary.next = view.failed ? Next::unchanged : resets ? Next::take_reset : Next::take_setting;
        return boundary;
    }
    // If a RESET has removed the role, the client expects its startup role, and has not chosen to have none.
    boundary.may_have_chosen_role = view.restores || !resets_role(view);
    if (view.hidden_reset || wants_probe(boundary.pins, view.effects)) {
        const bool may_be_unchanged = setting == nullptr && boundary.pins == kNotPinned &&
                                      !(boundary.may_have_chosen_role && view.began_with_role);
        boundary.next = may_be_unchanged ? Next::compare : Next::probe;
    } else if (resets && !view.restores) {
        // With several statements, the order of SET and RESET is not known, so only a probe finds the values.
        boundary.next = !setting->alone ? Next::probe : view.failed ? Next::nothing : Next::restore;
    }
    return boundary;
}

} // namespace pgbalancer
