// auth_address.h: a client's address, as used for authentication. A value type for any process.
//
// An IPv4 address mapped into IPv6 (::ffff:a.b.c.d) counts as IPv4, so that a client cannot avoid a rule by using
// another kind of socket.
#pragma once

#include <array>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <sys/socket.h>

namespace pgbalancer {

struct PeerAddress {
    enum class Family : uint8_t { local, ipv4, ipv6 }; // local: a Unix-domain socket
    Family family = Family::local;
    std::array<unsigned char, 16> bytes{}; // network order; the first 4 for IPv4

    // Takes an address from accept(2) or getpeername(2). Returns nullopt for another family or a truncated address.
    static std::optional<PeerAddress> from_sockaddr(const sockaddr *address, socklen_t size);
    // Parses a numeric address. Host names are not resolved.
    static std::optional<PeerAddress> from_text(std::string_view text);

    bool is_local_socket() const { return family == Family::local; }
    bool is_loopback() const; // 127.0.0.0/8, ::1
    // Bits of an address of this family: 32 or 128; 0 for local.
    int width() const { return family == Family::ipv4 ? 32 : family == Family::ipv6 ? 128 : 0; }
    std::string text() const; // "[local]" for a Unix-domain socket, as in PostgreSQL's messages

    bool operator==(const PeerAddress &) const = default;
};

// One end of a connection. The port is 0 if it is unknown, or for a Unix-domain socket.
struct PeerSocket {
    PeerAddress address;
    uint16_t port = 0;

    // As PeerAddress::from_sockaddr().
    static std::optional<PeerSocket> from_sockaddr(const sockaddr *address, socklen_t size);
    // Returns the remote end of a socket, or nullopt if the socket is no longer connected.
    static std::optional<PeerSocket> of_peer(int socket);

    bool operator==(const PeerSocket &) const = default;
};

// Returns a netmask of this family with the first `bits` bits set.
PeerAddress prefix_mask(PeerAddress::Family family, int bits);

// A range of IP addresses. No range contains a Unix-domain address.
struct AddressRange {
    PeerAddress base;
    PeerAddress mask;

    // Parses a numeric address with an optional prefix length: "10.0.0.0/8", "::1".
    static std::optional<AddressRange> from_text(std::string_view text);
    bool contains(const PeerAddress &address) const;
};

} // namespace pgbalancer
