// trusted_servers.h: pings trusted_servers, such as the router, to detect that this machine is cut off from the
// network. A pgbalancer that reaches none of them leaves the leadership to another pgbalancer, if one can take it.
//
// A separate process pings them twice a second, because name lookups block. It publishes the result in shared memory
// (WatchdogShm::cut_off).
#pragma once

#include "common/result.h"
#include "common/unique_fd.h"
#include "main/process/child_process.h"
#include "shm/watchdog_layout.h"

#include <cstdint>
#include <string>
#include <sys/socket.h>
#include <vector>

namespace pgbalancer {

// Checks whether a machine is reachable, by ICMP echo (RFC 792 and RFC 4443).
//
// The kernel allows this for the groups in net.ipv4.ping_group_range, and for any process with CAP_NET_RAW.
class Ping {
  public:
    // Returns true if this process may send pings.
    static bool is_allowed();
    // Opens a socket for pinging the address. Also fails if there is currently no route to it.
    static Result<Ping> open(const sockaddr *address, socklen_t size);

    // Sends one echo request without waiting. A send error is treated like a missing reply.
    void send_echo();
    // Returns true if any echo reply has arrived since the last call.
    bool has_answered();

  private:
    Ping(UniqueFd fd, int family, bool raw) : fd_(std::move(fd)), family_(family), raw_(raw) {}

    UniqueFd fd_;
    int family_;
    bool raw_;
    uint16_t sequence_ = 0;
};

class TrustedServers {
  public:
    // All arguments must outlive this object.
    TrustedServers(ProcessTitle &title, ChildWatch *watch, WatchdogShm &watchdog)
        : process_(title, watch), watchdog_(watchdog) {}

    // Sets the servers to ping. Call it regularly, because it also replaces a ping process that has died.
    void set_servers(const std::vector<std::string> &servers, int64_t now_us);
    // Returns true if `pid` was the ping process.
    bool reap(pid_t pid) { return process_.reap(pid); }

  private:
    HelperProcess process_;
    WatchdogShm &watchdog_;
    std::vector<std::string> servers_; // the servers that the running process pings
    int64_t started_us_ = 0;
};

} // namespace pgbalancer
