// peer_tls.h: how peers authenticate each other with TLS 1.3: by keys derived from wd_authkey, or by certificates. No
// sockets are used here; peer_connection.h moves the bytes.
#pragma once

#include "common/keyed_tls.h"
#include "common/result.h"
#include "config/config.h"

#include <memory>
#include <openssl/ssl.h>
#include <string>

namespace pgbalancer {

// PeerCredentials holds the credentials that this peer presents and accepts: wd_authkey, wd_former_authkey and, with
// wd_ssl, certificates.
//
// Any one of these credentials authenticates a peer. So they can be changed one machine at a time: first add the new
// ones everywhere, then remove the old ones. A certificate must name the peer's host, as for libpq's verify-full. If it
// restricts its usage, it must allow both client and server authentication.

class PeerCredentials {
  public:
    static Result<std::unique_ptr<PeerCredentials>> create(const Config &config);
    PeerCredentials(const PeerCredentials &) = delete;
    PeerCredentials &operator=(const PeerCredentials &) = delete;

    // The number of keys to try, at least 1. A refused caller tries the next key, and after the last key the first.
    size_t key_count() const { return keys_.count() == 0 ? 1 : keys_.count(); }
    // The returned sessions must finish their handshake, or be destroyed, before this object is destroyed.
    TlsSession call(int peer, size_t key_index) const;
    TlsSession answer() const;

    // Returns the message to log when a peer aborts the handshake; the peer itself gives no reason.
    std::string refused_text() const;

    // Checks that the other side of an open connection is `peer`. Also used after a reload, to check connections that
    // were made with earlier credentials.
    Status check(const TlsSession &session, const PeerConfig &peer) const;

  private:
    PeerCredentials(int self, PeerKeys keys) : self_(self), keys_(std::move(keys)) {}
    Status make_context(const Config &config);
    Status check_certificate(const TlsSession &session, const PeerConfig &peer) const;

    int self_;
    bool has_certificates_ = false;
    PeerKeys keys_;
    TlsContext context_;
};

} // namespace pgbalancer
