#include "child/protocol/tls_opening.h"

#include "child/protocol/wire.h"
#include "common/system_error.h"

#include <cerrno>
#include <cstring>
#include <sys/socket.h>
#include <utility>

namespace pgbalancer {

TlsOpening::Step TlsOpening::go_on() {
    if (stream_ != nullptr) {
        return shake_hands();
    }
    return asked_ ? read_answer() : ask();
}

TlsOpening::Step TlsOpening::fail(std::string why, Step how) {
    problem_ = std::move(why);
    return how;
}

TlsOpening::Step TlsOpening::ask() {
    std::string request;
    MessageWriter w(request);
    w.begin_untyped().u32(kSslRequestCode).end();
    // An empty socket buffer takes these eight bytes unless the socket is broken.
    if (send(fd_, request.data(), request.size(), MSG_NOSIGNAL) != static_cast<ssize_t>(request.size())) {
        return fail(std::string("could not send SSL negotiation packet: ") + strerror(errno), Step::lost);
    }
    asked_ = true;
    return Step::wants_to_read;
}

TlsOpening::Step TlsOpening::read_answer() {
    char answer = 0;
    // Read only one byte. Later bytes must go to OpenSSL, so that unencrypted data is never accepted as a reply.
    const ssize_t n = recv(fd_, &answer, 1, 0);
    if (n < 0 && (errno == EAGAIN || errno == EWOULDBLOCK || errno == EINTR)) {
        return Step::wants_to_read;
    }
    if (n <= 0) {
        return fail("server closed the connection unexpectedly", Step::lost);
    }
    switch (answer) {
    case 'S': stream_ = std::make_unique<TlsStream>(with_, fd_); return shake_hands();
    case 'N':
        return with_.mode() == SslMode::prefer ? Step::plain
                                               : fail("server does not support SSL, but SSL was required");
    default: return fail("received invalid response to SSL negotiation");
    }
}

TlsOpening::Step TlsOpening::shake_hands() {
    switch (stream_->shake_hands()) {
    case TlsStream::Progress::wants_to_read: return Step::wants_to_read;
    case TlsStream::Progress::wants_to_write: return Step::wants_to_write;
    case TlsStream::Progress::done: return Step::encrypted;
    case TlsStream::Progress::failed: break;
    }
    const std::string &why = stream_->problem();
    return why.empty() ? fail("server closed the connection during the SSL handshake", Step::lost)
                       : fail("SSL error: " + why);
}

} // namespace pgbalancer
