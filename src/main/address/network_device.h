// network_device.h: the kernel's side of the virtual address: adding and removing an address, resetting its
// connections, and announcing it to the network.
//
// The kernel answers before the sending call returns, so nothing here waits.
#pragma once

#include "common/network.h"
#include "common/result.h"
#include "common/unique_fd.h"
#include "main/address/address_policy.h"

#include <array>
#include <chrono>
#include <cstddef>
#include <cstdint>
#include <net/ethernet.h>
#include <netinet/if_ether.h>
#include <netpacket/packet.h>
#include <optional>
#include <string>
#include <vector>

namespace pgbalancer {

// ---- Addresses of devices (rtnetlink(7)) ----
// No socket is left open that a child could inherit. Changes need CAP_NET_ADMIN.

Result<std::vector<InterfaceAddress>> list_addresses();
// Returns nullopt if no device has the address, or if the addresses cannot be listed.
std::optional<InterfaceAddress> find_own_address(const PeerAddress &address);

// Adds the address without a network prefix, or renews its lifetime. Outgoing connections never use it as their source.
Status set_address(const PeerAddress &address, int device, std::chrono::seconds lifetime);
// Sets the lifetime of an address with the given prefix and device, and adds the address again if it is gone.
Status set_address(const InterfaceAddress &wanted, std::chrono::seconds lifetime);
// Succeeds also if the device does not have the address.
Status remove_address(const PeerAddress &address, int device);

// Returns a name such as "eth0", or an empty string if there is no such device.
std::string device_name(int device);
int device_index(const std::string &name); // returns 0 if there is no such device

// Resets the TCP connections to an address that leaves this machine. Returns how many of them this account had open.
//
// Otherwise a client that waits for an answer would wait forever. Once the address is gone, only a socket with
// allow_foreign_source() (main/process/listeners.h) can send its reset. Needs CAP_NET_ADMIN, and a kernel with
// CONFIG_INET_DIAG_DESTROY such as Debian's; only counts without them.
uint32_t end_connections(const PeerAddress &address);

// ---- ARP (RFC 826) and announcements ----
// These need CAP_NET_RAW.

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

// Announces on `device` that an address is now on this machine: by gratuitous ARP (RFC 5227, section 2.3), or by an
// unsolicited neighbour advertisement (RFC 4861, section 7.2.6).
//
// Otherwise neighbours would send to the former machine until their caches expire.
// Succeeds without sending anything if the device is not Ethernet.
Status announce_address(const PeerAddress &address, int device);

// Detects another machine that also has the virtual address, for example because it was configured by
// hand or by earlier software. That machine would receive some of the clients.
//
// Uses an ARP probe (RFC 5227, section 2.1.1), so it works only for IPv4.
class ConflictProbe {
  public:
    // Sends the probe. Call it when the address has just been added to `device`.
    void send_probe(const PeerAddress &address, int device, int64_t now_us);
    // Stops listening for answers. Call it when the address is removed, because another machine may then have it.
    void forget() { fd_.reset(); }
    // Returns the hardware address of another machine that has answered the probe, or "". Call it periodically.
    std::string find(int64_t now_us);

  private:
    UniqueFd fd_; // open while an answer to the probe may arrive
    PeerAddress address_;
    int64_t sent_us_ = 0;
};

} // namespace pgbalancer
