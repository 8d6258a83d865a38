// session_tls.cpp: starting TLS with a client, up to the end of the handshake.
#include "child/session/serving_worker.h"
#include "child/session/session.h"
#include "common/log.h"

#include <cerrno>
#include <sys/socket.h>
#include <utility>

namespace pgbalancer {

namespace {

constexpr char kTlsHandshakeRecord = 0x16; // a startup packet's length never begins with this byte

} // namespace

// Waits to peek at the first byte. A client may start TLS without asking first, and then OpenSSL must read that byte.
void Session::await_first_byte() { io_.arm<&Session::on_first_byte>(worker_.loop(), fd_.get(), EV_READ, this); }

void Session::on_first_byte(short) {
    char first = 0;
    const ssize_t n = recv(fd_.get(), &first, 1, MSG_PEEK);
    if (n < 0 && errno == EAGAIN) {
        return;
    }
    if (n == 1 && first == kTlsHandshakeRecord) {
        want_tls();
        return;
    }
    io_.disarm();
    wait_for(EV_READ);
    on_io(EV_READ);
}

// Stops reading, and queues the session for TLS. From now on only OpenSSL reads the socket, in this or another worker.
void Session::want_tls() {
    io_.disarm();
    phase_ = Phase::handshake;
    worker_.offer_for_tls(*this);
}

UniqueFd Session::leave_unencrypted() {
    phase_ = Phase::closed;
    worker_.session_closed(*this);
    return std::move(fd_);
}

void Session::begin_tls() {
    phase_ = Phase::handshake;
    if (has_asked_for_tls()) {
        reply("S");
        worker_.to_clients().flush();
    }
    if (blocked() || broken() || worker_.tls() == nullptr) {
        close();
        return;
    }
    tls_ = std::make_unique<TlsStream>(worker_.tls(), fd_.get());
    bump(worker_.counters().tls_clients);
    io_.arm<&Session::on_handshake>(worker_.loop(), fd_.get(), EV_READ, this);
}

void Session::on_handshake(short) {
    io_.disarm();
    worker_.tls_turns().queue_handshake(*this);
}

void Session::shake_hands() {
    if (phase_ != Phase::handshake) {
        return;
    }
    switch (handshake().shake_hands()) {
    case TlsStream::Progress::done: on_tls(); return;
    case TlsStream::Progress::wants_to_read:
        io_.arm<&Session::on_handshake>(worker_.loop(), fd_.get(), EV_READ, this);
        return;
    case TlsStream::Progress::wants_to_write:
        io_.arm<&Session::on_handshake>(worker_.loop(), fd_.get(), EV_WRITE, this);
        return;
    case TlsStream::Progress::failed: break;
    }
    fail_handshake(tls_->problem());
}

void Session::on_tls() {
    auto client = handshake().client();
    if (client == nullptr) {
        fail_handshake(tls_->problem());
        return;
    }
    if (!login_->has_asked_for_encryption() && !handshake().agreed_on_protocol()) {
        fail_handshake("direct SSL connection without ALPN protocol negotiation extension");
        return;
    }
    bump(worker_.counters().tls_handshakes);
    login_->encrypted(std::move(client));
    if (auto by_kernel = handshake().give_to_kernel()) {
        tls_ = std::move(by_kernel);
    }
    phase_ = Phase::startup;
    wait_for(EV_READ);
}

// Ends the session without an ErrorResponse, which the client may be unable to read. TLS has sent its own alert.
void Session::fail_handshake(const std::string &why) {
    bump(worker_.counters().tls_failures);
    log_at(why.empty() ? LogLevel::info : LogLevel::notice, "client {}: could not accept SSL connection: {}",
           client_address(), why.empty() ? "the client closed the connection" : why.c_str());
    end_with({});
}

// Ends the session after a TLS error on input. The client's requests stay unanswered, but an error can still be sent.
void Session::end_encryption(const std::string &why) {
    log_at(LogLevel::notice, "session {}: disconnecting client {} after an SSL error: {}", index_, client_address(),
           why);
    end("08006", "SSL error: " + why);
}

void Session::read_unread() {
    if (tls_ != nullptr && tls_->has_unread() && (io_.interest() & EV_READ) != 0) {
        on_io(EV_READ);
    }
}

} // namespace pgbalancer
