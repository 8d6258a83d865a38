#include "common/network.h"

#include "common/clock.h"
#include "common/text.h"

#include <arpa/inet.h>
#include <cerrno>
#include <cstddef>
#include <cstring>
#include <netdb.h>
#include <netinet/in.h>
#include <poll.h>
#include <unistd.h>

namespace pgbalancer {

namespace {

constexpr std::array<unsigned char, 12> kMappedPrefix{0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xFF, 0xFF};

PeerAddress make_address(PeerAddress::Family family, const void *bytes, size_t size) {
    PeerAddress out;
    out.family = family;
    memcpy(out.bytes.data(), bytes, size);
    return out;
}

PeerAddress from_ipv6(const in6_addr &address) {
    if (memcmp(address.s6_addr, kMappedPrefix.data(), kMappedPrefix.size()) == 0) {
        return make_address(PeerAddress::Family::ipv4, address.s6_addr + kMappedPrefix.size(), 4);
    }
    return make_address(PeerAddress::Family::ipv6, address.s6_addr, 16);
}

// A socket can be bound only to a local address.
template <class Address> bool can_bind(Address address, int family) {
    const UniqueFd fd(socket(family, SOCK_DGRAM | SOCK_CLOEXEC, 0));
    return fd && bind(fd.get(), reinterpret_cast<const sockaddr *>(&address), sizeof address) == 0;
}

constexpr int kBacklog = 65535; // the kernel takes the smaller of this and net.core.somaxconn
constexpr int kBindRetryMs = 20;

std::string address_name(const addrinfo &address) {
    char host[NI_MAXHOST];
    char service[NI_MAXSERV];
    if (getnameinfo(address.ai_addr, address.ai_addrlen, host, sizeof host, service, sizeof service,
                    NI_NUMERICHOST | NI_NUMERICSERV) != 0) {
        return "?";
    }
    return address.ai_family == AF_INET6 ? fmt::format("[{}]:{}", host, service) : fmt::format("{}:{}", host, service);
}

// Returns 0 or errno.
int bind_tcp(const addrinfo &address, BindOptions options, UniqueFd &out) {
    UniqueFd fd(socket(address.ai_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0));
    const int on = 1;
    const bool is_ipv6 = address.ai_family == AF_INET6;
    if (options.free_bind) {
        (void)setsockopt(fd.get(), is_ipv6 ? IPPROTO_IPV6 : IPPROTO_IP, is_ipv6 ? IPV6_FREEBIND : IP_FREEBIND, &on,
                         sizeof on);
    }
    if (!fd || setsockopt(fd.get(), SOL_SOCKET, SO_REUSEADDR, &on, sizeof on) != 0 ||
        (options.reuse_port && setsockopt(fd.get(), SOL_SOCKET, SO_REUSEPORT, &on, sizeof on) != 0) ||
        // Otherwise [::] would take the IPv4 port as well.
        (is_ipv6 && setsockopt(fd.get(), IPPROTO_IPV6, IPV6_V6ONLY, &on, sizeof on) != 0) ||
        bind(fd.get(), address.ai_addr, address.ai_addrlen) != 0 || listen(fd.get(), kBacklog) != 0) {
        return errno;
    }
    out = std::move(fd);
    return 0;
}

bool is_absent_protocol(int error) { return error == EAFNOSUPPORT || error == EADDRNOTAVAIL; }

} // namespace

// ---- Addresses ----

std::optional<PeerAddress> PeerAddress::from_sockaddr(const sockaddr *address, socklen_t size) {
    if (address == nullptr || size < offsetof(sockaddr, sa_data)) {
        return std::nullopt;
    }
    if (address->sa_family == AF_UNIX) {
        return PeerAddress{};
    }
    if (address->sa_family == AF_INET && size >= sizeof(sockaddr_in)) {
        sockaddr_in in{};
        memcpy(&in, address, sizeof in);
        return make_address(Family::ipv4, &in.sin_addr, 4);
    }
    if (address->sa_family == AF_INET6 && size >= sizeof(sockaddr_in6)) {
        sockaddr_in6 in6{};
        memcpy(&in6, address, sizeof in6);
        return from_ipv6(in6.sin6_addr);
    }
    return std::nullopt;
}

std::optional<PeerAddress> PeerAddress::from_text(std::string_view text) {
    if (text.size() >= INET6_ADDRSTRLEN || text.contains('\0')) {
        return std::nullopt;
    }
    const std::string terminated(text);
    in_addr in{};
    if (inet_pton(AF_INET, terminated.c_str(), &in) == 1) {
        return make_address(Family::ipv4, &in, 4);
    }
    in6_addr in6{};
    if (inet_pton(AF_INET6, terminated.c_str(), &in6) == 1) {
        return from_ipv6(in6);
    }
    return std::nullopt;
}

bool PeerAddress::is_loopback() const {
    if (family == Family::ipv4) {
        return bytes[0] == 127;
    }
    return family == Family::ipv6 && bytes[15] == 1 &&
           std::all_of(bytes.begin(), bytes.end() - 1, [](unsigned char b) { return b == 0; });
}

std::string PeerAddress::text() const {
    char out[INET6_ADDRSTRLEN] = "[local]";
    if (family != Family::local) {
        inet_ntop(family == Family::ipv4 ? AF_INET : AF_INET6, bytes.data(), out, sizeof out);
    }
    return out;
}

std::optional<PeerSocket> PeerSocket::from_sockaddr(const sockaddr *address, socklen_t size) {
    const auto peer = PeerAddress::from_sockaddr(address, size);
    if (!peer) {
        return std::nullopt;
    }
    PeerSocket out{.address = *peer};
    if (address->sa_family == AF_INET) {
        out.port = ntohs(reinterpret_cast<const sockaddr_in *>(address)->sin_port);
    } else if (address->sa_family == AF_INET6) {
        out.port = ntohs(reinterpret_cast<const sockaddr_in6 *>(address)->sin6_port);
    }
    return out;
}

std::optional<PeerSocket> PeerSocket::of_peer(int socket) {
    sockaddr_storage storage{};
    socklen_t size = sizeof storage;
    if (getpeername(socket, reinterpret_cast<sockaddr *>(&storage), &size) != 0) {
        return std::nullopt;
    }
    return from_sockaddr(reinterpret_cast<const sockaddr *>(&storage), size);
}

PeerAddress prefix_mask(PeerAddress::Family family, int bits) {
    PeerAddress mask;
    mask.family = family;
    for (size_t i = 0; bits > 0; i++, bits -= 8) {
        mask.bytes[i] = bits >= 8 ? 0xFF : static_cast<unsigned char>(0xFF << (8 - bits));
    }
    return mask;
}

std::optional<AddressRange> AddressRange::from_text(std::string_view text) {
    const size_t slash = text.find('/');
    const auto base = PeerAddress::from_text(text.substr(0, slash));
    if (!base) {
        return std::nullopt;
    }
    const int bits =
        slash == std::string_view::npos ? base->width() : parse_number<int>(text.substr(slash + 1)).value_or(-1);
    if (bits < 0 || bits > base->width()) {
        return std::nullopt;
    }
    return AddressRange{.base = *base, .mask = prefix_mask(base->family, bits)};
}

bool AddressRange::contains(const PeerAddress &address) const {
    if (address.family != base.family || address.is_local_socket()) {
        return false;
    }
    for (size_t i = 0; i < static_cast<size_t>(address.width()) / 8; i++) {
        if (((address.bytes[i] ^ base.bytes[i]) & mask.bytes[i]) != 0) {
            return false;
        }
    }
    return true;
}

// ---- This machine's addresses ----

bool is_local_host(std::string_view host) {
    return host == "localhost" || host == "::1" || host.starts_with("127.") || host.starts_with('/');
}

bool is_own_address(const std::string &address) {
    sockaddr_in in{};
    in.sin_family = AF_INET;
    sockaddr_in6 in6{};
    in6.sin6_family = AF_INET6;
    return inet_pton(AF_INET, address.c_str(), &in.sin_addr) == 1      ? can_bind(in, AF_INET)
           : inet_pton(AF_INET6, address.c_str(), &in6.sin6_addr) == 1 ? can_bind(in6, AF_INET6)
                                                                       : false;
}

std::string local_host_name() {
    char name[256] = "";
    return gethostname(name, sizeof name - 1) == 0 ? name : "localhost";
}

bool is_own_name(std::string_view host) {
    char buffer[256]{};
    if (gethostname(buffer, sizeof buffer - 1) != 0) {
        return false;
    }
    const std::string_view name(buffer);
    const bool both_whole = host.contains('.') && name.contains('.');
    return !host.empty() &&
           (both_whole ? equals_ignoring_case(host, name)
                       : equals_ignoring_case(host.substr(0, host.find('.')), name.substr(0, name.find('.'))));
}

std::string local_address_for(const std::string &host, uint16_t port) {
    addrinfo wanted{};
    wanted.ai_socktype = SOCK_DGRAM;
    addrinfo *found = nullptr;
    if (getaddrinfo(host.c_str(), std::to_string(port).c_str(), &wanted, &found) != 0) {
        return {};
    }
    const CHandle<addrinfo, freeaddrinfo> list(found);
    const UniqueFd fd(socket(list->ai_family, SOCK_DGRAM | SOCK_CLOEXEC, 0));
    sockaddr_storage own{};
    socklen_t size = sizeof own;
    char text[NI_MAXHOST]{};
    const bool known =
        fd && connect(fd.get(), list->ai_addr, list->ai_addrlen) == 0 &&
        getsockname(fd.get(), reinterpret_cast<sockaddr *>(&own), &size) == 0 &&
        getnameinfo(reinterpret_cast<sockaddr *>(&own), size, text, sizeof text, nullptr, 0, NI_NUMERICHOST) == 0;
    return known ? text : std::string();
}

// ---- Listening TCP sockets, close-on-exec and non-blocking ----

Error listen_error(const std::string &name, const std::string &why) {
    return make_error("could not listen on {}: {}", name, why);
}

Result<std::vector<TcpListener>> listen_tcp(uint16_t port, const std::string &address,
                                            std::chrono::milliseconds retry_time, const std::vector<std::string> &have,
                                            BindOptions options) {
    const auto deadline = monotonic_now() + retry_time;
    const bool any = address == "*";
    addrinfo hints{};
    hints.ai_family = AF_UNSPEC;
    hints.ai_socktype = SOCK_STREAM;
    hints.ai_flags = AI_PASSIVE | AI_NUMERICSERV;
    addrinfo *raw = nullptr;
    const int failed = getaddrinfo(any ? nullptr : address.c_str(), std::to_string(port).c_str(), &hints, &raw);
    if (failed != 0) {
        return listen_error(address, gai_strerror(failed));
    }
    const CHandle<addrinfo, freeaddrinfo> found(raw);

    std::vector<TcpListener> opened;
    bool bound = false;
    std::string reason = "no address";
    for (const addrinfo *at = found.get(); at != nullptr; at = at->ai_next) {
        TcpListener listener{.fd = {}, .name = address_name(*at)};
        if (std::ranges::contains(have, listener.name) ||
            std::ranges::contains(opened, listener.name, &TcpListener::name)) {
            bound = true;
            continue;
        }
        int error = bind_tcp(*at, options, listener.fd);
        while (error == EADDRINUSE && monotonic_now() < deadline) {
            poll(nullptr, 0, kBindRetryMs);
            error = bind_tcp(*at, options, listener.fd);
        }
        reason = fmt::format("{}: {}", listener.name, strerror(error));
        if (error == 0) {
            bound = true;
            opened.push_back(std::move(listener));
        } else if (!is_absent_protocol(error)) {
            return listen_error(listener.name, strerror(error));
        }
    }
    if (!bound) {
        return listen_error(address, reason);
    }
    return opened;
}

} // namespace pgbalancer
