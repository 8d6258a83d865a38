// proxy_protocol.h: clients that connect through a trusted proxy, which gives their address in a PROXY protocol header
// (HAProxy's proxy-protocol.txt, versions 1 and 2).
//
// The header comes before the client's first byte. The extra fields of version 2 (TLVs) are skipped. Parsing is pure.
#pragma once

#include "common/log.h"
#include "common/network.h"
#include "common/result.h"

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <unordered_map>
#include <vector>

namespace pgbalancer {

// The specification's limit is 536 bytes, but a header that contains a certificate's names can be longer.
constexpr size_t kMaxProxyHeaderBytes = 4096;

struct ProxyHeader {
    size_t size = 0; // length in bytes; 0 if the header is incomplete and all input so far belongs to it
    // Unset if the connection is the proxy's own (LOCAL), or the header has no address (UNKNOWN, a Unix-domain socket).
    std::optional<PeerSocket> client;
};

// `bytes` must not be empty. Returns an error if they do not begin with a valid PROXY header.
Result<ProxyHeader> read_proxy_header(std::string_view bytes);

// Returns the address to treat as the client's, or null to use the proxy's. A loopback address from a remote proxy is
// ignored, because it means the proxy's machine and must not be mistaken for this one.
const PeerSocket *client_behind(const PeerAddress &proxy, const ProxyHeader &header);

// The real addresses of clients that connect through a trusted proxy.
//
// The kernel knows only the proxy's address. The address from the PROXY header is kept here and not in the session,
// because most sessions have no proxy. One per worker.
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
    void warn(const PeerAddress &address, const std::string &why);

  private:
    std::vector<AddressRange> trusted_;
    std::unordered_map<uint32_t, PeerSocket> clients_;
    LogThrottle warnings_{60'000};
};

} // namespace pgbalancer
