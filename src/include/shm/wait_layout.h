// wait_layout.h: the shared memory that says why clients wait. Part of layout.h, whose conventions apply.
//
// The health process finds the causes (health/wait_policy.h). The REST API shows them, the supervisor logs them, and a
// worker adds one to the error of a client that has waited too long.
#pragma once

#include "shm/primitives.h"

#include <array>
#include <atomic>
#include <cstdint>

namespace pgbalancer {

enum class WaitCause : uint8_t {
    lock_holder,
    slow_statements, // also long transactions
    pinned_sessions,
    greedy_user,
    pool_too_small,
    server_full,
    no_primary,
    paused,
    no_answer, // a worker does not respond, or new server connections do not open
};

// The request to pgbalancer that ends a cause.
enum class WaitRemedy : uint8_t {
    none,
    end_sessions,
    cancel_sessions,
    set_parameter,
    promote,
    attach,
    restart,
    resume
};

// The texts hold no control character and no invalid UTF-8, except for `database` and `user`.
struct WaitExplanation {
    WaitCause cause = WaitCause::no_answer;
    bool is_planned = false; // a pause or an operation, which has its own log lines and events
    int64_t waited_ms = 0;   // for how long clients have been queued
    uint64_t queued = 0;
    FixedText<64> database; // of the pool with the most queued clients, like `user`
    FixedText<64> user;
    FixedText<768> sentence;
    FixedText<512> hint; // the sentence for clients, which names no session, user or database
    FixedText<256> advice;
    FixedText<1280> command; // a shell command that follows the advice; empty if there is none

    WaitRemedy remedy = WaitRemedy::none; // the same as `command`, if that is a request to pgbalancer
    FixedText<48> parameter;
    int32_t value = 0;          // of `parameter`, or the number of the node that the remedy concerns
    uint32_t session_count = 0; // entries used in `sessions`
    std::array<uint32_t, 100> sessions{};
};

// Written by the health process, about twice a second.
struct WaitsShm {
    std::atomic<int64_t> checked_ms{0}; // monotonic
    std::atomic<uint32_t> count{0};
    std::array<DoubleSeqlockShm<WaitExplanation>, 16> explanations; // those with the most queued clients first
};

// The limit of PostgreSQL that has refused a connection.
enum class ServerLimit : uint8_t { max_connections, role, database };

// One for each row of a pool (pool_layout.h).
struct PoolWaitShm {
    // Written by any worker: when a server last refused a connection as too many (monotonic), which one, and why.
    std::atomic<int64_t> refused_ms{0};
    std::atomic<int32_t> refusing_node{0};
    std::atomic<ServerLimit> limit{};
    // Written by the health process: the pool's entry in WaitsShm::explanations, as of `explained_ms` (monotonic).
    std::atomic<uint8_t> explanation{0};
    std::atomic<int64_t> explained_ms{0};
};

// Readers ignore what the health process has written longer ago than this.
inline constexpr int64_t kExplanationLastsMs = 5000;

} // namespace pgbalancer
