#include "main/operations/legacy_policy.h"

namespace pgbalancer {

namespace {

// Limits the restarts, because the recovery itself may be what makes each pgbalancer lose the leadership.
constexpr int kMostAttempts = 5;

std::string story_of(const AgreedOperation &left, int self) {
    return left.peer == self
               ? std::string("this pgbalancer briefly lost the leadership")
               : "pgbalancer " + std::to_string(left.peer) + ", which ran the operation, is no longer the leader";
}

} // namespace

LegacyDecision decide_legacy(const AgreedOperation &left, const LegacySituation &now) {
    if (left.shown.id == 0 || left.shown.state != OperationState::running) {
        return {};
    }
    const bool asked = left.shown.kind == OperationKind::recovery && left.asked;
    if (asked && left.peer == now.self && now.at_work) {
        return {.step = LegacyStep::keep};
    }
    if (!now.leads) {
        return {};
    }
    const std::string story = story_of(left, now.self);
    if (!asked) {
        return {.step = LegacyStep::conclude, .why = story};
    }
    if (left.shown.node < 0 || now.primary < 0 || now.primary == left.shown.node || left.promised >= 0) {
        return {.step = LegacyStep::conclude, .why = story + ", and there is no primary to recover from"};
    }
    if (left.attempt >= kMostAttempts) {
        return {.step = LegacyStep::conclude,
                .why = story + ", and the recovery was already started " + std::to_string(left.attempt) +
                       " times; pgbalancer gives up, so request the recovery again"};
    }
    return {.step = LegacyStep::anew, .why = story + ": starting the recovery again"};
}

} // namespace pgbalancer
