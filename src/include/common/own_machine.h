// own_machine.h: which addresses are this machine's.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

namespace pgbalancer {

// Returns true for a loopback address, "localhost", or the directory of a Unix-domain socket. These always mean the
// local machine; any other name may resolve to anything.
bool names_own_machine(std::string_view host);

// Whether one of this machine's interfaces has that numeric address.
bool is_own_address(const std::string &address);

// Returns true if `host` is this machine's host name, with or without its domain.
bool is_own_name(std::string_view host);

// Returns the local address that a connection to `host` would use, or an empty string if there is none. Sends no packet
// to the host, but may look up its name.
std::string own_address_towards(const std::string &host, uint16_t port);

} // namespace pgbalancer
