// proxy_header.h: parses the PROXY protocol header, in which a proxy gives the client's address (HAProxy's
// proxy-protocol.txt, versions 1 and 2). Pure.
//
// The header comes before the client's first byte. The extra fields of version 2 (TLVs) are skipped.
#pragma once

#include "common/auth_address.h"
#include "common/result.h"

#include <cstddef>
#include <optional>
#include <string_view>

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

} // namespace pgbalancer
