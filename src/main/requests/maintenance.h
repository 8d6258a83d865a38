// maintenance.h: maintenance mode. While it is on, pgbalancer changes nothing on the servers by itself: it starts no
// failover and repoints no standby. Clients are served as usual, and operators' requests are carried out.
//
// The mode is published in shared memory, and saved in the state file to survive a restart. If it is left on by
// mistake, a failover is missed, so a reminder is logged regularly. Supervisor only.
#pragma once

#include "common/event_loop.h"
#include "shm/shared_state.h"

#include <chrono>
#include <cstdint>

namespace pgbalancer {

class Maintenance {
  public:
    static constexpr std::chrono::minutes kReminderInterval{15};

    // `loop` and `shared` must outlive this object. The mode may already be on, restored from the state file.
    Maintenance(EventLoop &loop, SharedState &shared, std::chrono::microseconds reminder_interval = kReminderInterval);

    // Turns maintenance mode on or off. Returns true if the mode changed.
    bool set(bool on);
    // Applies the mode that was requested at another pgbalancer. `since_us` is when it began; 0 means off.
    void adopt(int64_t since_us);

  private:
    void remind();
    void log_mode();

    EventLoop &loop_;
    SharedState &shared_;
    std::chrono::microseconds reminder_interval_;
    TimerEvent timer_;
};

} // namespace pgbalancer
