// proxied_clients.h: the real addresses of clients that connect through a trusted proxy.
//
// The kernel knows only the proxy's address. The address from the PROXY header is kept here and not in the session,
// because most sessions have no proxy. One per worker.
#pragma once

#include "common/auth_address.h"
#include "common/log.h"

#include <cstdint>
#include <string>
#include <unordered_map>
#include <vector>

namespace pgbalancer {

class ProxiedClients {
  public:
    // Sets the trusted networks (proxy_protocol_networks). Connected clients keep their addresses.
    void trust(const std::vector<std::string> &networks);
    // True if connections from this address must begin with a PROXY protocol header.
    bool trusts(const PeerAddress &address) const;

    // `session` is the session's index in this worker.
    void add(uint32_t session, const PeerSocket &client) { clients_.insert_or_assign(session, client); }
    const PeerSocket *find(uint32_t session) const {
        const auto found = clients_.empty() ? clients_.end() : clients_.find(session);
        return found == clients_.end() ? nullptr : &found->second;
    }
    void remove(uint32_t session) { clients_.erase(session); }

    // Logs a warning about a misbehaving connection from a trusted address, at most once a minute.
    void complain(const PeerAddress &address, const std::string &why);

  private:
    std::vector<AddressRange> trusted_;
    std::unordered_map<uint32_t, PeerSocket> clients_;
    LogThrottle complaints_{60'000};
};

} // namespace pgbalancer
