#include "child/base/announcement.h"

#include "common/bell.h"
#include "common/clock.h"
#include "shm/shared_state.h"

#include <algorithm>

namespace pgbalancer {

namespace {

// wanted_us is updated at most this often, because all workers write to the same memory.
constexpr int64_t kNotedUs = 10'000;

} // namespace

void Announcement::make() {
    SpeechShm &speech = shared_.watchdog().speech;
    const int64_t now_us = monotonic_now_us();
    if (now_us - speech.wanted_us.load(std::memory_order_relaxed) > kNotedUs) {
        speech.wanted_us.store(now_us, std::memory_order_release);
    }
    if (now_us >= speech.speaks_until_us.load(std::memory_order_acquire)) {
        ring(watchdog_);
    }
}

bool Announcement::stands() {
    const int64_t until_us = shared_.watchdog().speech.speaks_until_us.load(std::memory_order_acquire);
    if (monotonic_now_us() < until_us) {
        return true;
    }
    make();
    return false;
}

int64_t Announcement::newest_change_us() const {
    const SharedState &shared = shared_;
    const SpeechShm &speech = shared.watchdog().speech;
    const WatchdogShm &watchdog = shared.watchdog();
    const int64_t now_us = monotonic_now_us();
    if (now_us >= watchdog.writes_until_us.load(std::memory_order_acquire) &&
        !watchdog.majority.load(std::memory_order_relaxed)) {
        return 0; // without a quorum, Config::no_quorum_reads decides whether reads are allowed
    }
    const int64_t quiet_until_us = speech.quiet_until_us.load(std::memory_order_acquire);
    if (now_us >= quiet_until_us) {
        return kForEver;
    }
    return std::max(shared.last_write_us(), speech.quiet_since_us.load(std::memory_order_acquire));
}

} // namespace pgbalancer
