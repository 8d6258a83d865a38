// leadership_news.h: adds an event to the history whenever the leader of the pgbalancers changes. Supervisor only.
#pragma once

#include "common/event_loop.h"
#include "shm/watchdog_report.h"

#include <chrono>
#include <optional>
#include <string>

namespace pgbalancer {

// Describes the change of leader since the last call, if any. Having no leader is reported only after kPatience. Pure.
class LeadershipChange {
  public:
    static constexpr std::chrono::microseconds kPatience{3000000};

    std::optional<std::string> next(const WatchdogReport &report, int64_t now_us);

  private:
    int told_ = -1; // number of the leader that was last reported; -1 = none
    std::optional<int64_t> vacant_since_us_;
};

class LeadershipNews {
  public:
    LeadershipNews(EventLoop &loop, SharedState &shared) : loop_(loop), shared_(shared) {}

    void begin();

  private:
    void look();

    EventLoop &loop_;
    SharedState &shared_;
    LeadershipChange change_;
    TimerEvent timer_;
};

} // namespace pgbalancer
