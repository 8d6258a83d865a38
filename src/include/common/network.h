// network.h: network addresses, which of them belong to this machine, and listening on them. Any process.
#pragma once

#include "common/result.h"
#include "common/unique_fd.h"

#include <algorithm>
#include <array>
#include <chrono>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <sys/socket.h>
#include <vector>

namespace pgbalancer {

// ---- Addresses ----
// An IPv4 address mapped into IPv6 (::ffff:a.b.c.d) counts as IPv4, so that a client cannot avoid a rule by using
// another kind of socket.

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

// ---- A host with its port, as URLs have them (RFC 3986): "db1:5432", "[::1]:5432" ----

// `host`: a name, an address with brackets or without, or the directory of a Unix-domain socket.
inline std::string host_and_port(std::string_view host, unsigned port) {
    const bool is_ipv6 = !host.starts_with('/') && !host.starts_with('[') && host.contains(':');
    const std::string name(host);
    return (is_ipv6 ? "[" + name + "]" : name) + ":" + std::to_string(port);
}

// Returns the host part, without brackets. The port is optional.
inline std::string_view host_of(std::string_view text) {
    if (text.starts_with('[')) {
        return text.substr(1, std::min(text.find(']'), text.size()) - 1);
    }
    return text.substr(0, text.rfind(':'));
}

// ---- This machine's addresses ----

// Returns true for a loopback address, "localhost", or the directory of a Unix-domain socket. These always mean the
// local machine; any other name may resolve to anything.
bool is_local_host(std::string_view host);

// Whether one of this machine's interfaces has that numeric address.
bool is_own_address(const std::string &address);

// Returns this machine's host name, or "localhost" if it cannot be read.
std::string local_host_name();
// Returns true if `host` is this machine's host name, with or without its domain.
bool is_own_name(std::string_view host);

// Returns the local address that a connection to `host` would use, or an empty string if there is none. Sends no packet
// to the host, but may look up its name.
std::string local_address_for(const std::string &host, uint16_t port);

// ---- Listening TCP sockets, close-on-exec and non-blocking ----

struct TcpListener {
    UniqueFd fd;
    std::string name; // "127.0.0.1:9999", "[::1]:9999"
};

struct BindOptions {
    bool free_bind = false;  // the machine need not have the address yet
    bool reuse_port = false; // other processes may listen on the same port
};

// Opens the listeners for `address`; "*" means every address. A name may resolve to several addresses. Those of a
// protocol that this machine lacks are skipped, as long as one address works; any other failure is an error. Addresses
// listed in `have` are skipped too. `retry_time` is how long to block while the port is in use.
Result<std::vector<TcpListener>> listen_tcp(uint16_t port, const std::string &address,
                                            std::chrono::milliseconds retry_time = {},
                                            const std::vector<std::string> &have = {}, BindOptions options = {});

Error listen_error(const std::string &name, const std::string &why);

} // namespace pgbalancer
