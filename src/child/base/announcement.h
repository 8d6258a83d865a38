// announcement.h: whether a change may be acknowledged, where other pgbalancers must know of it first.
//
// With read_your_writes = global and use_watchdog, a read through any pgbalancer must see all changes acknowledged
// before it. So the others must know that this one writes before it acknowledges a write (watchdog/leases/silence.h). A
// worker announces that at a transaction's first change, while the server executes it. The server's answer is forwarded
// only if it was read while the announcement was valid; otherwise it is held until the announcement becomes valid
// (unannounced.h). One per worker; nothing blocks.
#pragma once

#include <cstdint>

namespace pgbalancer {

class SharedState;

class Announcement {
  public:
    // `watchdog` is the bell that wakes the watchdog process, which sends the announcement.
    Announcement(SharedState &shared, int watchdog) : shared_(shared), watchdog_(watchdog) {}

    // Requests the announcement. Called when a session makes a change that will be acknowledged to its client.
    void make();
    // Whether the announcement is valid, so that changes may be acknowledged now. If not, requests it again.
    [[nodiscard]] bool stands();

    // Returns the monotonic time of the newest change, through any instance, that a read must see. Returns kForEver if
    // another instance may be writing at any moment, and 0 if this instance has no quorum.
    int64_t newest_change_us() const;

  private:
    SharedState &shared_;
    const int watchdog_;
};

} // namespace pgbalancer
