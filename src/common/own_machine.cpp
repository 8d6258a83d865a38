#include "common/own_machine.h"

#include "common/unique_fd.h"
#include "common/words.h"

#include <arpa/inet.h>
#include <memory>
#include <netdb.h>
#include <netinet/in.h>
#include <sys/socket.h>
#include <unistd.h>

namespace pgbalancer {

namespace {

// A socket can be bound only to a local address.
template <class Address> bool can_bind(Address address, int family) {
    const UniqueFd fd(socket(family, SOCK_DGRAM | SOCK_CLOEXEC, 0));
    return fd && bind(fd.get(), reinterpret_cast<const sockaddr *>(&address), sizeof address) == 0;
}

} // namespace

bool names_own_machine(std::string_view host) {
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

bool is_own_name(std::string_view host) {
    char buffer[256]{};
    if (gethostname(buffer, sizeof buffer - 1) != 0) {
        return false;
    }
    const std::string_view name(buffer);
    const bool both_whole = host.find('.') != std::string_view::npos && name.find('.') != std::string_view::npos;
    return !host.empty() && (both_whole ? same_word(host, name)
                                        : same_word(host.substr(0, host.find('.')), name.substr(0, name.find('.'))));
}

std::string own_address_towards(const std::string &host, uint16_t port) {
    addrinfo wanted{};
    wanted.ai_socktype = SOCK_DGRAM;
    addrinfo *found = nullptr;
    if (getaddrinfo(host.c_str(), std::to_string(port).c_str(), &wanted, &found) != 0) {
        return {};
    }
    const std::unique_ptr<addrinfo, decltype(&freeaddrinfo)> list(found, freeaddrinfo);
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

} // namespace pgbalancer
