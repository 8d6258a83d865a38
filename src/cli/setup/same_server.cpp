#include "cli/setup/same_server.h"

#include "common/own_machine.h"

#include <algorithm>
#include <memory>
#include <netdb.h>
#include <set>
#include <sys/socket.h>

namespace pgbalancer {

namespace {

std::set<std::string> addresses_of(const std::string &host) {
    addrinfo wanted{};
    wanted.ai_socktype = SOCK_STREAM;
    addrinfo *found = nullptr;
    if (host.starts_with('/') || getaddrinfo(host.c_str(), nullptr, &wanted, &found) != 0) {
        return {};
    }
    const std::unique_ptr<addrinfo, decltype(&freeaddrinfo)> list(found, freeaddrinfo);
    std::set<std::string> addresses;
    for (const addrinfo *one = found; one != nullptr; one = one->ai_next) {
        char text[NI_MAXHOST]{};
        if (getnameinfo(one->ai_addr, one->ai_addrlen, text, sizeof text, nullptr, 0, NI_NUMERICHOST) == 0) {
            addresses.emplace(text);
        }
    }
    return addresses;
}

bool is_loopback(const std::string &host) {
    return host == "localhost" || host == "127.0.0.1" || host == "::1" || host.starts_with('/');
}

// Requires `one` to be loopback or a socket, because two other addresses of this machine may each have a server.
bool both_mean_own_machine(const std::string &one, const std::string &other) {
    return is_loopback(one) && (is_loopback(other) || is_own_name(other) || is_own_address(other));
}

} // namespace

bool lead_to_one_server(const ServerAddress &one, const ServerAddress &other) {
    if (one.port != other.port) {
        return false;
    }
    if (one.host == other.host || both_mean_own_machine(one.host, other.host) ||
        both_mean_own_machine(other.host, one.host)) {
        return true;
    }
    const std::set<std::string> addresses = addresses_of(one.host);
    return std::ranges::any_of(addresses_of(other.host),
                               [&](const std::string &address) { return addresses.contains(address); });
}

} // namespace pgbalancer
