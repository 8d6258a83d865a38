// trusted_servers.h: pings trusted_servers, such as the router, to detect that this machine is cut off from the
// network. A pgbalancer that reaches none of them leaves the leadership to another pgbalancer, if one can take it.
//
// A separate process pings them twice a second, because name lookups block. It publishes the result in shared memory
// (WatchdogShm::cut_off).
#pragma once

#include "main/process/attendant.h"
#include "shm/watchdog_layout.h"

#include <cstdint>
#include <string>
#include <vector>

namespace pgbalancer {

class TrustedServers {
  public:
    // All arguments must outlive this object.
    TrustedServers(ProcessTitle &title, ChildWatch *watch, WatchdogShm &watchdog)
        : process_(title, watch), watchdog_(watchdog) {}

    // Sets the servers to ping. Call it regularly, because it also replaces a ping process that has died.
    void ask(const std::vector<std::string> &servers, int64_t now_us);
    // Returns true if `pid` was the ping process.
    bool reap(pid_t pid) { return process_.reap(pid); }

  private:
    Attendant process_;
    WatchdogShm &watchdog_;
    std::vector<std::string> asked_; // the servers that the running process pings
    int64_t started_us_ = 0;
};

// The body of the ping process. `order` closes when the process is dismissed.
int run_trusted_servers(const std::vector<std::string> &servers, WatchdogShm &watchdog, int order);

} // namespace pgbalancer
