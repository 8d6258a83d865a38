// address_announcement.h: announces to the network that an address is now on this machine: by gratuitous ARP (RFC 5227,
// section 2.3), or by an unsolicited neighbour advertisement (RFC 4861, section 7.2.6).
//
// Otherwise neighbours would send to the former machine until their caches expire. Needs CAP_NET_RAW; never waits.
#pragma once

#include "common/auth_address.h"
#include "common/result.h"

namespace pgbalancer {

// Announces the address on `device`. Succeeds without sending anything if the device is not Ethernet.
Status announce_address(const PeerAddress &address, int device);

} // namespace pgbalancer
