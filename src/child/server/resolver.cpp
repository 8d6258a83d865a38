#include "child/server/resolver.h"

#include "child/server/server_connection.h"
#include "common/clock.h"

#include <cstring>
#include <netdb.h>
#include <sys/un.h>

namespace pgbalancer {

namespace {

bool socket_directory(const std::string &host, uint16_t port, ResolvedAddress &out) {
    auto &address = reinterpret_cast<sockaddr_un &>(out.storage);
    const std::string path = host + "/.s.PGSQL." + std::to_string(port);
    if (path.size() >= sizeof address.sun_path) {
        return false;
    }
    address.sun_family = AF_UNIX;
    memcpy(address.sun_path, path.c_str(), path.size() + 1);
    out.size = sizeof address;
    return true;
}

bool numeric(const std::string &host, uint16_t port, ResolvedAddress &out) {
    addrinfo hints{};
    hints.ai_flags = AI_NUMERICHOST | AI_NUMERICSERV;
    hints.ai_socktype = SOCK_STREAM;
    addrinfo *list = nullptr;
    if (getaddrinfo(host.c_str(), std::to_string(port).c_str(), &hints, &list) != 0) {
        return false;
    }
    memcpy(&out.storage, list->ai_addr, list->ai_addrlen);
    out.size = list->ai_addrlen;
    freeaddrinfo(list);
    return true;
}

} // namespace

void Resolver::resolve(const std::string &host, uint16_t port, ServerConnection &asker, ResolverTicket &ticket) {
    ResolvedAddress address;
    if (host.starts_with('/')) {
        if (socket_directory(host, port, address)) {
            asker.on_resolved(&address, {});
        } else {
            asker.on_resolved(nullptr, "socket path too long: " + host);
        }
        return;
    }
    if (numeric(host, port, address)) {
        asker.on_resolved(&address, {});
        return;
    }
    const std::string key = host + ":" + std::to_string(port);
    const auto known = known_.find(key);
    if (known != known_.end() && known->second.until > monotonic_now()) {
        address = known->second.address;
        asker.on_resolved(&address, {});
        return;
    }
    const auto done = [this, &asker, key](const DnsClient::Addresses &found) {
        if (found) {
            known_[key] = {found->front(), monotonic_now() + kKeep};
            asker.on_resolved(&found->front(), {});
        } else {
            asker.on_resolved(nullptr, "could not translate host name: " + found.error().message);
        }
    };
    if (!names_.resolve(host, port, AF_UNSPEC, done, &ticket)) {
        asker.on_resolved(nullptr, "no DNS resolver is available for host name " + host);
    }
}

} // namespace pgbalancer
