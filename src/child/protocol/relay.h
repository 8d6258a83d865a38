// relay.h: keeps TLS connections open across an upgrade.
//
// OpenSSL's state cannot leave its process. So a worker of the former program stays behind as a *relay*, which only
// encrypts and decrypts. The new worker gets one end of a socket pair in place of each encrypted socket. The next
// upgrade passes that end on, so no connection goes through two relays.
#pragma once

#include "child/protocol/endpoint.h"

#include <chrono>
#include <memory>
#include <vector>

namespace pgbalancer {

struct RelayedSocket {
    GivenSocket encrypted;
    UniqueFd plain; // the relay's end of the socket pair
    bool leads_to_server = false;
};

// Passes bytes in both directions until all connections have ended. `user_timeout` is tcp_user_timeout.
void run_relay(std::vector<RelayedSocket> sockets, std::chrono::milliseconds user_timeout);

// Returns the stream for the worker's end of the pair. `count`, which may be null, counts the stream while it exists.
std::unique_ptr<EncryptedStream> make_relayed_tls(int fd, const TlsDescription &description, CounterShm *count);

} // namespace pgbalancer
