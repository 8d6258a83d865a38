// client_layout.h: what every worker can read about the clients of all workers (see layout.h).
//
// An idle client has no server process. So pgbalancer itself must find it for pg_cancel_backend(), and count it for
// DROP DATABASE.
#pragma once

#include "shm/seqlock.h"
#include "shm/values.h"

#include <array>
#include <atomic>
#include <cstdint>

namespace pgbalancer {

// The lowest process id that pgbalancer invents for a client. Linux's process ids end at 2^22, so they cannot collide.
inline constexpr uint32_t kLowestOwnPid = 1U << 30;

struct ClientInfo {
    uint64_t database = 0; // SharedState::name_key() of the database; 0 for a replication connection
    FixedText<64> server_user;
};

// One for each session slot of each worker, written by that worker.
struct ClientShm {
    SeqlockShm<ClientInfo> info;
    std::atomic<int64_t> active_us{0}; // monotonic time of the client's last activity, as of the worker's last tick

    void note_activity(int64_t time_us) {
        if (time_us > active_us.load(std::memory_order_relaxed)) {
            active_us.store(time_us, std::memory_order_relaxed);
        }
    }
};

// Monotonic time at which a server process of each database was last terminated, by name hash. Written by any worker.
using TerminationsShm = std::array<std::atomic<int64_t>, 1024>;

} // namespace pgbalancer
