// write_lease.h: until when a worker may use the primary.
//
// With use_watchdog, other pgbalancers may have made another node the primary as soon as the time in
// WatchdogShm::writes_until_us has passed. A worker sees that by its own clock, for the watchdog process and the
// supervisor may be the ones that are stopped. It looks after each message of a client, before anything is sent on, and
// after each answer of a server, before that is passed on: what a server said earlier it had done earlier. When the
// time is over, everything on the primary stands still for a moment (write_right_policy.h); if it does not come back,
// all that is under way there is given up, and who wants more of it is refused at once (pool_hold.cpp). One worker's;
// nothing blocks.
#pragma once

#include "child/protocol/wire.h"
#include "child/state/write_right_policy.h"
#include "common/event_loop.h"

#include <string>

namespace pgbalancer {

class Worker;

class WriteLease {
  public:
    explicit WriteLease(Worker &worker);
    // Whether there are others at all; as long as the process lives.
    bool watched() const { return watched_; }
    WriteRight right() const { return right_; }
    // Reads the clock. Where that changes anything, it has been done when this returns.
    void look();
    // The error for a session that needs the primary while the lease is over.
    ClientError why_over() const;

  private:
    void tell(const WriteRightFacts &facts, int64_t now_us);

    Worker &worker_;
    const bool watched_;
    const int64_t began_us_;
    WriteRight right_ = WriteRight::held;
    bool told_ = false; // the log, that it is lost
    TimerEvent end_;    // for a worker that sleeps
    int64_t end_us_ = 0;
};

} // namespace pgbalancer
