// resolver.h: resolves a node's host name to an address without blocking the event loop.
//
// Numeric addresses and socket directories are answered at once; names go to libevent's resolver, which reads
// /etc/hosts and /etc/resolv.conf. Answers are kept for kKeep, so a burst of connections asks once or a few times. One
// per worker.
#pragma once

#include "common/event_loop.h"
#include "common/name_lookup.h"

#include <chrono>
#include <cstdint>
#include <string>
#include <sys/socket.h>
#include <unordered_map>

struct addrinfo;

namespace pgbalancer {

class ServerConnection;

struct ResolvedAddress {
    sockaddr_storage storage{};
    socklen_t size = 0;
    int family() const { return storage.ss_family; }
};

// Handle of a pending lookup, owned by the caller that waits. Destroying the ticket cancels the lookup. The Question
// itself lives until libevent calls back, even after a cancellation.
class ResolverTicket {
  public:
    ResolverTicket() = default;
    ~ResolverTicket() { cancel(); }
    ResolverTicket(const ResolverTicket &) = delete;
    ResolverTicket &operator=(const ResolverTicket &) = delete;
    void cancel();

  private:
    friend class Resolver;
    struct Question *question_ = nullptr;
};

class Resolver {
  public:
    explicit Resolver(EventLoop &loop) : names_(loop) {}

    // Calls asker.on_resolved(address, error), perhaps before it returns.
    void resolve(const std::string &host, uint16_t port, ServerConnection &asker, ResolverTicket &ticket);

  private:
    static constexpr std::chrono::seconds kKeep{10};
    struct Known {
        ResolvedAddress address;
        std::chrono::nanoseconds until;
    };
    static void on_answer(int result, addrinfo *list, void *question) noexcept;

    NameLookup names_;
    std::unordered_map<std::string, Known> known_; // keyed by "host:port"; one entry per node
};

} // namespace pgbalancer
