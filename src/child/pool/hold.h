// hold.h: a worker's view of the hold (HoldReason in shm/layout.h): where no new work may begin, and since when. Pure.
#pragma once

#include "child/base/write_right_policy.h"
#include "shm/layout.h"

#include <cstdint>

namespace pgbalancer {

class Hold {
  public:
    struct Facts {
        uint64_t ordered = 0; // SharedState::hold()
        WriteRight right = WriteRight::held;
        bool has_primary = true;
        bool is_primary_leaving = false;
        bool is_upgrading = false;
        bool upgrade_lets_pass = false;
    };
    struct Change {
        uint64_t begun = 0; // reasons
        uint64_t ended = 0;
        bool is_new_order = false; // some hold was set or ended, perhaps that of a single database
        bool is_cut_off = false;   // the right to write has just been lost
        bool may_resume = false;   // some waiting session may be free to go on
    };

    Change update(const Facts &facts, int64_t now_ms) {
        const Hold before = *this;
        right_ = facts.right;
        word_ = facts.ordered | (right_ == WriteRight::held ? 0 : uint64_t{kHoldIsolated}) |
                (facts.is_upgrading ? uint64_t{kHoldUpgrade} : 0);
        scope_ = has(kOfAllServers | kHoldSleep)               ? Scope::all_nodes
                 : has(kNodeHolds) || facts.is_primary_leaving ? Scope::primary
                                                               : Scope::nothing;
        const uint64_t passable = kHoldsToStop | (facts.upgrade_lets_pass ? uint64_t{kHoldUpgrade} : 0);
        lets_pass_ = has(passable) && !has(kNodeHolds & ~passable);
        const bool was_away = unavailable_since_ms_ != 0;
        const bool is_away = any() || !facts.has_primary;
        if (is_away != was_away) {
            unavailable_since_ms_ = is_away ? now_ms : 0;
            available_since_ms_ = is_away ? available_since_ms_ : now_ms;
        }
        is_confirmed_ = is_confirmed_ && ordered() == before.ordered();
        return {.begun = word_ & ~before.word_ & kNodeHolds,
                .ended = before.word_ & ~word_ & kNodeHolds,
                .is_new_order = ordered() != before.ordered(),
                .is_cut_off = is_cut_off() && !before.is_cut_off(),
                .may_resume = scope_ != before.scope_ || has(kOfAllServers) != before.has(kOfAllServers) ||
                              (was_away && !is_away)};
    }

    bool any() const { return scope_ != Scope::nothing; }
    bool has(uint64_t reasons) const { return (word_ & reasons) != 0; }
    bool is_only_for_upgrade() const { return (word_ & kNodeHolds) == kHoldUpgrade; }
    // Whether the hold only waits for open transactions, so that work which they need may pass (pool_passes.cpp).
    bool lets_pass() const { return lets_pass_; }
    bool is_cut_off() const { return right_ == WriteRight::lost; }
    // Returns true if new transactions on the node must wait. `of_database` has the holds of the pool's database.
    bool stops(int node, int primary, uint64_t of_database = 0) const {
        return (of_database & kConsoleHolds) != 0 ||
               (any() && (node == kPlainNode ? has(kOfAllServers) : scope_ == Scope::all_nodes || node == primary));
    }
    // Since when the node is held, or there is no primary; 0 if the node is available.
    int64_t unavailable_since_ms(int node, int primary) const {
        return node == primary || (scope_ == Scope::all_nodes && node != kPlainNode) ? unavailable_since_ms_ : 0;
    }
    int64_t available_since_ms() const { return available_since_ms_; }

    // The worker confirms each order in every turn, until no server connection delays a hold any more.
    bool is_confirmed() const { return is_confirmed_; }
    void reopen() { is_confirmed_ = false; }
    uint64_t confirm(bool is_complete) {
        is_confirmed_ = is_complete;
        return ordered();
    }

  private:
    enum class Scope : uint8_t { nothing, primary, all_nodes };
    static constexpr uint64_t kOfAllServers = kHoldPause | kHoldUpgrade; // plain servers too

    uint64_t ordered() const { return word_ & ~uint64_t{kHoldIsolated | kHoldUpgrade}; }

    Scope scope_ = Scope::nothing;
    WriteRight right_ = WriteRight::held;
    uint64_t word_ = 0; // Facts::ordered, plus this worker's own reasons
    bool is_confirmed_ = true;
    bool lets_pass_ = false;
    int64_t unavailable_since_ms_ = 0;
    int64_t available_since_ms_ = 0;
};

} // namespace pgbalancer
