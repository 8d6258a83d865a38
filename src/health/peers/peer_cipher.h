// peer_cipher.h: encrypts a message from one pgbalancer to one other, for a channel that every database user can read.
//
// Two instances agree on a secret by X25519 (RFC 7748), which is all that earlier releases know. If the OpenSSL of
// either instance lacks X25519, as in FIPS mode, they use P-256. Each direction has its own AES-256-GCM key. A
// message's number is its nonce, and must exceed that of the last accepted message, so no message is accepted twice.
// The caller must make sure that a public key is a peer's.
#pragma once

#include "common/passwords.h"
#include "common/unique_fd.h"

#include <cstdint>
#include <openssl/evp.h>
#include <optional>
#include <string>
#include <string_view>

namespace pgbalancer {

class PeerCipher {
  public:
    // What this instance shares with one peer.
    struct Link {
        Key sending;
        Key receiving;
        uint64_t last_received = 0;
    };

    // Makes new key pairs. Returns nullopt if OpenSSL offers no P-256.
    static std::optional<PeerCipher> create();

    bool has_x25519() const { return x25519_ != nullptr; }
    // The public X25519 key. Without X25519 it is the SHA-256 of p256_key(), which tells peers to use that key.
    const Key &public_key() const { return public_key_; }
    // The public P-256 key, as an uncompressed point.
    const std::string &p256_key() const { return p256_key_; }
    // Returns nullopt if the needed key is missing or not valid. `peer_p256_key` is empty if it is unknown.
    std::optional<Link> link_to(const Key &peer_public_key, std::string_view peer_p256_key) const;

    // Returns an empty string if OpenSSL fails.
    std::string encrypt(const Link &link, std::string_view text);
    // Returns nullopt if the message is forged, meant for another instance, or repeated.
    static std::optional<std::string> decrypt(Link &link, std::string_view message);

  private:
    PeerCipher() = default;

    CHandle<EVP_PKEY, EVP_PKEY_free> x25519_; // may be null
    CHandle<EVP_PKEY, EVP_PKEY_free> p256_;
    Key public_key_;
    std::string p256_key_;
    uint64_t last_sent_ = 0; // counts for all links, so a link that is made again repeats no nonce
};

} // namespace pgbalancer
