// tls_opening.h: negotiates TLS on a new server connection: the SSLRequest, the server's answer and the handshake
// (manual: Message Flow, SSL Session Encryption).
//
// Call go_on() whenever the socket is ready. It never blocks and has no timeout. The connector must outlive the object.
#pragma once

#include "child/protocol/tls_connector.h"
#include "child/protocol/tls_stream.h"

#include <cstdint>
#include <memory>
#include <string>

namespace pgbalancer {

class TlsOpening {
  public:
    // `fd` must be connected, and nothing may have been sent on it yet.
    TlsOpening(const TlsConnector &with, int fd) : with_(with), fd_(fd) {}

    enum class Step : uint8_t {
        wants_to_read,
        wants_to_write,
        encrypted, // the handshake is complete; call take()
        plain,     // the server does not support TLS, and sslmode allows that
        lost,      // the connection broke; see problem()
        failed,    // the negotiation failed; see problem()
    };
    Step go_on();
    std::unique_ptr<TlsStream> take() { return std::move(stream_); }
    const std::string &problem() const { return problem_; }

  private:
    Step ask();
    Step read_answer();
    Step shake_hands();
    Step fail(std::string why, Step how = Step::failed);

    const TlsConnector &with_;
    int fd_;
    bool asked_ = false;
    std::unique_ptr<TlsStream> stream_;
    std::string problem_;
};

} // namespace pgbalancer
