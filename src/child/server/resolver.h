// resolver.h: resolves a node's host name to an address without blocking the event loop.
//
// Numeric addresses and socket directories are answered at once; names go to libevent's resolver, which reads
// /etc/hosts and /etc/resolv.conf. Answers are kept for kKeep, so a burst of connections asks once or a few times. One
// per worker.
#pragma once

#include "common/dns.h"
#include "common/event_loop.h"

#include <chrono>
#include <cstdint>
#include <string>
#include <unordered_map>

namespace pgbalancer {

class ServerConnection;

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

    DnsClient names_;
    std::unordered_map<std::string, Known> known_; // keyed by "host:port"; one entry per node
};

} // namespace pgbalancer
