// replay_waits.h: the reads that wait a moment for a standby to replay a commit (read_your_writes_wait).
//
// A table that is written every few milliseconds is rarely known to be fresh on a standby at the moment of a read. But
// a read needs only the commits from before its arrival, and a standby has those a moment later.
//
// A strict read always waits, because only a query that is sent after its arrival can confirm a standby.
//
// Two rules bound the cost. A session waits for marks for at most a quarter of its time. After waits that were in vain,
// the worker lets no such read wait for a while. One object per worker; times are microseconds of the monotonic clock.
#pragma once

#include "child/session/session.h"
#include "common/event_loop.h"

#include <cstdint>
#include <vector>

namespace pgbalancer {

class ServingWorker;

class ReplayWaits {
  public:
    // `wakeup` is PositionWakeups::to_workers.
    ReplayWaits(ServingWorker &worker, int wakeup) : worker_(worker), wakeup_(wakeup) {}

    // What stays the same while a read is routed again and again.
    struct Read {
        enum class Awaits : uint8_t { nothing, confirmation, mark, position, standby, site_lag_error };
        uint64_t random = 0;    // for decide_route()
        int64_t arrival_us = 0; // 0 until it is needed
        int64_t deadline_us = 0;
        Awaits awaits = Awaits::nothing;
    };

    // Returns the session's read if it has waited and is being handled again. Only the first call returns it.
    const Read *take_resumed(const Session &session) {
        if (resumed_ != &session) {
            return nullptr;
        }
        resumed_ = nullptr;
        return &resumed_read_;
    }
    // Call this with the route of a read that is strict, has been resumed, or that a mark sends to the primary. Returns
    // true if the session now waits. Its read is handled again when a standby has become fresher, or the time is up.
    bool begin_wait(Session &session, const Route &route, Read read);
    // Makes the session wait in the same way, but without any rule.
    void add(Session &session, const Read &read, int64_t now_us);
    void withdraw(const Session &session);
    bool has(const Session &session) const;

  private:
    struct Waiter {
        SessionId session;
        Read read;
    };
    // The time in which no read begins to wait. It doubles while waits are in vain.
    struct Pause {
        int64_t length_us = 0;
        int64_t until_us = 0;

        void note_end(const Read &read, bool is_in_vain, int64_t now_us);
    };

    void on_wakeup(short) { resume_all(); }
    void resume_all();
    bool awaits_confirmation(const Route &route, Read &read, int64_t now_us);
    bool awaits_mark(Session &session, const Route &route, Read &read, int64_t now_us);

    ServingWorker &worker_;
    int wakeup_;
    IoEvent wakeup_event_;
    TimerEvent timer_;
    std::vector<Waiter> waiters_;
    const Session *resumed_ = nullptr;
    Read resumed_read_;
    int64_t timer_us_ = 0; // the earliest deadline of the waiters
    Pause confirmation_pause_;
    Pause mark_pause_;
};

} // namespace pgbalancer
