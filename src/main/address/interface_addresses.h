// interface_addresses.h: lists, adds and removes the addresses of this machine's network devices (rtnetlink(7)).
//
// The kernel answers before the sending call returns, so nothing here waits. No socket is left open that a child could
// inherit. Changes need CAP_NET_ADMIN.
#pragma once

#include "main/address/address_policy.h"

#include <chrono>
#include <vector>

namespace pgbalancer {

Result<std::vector<InterfaceAddress>> list_addresses();

// Adds the address without a network prefix, or renews its lifetime. Outgoing connections never use it as their source.
Status set_address(const PeerAddress &address, int device, std::chrono::seconds lifetime);
// Sets the lifetime of an address with the given prefix and device, and adds the address again if it is gone.
Status set_address(const InterfaceAddress &wanted, std::chrono::seconds lifetime);
// Succeeds also if the device does not have the address.
Status remove_address(const PeerAddress &address, int device);

// Returns a name such as "eth0", or an empty string if there is no such device.
std::string device_name(int device);
int device_index(const std::string &name); // returns 0 if there is no such device

} // namespace pgbalancer
