// keyed_tls.h: TLS 1.3 with pre-shared keys, with which the pgbalancers of a group authenticate each other. The
// watchdog and the member service use it. No sockets are used here.
#pragma once

#include "common/passwords.h"
#include "common/result.h"
#include "common/tls_credentials.h"

#include <functional>
#include <initializer_list>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

// ---- Keys ----
//
// PeerKeys derives from wd_authkey the keys with which peers authenticate. Pure.
//
// Each pair of peers has a key for each direction (HKDF, RFC 5869). The caller sends the key's name, from which the
// answering peer learns which key is meant and which two peer numbers it is for. Each guess at wd_authkey costs
// thousands of digests, because people choose ordinary words for it.
//
// Several keys may be configured. Any of them is accepted, and a caller tries them in turn.

// A scheme says what a key is for, and in which version. It is part of the derivation, so a key serves one purpose.
inline constexpr std::string_view kWatchdogKeyScheme = "pgbalancer/1";

// HKDF-Expand for a single block. `root` must be a random or derived secret, and no password.
Key expand_key(std::string_view root, std::string_view info);

// The name that a caller sends for its key: "SCHEME KEY FROM TO".
struct PeerKeyName {
    std::string key; // identifies the key without revealing it
    int from = -1;
    int to = -1;
    std::string_view scheme = kWatchdogKeyScheme; // a constant

    std::string text() const;
    static std::optional<PeerKeyName> from_text(std::string_view text, std::string_view scheme = kWatchdogKeyScheme);
};

class PeerKeys {
  public:
    // Empty texts are skipped.
    PeerKeys(std::initializer_list<std::string_view> texts);

    size_t count() const { return keys_.size(); }
    PeerKeyName name(size_t key_index, int from, int to) const { return {keys_[key_index].name, from, to}; }
    // Returns nullopt if no such key is configured.
    std::optional<Key> secret(const PeerKeyName &name) const;
    bool has(std::string_view key) const { return find(key) != nullptr; }

  private:
    struct Root {
        Key secret;
        std::string name;
    };
    const Root *find(std::string_view key) const;

    std::vector<Root> keys_;
};

// ---- Sessions ----
//
// A TlsSession is one TLS 1.3 connection without a socket. It converts between encrypted bytes and plain text.

struct FreeSsl {
    void operator()(SSL *ssl) const { SSL_free(ssl); }
    void operator()(SSL_CTX *context) const { SSL_CTX_free(context); }
    void operator()(SSL_SESSION *session) const { SSL_SESSION_free(session); }
    void operator()(X509_STORE_CTX *context) const { X509_STORE_CTX_free(context); }
};

// Input and results of the handshake's callbacks.
struct TlsHandshake {
    std::string key_name;   // as the caller sends it; empty if no key is in use
    std::optional<Key> key; // the calling side's key
    // The answering side's function that returns the key of a name. It is called only during the handshake.
    std::function<Result<Key>(std::string_view name)> find_key;
    std::string problem; // why find_key() rejected the name
};

class TlsSession {
  public:
    TlsSession(std::unique_ptr<SSL, FreeSsl> ssl, std::unique_ptr<TlsHandshake> handshake);

    void set_client() { SSL_set_connect_state(ssl_.get()); }
    void set_server() { SSL_set_accept_state(ssl_.get()); }

    // Takes bytes from the network. Afterwards call read() until it returns 0.
    void receive(std::string_view bytes);
    // Advances the handshake, and returns the number of plain-text bytes written to `room`; 0 if none are available. An
    // error ends the session. An empty error message means that the other side closed it.
    Result<size_t> read(std::span<char> room);
    bool is_open() const { return SSL_is_init_finished(ssl_.get()) == 1; }
    // Call only after is_open() is true.
    Status write(std::string_view text);
    // Returns the encrypted bytes to send over the network.
    std::string take_outgoing();

    const SSL *raw() const { return ssl_.get(); }
    const TlsHandshake &handshake() const { return *handshake_; }
    // Returns true if a pre-shared key authenticated the session, and false if certificates did.
    bool by_key() const { return SSL_session_reused(ssl_.get()) == 1; }

  private:
    std::unique_ptr<TlsHandshake> handshake_;
    std::unique_ptr<SSL, FreeSsl> ssl_;
    uint64_t writes_ = 0;
};

// Returns a context for TLS 1.3 with pre-shared keys. Without a key, both sides must present certificates. The context
// trusts no certificate until its owner adds authorities.
Result<TlsContext> make_keyed_tls_context();

// Begins the calling side of a session. An empty `key_name` offers no key.
TlsSession call_with_key(SSL_CTX &context, std::string key_name, std::optional<Key> key);
// Begins the answering side of a session.
TlsSession answer_with_keys(SSL_CTX &context, std::function<Result<Key>(std::string_view name)> find_key);

} // namespace pgbalancer
