// ethernet.h: hardware addresses and ARP messages (RFC 826). Needs CAP_NET_RAW; never waits.
#pragma once

#include "common/auth_address.h"
#include "common/result.h"
#include "common/unique_fd.h"

#include <array>
#include <cstdint>
#include <net/ethernet.h>
#include <netinet/if_ether.h>
#include <netpacket/packet.h>
#include <optional>
#include <string>

namespace pgbalancer {

using HardwareAddress = std::array<unsigned char, ETH_ALEN>;

// Returns the device's hardware address, or nullopt if the device is not Ethernet.
Result<std::optional<HardwareAddress>> hardware_address(int device);
std::string text_of(const HardwareAddress &address); // "00:16:3e:00:00:01"

struct ArpMessage {
    uint16_t operation; // ARPOP_REQUEST, ARPOP_REPLY
    HardwareAddress from;
    PeerAddress own;   // the sender's IPv4 address; left empty in a probe
    PeerAddress asked; // the target IPv4 address
};

// Opens a socket that receives all ARP messages on the device. If this or send_arp() fails, errno is set.
UniqueFd open_arp(int device);
bool send_arp(const UniqueFd &fd, int device, const ArpMessage &message); // broadcasts the message

} // namespace pgbalancer
