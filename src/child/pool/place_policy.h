// place_policy.h: whether a free server connection is closed, so that another worker or pool can have its place.
//
// Places (shm/pool_layout.h) enforce the sizes of pools over all workers. Moving a place costs a login at the server,
// so a place moves only if that shortens a wait clearly. These functions are pure.
#pragma once

#include <cstdint>

namespace pgbalancer {

// A pool that is in use gives away one place at most this often. An idle connection of that age gives way at once.
inline constexpr int64_t kMovePlaceMs = 100;
// A wait that is this much longer than the owner's own takes the place.
inline constexpr int64_t kLongerWaitMs = 50;
// Likewise, between two workers that both have connections of the pool. Otherwise an odd place would move all the time.
inline constexpr int64_t kMuchLongerWaitMs = 200;

// The owner of a connection, or a claimant for its place.
struct PlaceDemand {
    int64_t connections = 0;
    int64_t waiters = 0;
    int64_t waited_ms = 0; // of the first waiter; 0 if no session waits
};

// Both sides have clients of the same pool, so waiting times should be equal. Connections follow the number of busy
// clients; the margin of one half keeps them from moving back and forth.
constexpr bool yields_place_within_pool(PlaceDemand owner, PlaceDemand claimant) {
    const int64_t owner_clients = owner.connections + owner.waiters;
    const int64_t claimant_clients = claimant.connections + claimant.waiters;
    return claimant.waited_ms >= owner.waited_ms + (claimant.connections == 0 ? kLongerWaitMs : kMuchLongerWaitMs) ||
           3 * owner_clients * (claimant.connections + 1) <= 2 * claimant_clients * (owner.connections - 1) ||
           (owner.waiters == 0 && owner.connections > claimant.connections + 1);
}

// Two pools share the limit of a database or a user. They get equal shares, however many clients each has.
constexpr bool yields_place_to_other_pool(PlaceDemand owner, PlaceDemand claimant) {
    if (owner.connections > claimant.connections + 1) {
        return true;
    }
    return (claimant.connections == 0 || owner.waiters == 0) && claimant.waited_ms >= owner.waited_ms + kLongerWaitMs;
}

} // namespace pgbalancer
