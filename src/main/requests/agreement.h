// agreement.h: how the supervisor's decisions become binding. Supervisor only.
//
// Every pgbalancer is a member of a group. The group's leader decides, and a decision takes effect, or is acknowledged,
// when the group has *agreed* on it: it then survives a crash or a power failure. Requests, operations and schedules
// follow this one rule. WatchdogClient implements it for several members, and GroupOfOne without use_watchdog.
#pragma once

#include <cstdint>

namespace pgbalancer {

class Agreement {
  public:
    // Proposes what has changed in this turn of the event loop, and applies what has been agreed.
    virtual void after_turn() = 0;

    // Returns the number of this pgbalancer, or -1 in a group of one.
    virtual int self() const = 0;
    bool is_alone() const { return self() < 0; }
    // Returns true if this instance is the leader and its mandate is valid, so that no other can be the leader now.
    virtual bool leads() const = 0;

    // Returns a number that stands for all local changes so far. Pass it to status_of() to learn if they are agreed.
    virtual uint64_t note_change() = 0;
    enum class ChangeStatus : uint8_t {
        pending,
        in_force,   // applied on every pgbalancer that serves clients
        not_stored, // in force, but a group of one could not write it
        lost,       // this instance lost the leadership, so the change may or may not be agreed
    };
    virtual ChangeStatus status_of(uint64_t change) const = 0;

    // Call this before holding transactions here. From then on, SharedState::all_held() covers every pgbalancer.
    virtual void begin_hold() = 0;
    // Returns the index of the node that the members have agreed to promote; -1 if this configuration has none.
    virtual int promised_node() const = 0;
    // Returns true if a majority of the voting pgbalancers finds this node (an index in the node table) lost. This
    // instance counts as a vote for the loss. No majority is needed if failover_require_consensus is off.
    virtual bool majority_finds_lost(int node) const = 0;
    // The same for the primary, whichever node that is for each pgbalancer.
    virtual bool majority_has_lost_primary() const = 0;

  protected:
    ~Agreement() = default;
};

} // namespace pgbalancer
