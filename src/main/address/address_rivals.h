// address_rivals.h: detects another machine that also has the virtual address, for example because it was configured by
// hand or by earlier software. That machine would receive some of the clients.
//
// Uses an ARP probe (RFC 5227, section 2.1.1), so it works only for IPv4. Needs CAP_NET_RAW; never waits.
#pragma once

#include "common/auth_address.h"
#include "common/unique_fd.h"

#include <cstdint>
#include <string>

namespace pgbalancer {

class AddressRivals {
  public:
    // Sends the probe. Call it when the address has just been added to `device`.
    void ask(const PeerAddress &address, int device, int64_t now_us);
    // Stops listening for answers. Call it when the address is removed, because another machine may then have it.
    void forget() { fd_.reset(); }
    // Returns the hardware address of another machine that has answered the probe, or "". Call it periodically.
    std::string find(int64_t now_us);

  private:
    UniqueFd fd_; // open while an answer to the probe may arrive
    PeerAddress address_;
    int64_t asked_us_ = 0;
};

} // namespace pgbalancer
