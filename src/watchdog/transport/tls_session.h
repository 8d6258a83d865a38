// tls_session.h: one TLS 1.3 connection without a socket. It converts between encrypted bytes and plain text.
//
// PeerCredentials creates the sessions, and checks the identity of the other side.
#pragma once

#include "common/result.h"
#include "common/tls_credentials.h"
#include "watchdog/transport/peer_keys.h"

#include <memory>
#include <openssl/ssl.h>
#include <optional>
#include <span>
#include <string>
#include <string_view>

namespace pgbalancer {

struct FreeSsl {
    void operator()(SSL *ssl) const { SSL_free(ssl); }
    void operator()(SSL_CTX *context) const { SSL_CTX_free(context); }
    void operator()(SSL_SESSION *session) const { SSL_SESSION_free(session); }
    void operator()(X509_STORE_CTX *context) const { X509_STORE_CTX_free(context); }
};

// Input and results of the handshake's callbacks.
struct TlsIntroduction {
    const PeerKeys *keys = nullptr; // valid until the handshake is over
    int self = -1;
    std::optional<PeerKeyName> name; // the key in use, as chosen by the caller
    std::string name_text;           // as sent
    std::string problem;             // why the caller's key was rejected
};

class TlsSession {
  public:
    TlsSession(std::unique_ptr<SSL, FreeSsl> ssl, std::unique_ptr<TlsIntroduction> introduction);

    void will_call() { SSL_set_connect_state(ssl_.get()); }
    void will_answer() { SSL_set_accept_state(ssl_.get()); }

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
    const TlsIntroduction &introduction() const { return *introduction_; }
    // Returns true if a pre-shared key authenticated the session, and false if certificates did.
    bool by_key() const { return SSL_session_reused(ssl_.get()) == 1; }

  private:
    std::unique_ptr<TlsIntroduction> introduction_;
    std::unique_ptr<SSL, FreeSsl> ssl_;
    uint64_t writes_ = 0;
};

} // namespace pgbalancer
