// trusted_servers.h: machines that answer a ping as long as this one is not cut off (trusted_servers), such as the
// router. Who reaches none of them leaves leadership to others.
//
// A process of its own asks them all twice a second, since looking up names blocks, and says in shared memory what it
// has found (WatchdogShm::cut_off).
#pragma once

#include "main/process/attendant.h"
#include "shm/watchdog_layout.h"

#include <cstdint>
#include <string>
#include <vector>

namespace pgbalancer {

class TrustedServers {
  public:
    // All must outlive this.
    TrustedServers(ProcessTitle &title, ChildWatch *watch, WatchdogShm &watchdog)
        : process_(title, watch), watchdog_(watchdog) {}

    // Has these asked from now on. To be called again and again: a process that was lost is replaced.
    void ask(const std::vector<std::string> &servers, int64_t now_us);
    // True if that was the process.
    bool reap(pid_t pid) { return process_.reap(pid); }

  private:
    Attendant process_;
    WatchdogShm &watchdog_;
    std::vector<std::string> asked_; // by the process
    int64_t started_us_ = 0;
};

// The process. `order` closes when it is dismissed.
int run_trusted_servers(const std::vector<std::string> &servers, WatchdogShm &watchdog, int order);

} // namespace pgbalancer
