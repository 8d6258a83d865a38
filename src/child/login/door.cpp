#include "child/login/door.h"

#include <algorithm>

namespace pgbalancer {

namespace {

constexpr int64_t kForgottenMs = 6000; // one failure is forgotten per interval, which makes ten a minute
constexpr int64_t kFreeFailures = 10;
constexpr int64_t kStepMs = 100; // added delay for each failure beyond kFreeFailures

} // namespace

DoorPlace::DoorPlace(SharedState &shared, int worker, const PeerAddress &address, int64_t now_ms)
    : shared_(shared), since_ms_(now_ms), cells_(shared.cells_of(address)), worker_(worker) {
    bump(shared_.worker(worker_).counters.logging_in);
    for (const uint32_t cell : cells_) {
        shared_.clients_at_door(worker_)[cell].fetch_add(1, std::memory_order_relaxed);
    }
}

DoorPlace::~DoorPlace() {
    drop(shared_.worker(worker_).counters.logging_in);
    for (const uint32_t cell : cells_) {
        shared_.clients_at_door(worker_)[cell].fetch_sub(1, std::memory_order_relaxed);
    }
}

uint64_t clients_at_door(const SharedState &shared, const PeerAddress &address) {
    uint64_t fewest = UINT64_MAX;
    for (const uint32_t cell : shared.cells_of(address)) {
        uint64_t here = 0;
        for (int worker = 0; worker < shared.worker_count(); worker++) {
            here += shared.clients_at_door(worker)[cell].load(std::memory_order_relaxed);
        }
        fewest = std::min(fewest, here);
    }
    return fewest;
}

int64_t note_failed_login(const SharedState &shared, const PeerAddress &address, int64_t now_ms, int64_t most_ms) {
    // Cap the count where the delay reaches `most_ms`, so that a long series of failures is also forgotten soon.
    const int64_t most = kFreeFailures + (most_ms + kStepMs - 1) / kStepMs;
    int64_t fewest = most;
    for (const uint32_t cell : shared.cells_of(address)) {
        std::atomic<int64_t> &forgotten = shared.failed_logins()[cell];
        int64_t before = forgotten.load(std::memory_order_relaxed);
        int64_t after = 0;
        do {
            after = std::min(std::max(before, now_ms) + kForgottenMs, now_ms + most * kForgottenMs);
        } while (!forgotten.compare_exchange_weak(before, after, std::memory_order_relaxed));
        fewest = std::min(fewest, (after - now_ms + kForgottenMs - 1) / kForgottenMs);
    }
    return std::clamp((fewest - kFreeFailures) * kStepMs, int64_t{0}, most_ms);
}

} // namespace pgbalancer
