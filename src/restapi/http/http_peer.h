// http_peer.h: the identity of an HTTP client: its address, account and certificate. A plain value.
#pragma once

#include "common/auth_address.h"

#include <optional>
#include <string>
#include <sys/types.h>

namespace pgbalancer {

struct HttpPeer : PeerAddress {
    uint32_t door = 0;            // the `door` of the accepting listener; see HttpServer::listen()
    std::optional<uid_t> account; // the client's user ID; known only on a Unix-domain socket
    bool has_certificate = false; // the client was asked for a certificate, and sent a valid one

    HttpPeer() = default;
    HttpPeer(const PeerAddress &address, std::optional<uid_t> uid = {}) // NOLINT: implicit, an address is a peer
        : PeerAddress(address), account(uid) {}

    std::string text() const { return account ? "[local], account " + std::to_string(*account) : PeerAddress::text(); }
};

} // namespace pgbalancer
