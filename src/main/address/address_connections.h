// address_connections.h: resets the TCP connections to an address of this machine, just before the address is removed.
//
// Otherwise a client that waits for an answer would wait forever, because this machine can no longer use the address.
// Needs CAP_NET_ADMIN, and a kernel with CONFIG_INET_DIAG_DESTROY such as Debian's; does nothing without them. Never
// waits.
#pragma once

#include "common/auth_address.h"

namespace pgbalancer {

void end_connections(const PeerAddress &address);

} // namespace pgbalancer
