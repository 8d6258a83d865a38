// door_layout.h: per-address records of failed logins, and of clients "at the door" (connected, not logged in yet).
//
// An address has no entry of its own. It hashes to two cells, which other addresses may share, and its value is the
// smaller of the two. So the tables work for any number of addresses and need no cleanup. The hash has a secret key, so
// a client cannot predict which cells an address uses.
#pragma once

#include <array>
#include <atomic>
#include <cstdint>

namespace pgbalancer {

inline constexpr uint32_t kAddressCells = 4096; // cells in each half of a table; an address has one cell per half
using AddressCells = std::array<uint32_t, 2>;
template <class T> using ByAddressShm = std::array<std::atomic<T>, size_t{2} * kAddressCells>;

// Counts one worker's clients that have not logged in yet. Written by that worker; the supervisor clears it when the
// worker has died.
using ClientsAtDoorShm = ByAddressShm<uint32_t>;
// When each address's last failed login will be forgotten, in monotonic milliseconds. Written by all workers.
using FailedLoginsShm = ByAddressShm<int64_t>;

} // namespace pgbalancer
