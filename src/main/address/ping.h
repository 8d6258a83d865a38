// ping.h: checks whether a machine is reachable, by ICMP echo (RFC 792 and RFC 4443).
//
// The kernel allows this for the groups in net.ipv4.ping_group_range, and for any process with CAP_NET_RAW.
#pragma once

#include "common/result.h"
#include "common/unique_fd.h"

#include <cstdint>
#include <sys/socket.h>

namespace pgbalancer {

class Ping {
  public:
    // Returns true if this process may send pings.
    static bool is_allowed();
    // Opens a socket for pinging the address. Also fails if there is currently no route to it.
    static Result<Ping> open(const sockaddr *address, socklen_t size);

    // Sends one echo request without waiting. A send error is treated like a missing reply.
    void ask();
    // Returns true if any echo reply has arrived since the last call.
    bool has_answered();

  private:
    Ping(UniqueFd fd, int family, bool raw) : fd_(std::move(fd)), family_(family), raw_(raw) {}

    UniqueFd fd_;
    int family_;
    bool raw_;
    uint16_t asked_ = 0;
};

} // namespace pgbalancer
