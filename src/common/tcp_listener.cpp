#include "common/tcp_listener.h"

#include "common/clock.h"

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <memory>
#include <netdb.h>
#include <netinet/in.h>
#include <poll.h>
#include <sys/socket.h>

namespace pgbalancer {

Error listen_error(const std::string &name, const std::string &why) {
    return Error{"could not listen on " + name + ": " + why};
}

namespace {

constexpr int kBacklog = 65535; // the kernel takes the smaller of this and net.core.somaxconn
constexpr int kBindAgainMs = 20;

std::string address_name(const addrinfo &address) {
    char host[NI_MAXHOST];
    char service[NI_MAXSERV];
    if (getnameinfo(address.ai_addr, address.ai_addrlen, host, sizeof host, service, sizeof service,
                    NI_NUMERICHOST | NI_NUMERICSERV) != 0) {
        return "?";
    }
    return address.ai_family == AF_INET6 ? "[" + std::string(host) + "]:" + service : std::string(host) + ":" + service;
}

// Returns 0 or errno.
int bind_tcp(const addrinfo &address, bool comes_later, UniqueFd &out) {
    UniqueFd fd(socket(address.ai_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0));
    const int on = 1;
    const bool is_ipv6 = address.ai_family == AF_INET6;
    if (comes_later) {
        (void)setsockopt(fd.get(), is_ipv6 ? IPPROTO_IPV6 : IPPROTO_IP, is_ipv6 ? IPV6_FREEBIND : IP_FREEBIND, &on,
                         sizeof on);
    }
    if (!fd || setsockopt(fd.get(), SOL_SOCKET, SO_REUSEADDR, &on, sizeof on) != 0 ||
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

Result<std::vector<TcpListener>> listen_tcp(uint16_t port, const std::string &address,
                                            std::chrono::milliseconds patience, const std::vector<std::string> &have,
                                            bool comes_later) {
    const auto deadline = monotonic_now() + patience;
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
    const std::unique_ptr<addrinfo, decltype([](addrinfo *list) { freeaddrinfo(list); })> found(raw);

    std::vector<TcpListener> opened;
    bool bound = false;
    std::string reason = "no address";
    for (const addrinfo *at = found.get(); at != nullptr; at = at->ai_next) {
        TcpListener listener{.fd = {}, .name = address_name(*at)};
        if (std::ranges::find(have, listener.name) != have.end() ||
            std::ranges::find(opened, listener.name, &TcpListener::name) != opened.end()) {
            bound = true;
            continue;
        }
        int error = bind_tcp(*at, comes_later, listener.fd);
        while (error == EADDRINUSE && monotonic_now() < deadline) {
            poll(nullptr, 0, kBindAgainMs);
            error = bind_tcp(*at, comes_later, listener.fd);
        }
        reason = listener.name + ": " + strerror(error);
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
