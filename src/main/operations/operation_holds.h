// operation_holds.h: publishes the holds that hold_policy.h decides on, and measures how long writes wait for them.
// Supervisor only.
#pragma once

#include "main/nodes/node_table.h"
#include "main/nodes/stored_state.h"
#include "shm/shared_state.h"

#include <chrono>
#include <cstdint>
#include <optional>

namespace pgbalancer {

// The numbers that the agreed state has for nodes which this configuration lacks.
struct MissingNodes {
    NodeNumber promised = kNoNodeNumber; // valid while a promise has no node
    NodeNumber primary = kNoNodeNumber;  // if set, writes are held here, and only a forced promotion may begin
};

// Each `record` is a result of with_promise().
class OperationHolds {
  public:
    // Both arguments must outlive this object.
    OperationHolds(SharedState &shared, NodeTable &nodes) : shared_(shared), nodes_(nodes) {}

    // A hold ends only after agreement, when the new primary is known everywhere. These two take effect with apply().
    void note_agreed(const AgreedOperation &record);
    void note_missing(MissingNodes missing) { missing_ = missing; }
    bool lacks_primary() const { return names_node(missing_.primary); }

    // Publishes the holds of all owners. Returns true if there is one.
    bool apply(const AgreedOperation &record);
    HoldOwner owner(const AgreedOperation &record) const;

    // Notes since when writes wait. `former_primary` is the last primary's index, or -1.
    void watch_outage(int former_primary);
    // Starts timing the operation's hold. Returns how long writes have waited before it, in microseconds.
    int64_t begin_timing();
    bool is_timing() const { return held_since_.has_value(); }
    // Returns the microseconds since begin_timing(), or nullopt if no hold was being timed.
    std::optional<int64_t> end_timing();

  private:
    SharedState &shared_;
    NodeTable &nodes_;
    uint64_t agreed_ = 0; // HoldReason flags
    MissingNodes missing_;
    std::optional<std::chrono::nanoseconds> held_since_;
    std::optional<std::chrono::nanoseconds> outage_since_; // since when writes wait for a primary or an operation
};

} // namespace pgbalancer
