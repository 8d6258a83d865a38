// client_tls.cpp: finding the client's real address when the client connects through a proxy.
#include "child/session/client_login.h"
#include "child/session/serving_worker.h"
#include "child/session/session.h"
#include "common/log.h"

#include <cerrno>
#include <sys/socket.h>
#include <utility>

namespace pgbalancer {

std::optional<PeerSocket> Session::client() const {
    const PeerSocket *proxied = worker_.proxied().find(index_);
    return proxied != nullptr ? *proxied : PeerSocket::of_peer(fd_.get());
}

std::string Session::client_address() const {
    const auto known = client();
    return known ? known->address.text() : std::string();
}

void Session::start_proxied() {
    phase_ = Phase::proxied;
    io_.arm<&Session::on_proxy_header>(worker_.loop(), fd_.get(), EV_READ, this);
}

// Reads the proxy's header. Only the header is taken from the socket, because the bytes after it may be for OpenSSL.
void Session::on_proxy_header(short) {
    char *scratch = worker_.client_scratch();
    const ssize_t n = recv(fd_.get(), scratch, kMaxProxyHeaderBytes, MSG_PEEK);
    if (n <= 0) {
        if (n == 0 || (errno != EAGAIN && errno != EINTR)) {
            close(); // probably a health check that only connects
        }
        return;
    }
    const size_t before = intake_.size();
    intake_.keep({scratch, static_cast<size_t>(n)});
    const auto header = read_proxy_header(intake_.kept());
    if (!header) {
        worker_.proxied().complain(login_->address(), header.error().message);
        end(header.error().sqlstate, header.error().message);
        return;
    }
    (void)recv(fd_.get(), scratch, header->size == 0 ? static_cast<size_t>(n) : header->size - before, 0);
    if (header->size != 0) {
        take_proxy_header(*header);
    }
}

void Session::take_proxy_header(const ProxyHeader &header) {
    if (const PeerSocket *client = client_behind(login_->address(), header)) {
        worker_.proxied().add(index_, *client);
        login_->came_from(client->address);
        if (const auto full = worker_.too_many_from(client->address)) {
            end(*full);
            return;
        }
        login_->enter(
            std::make_unique<DoorPlace>(worker_.shared(), worker_.index(), client->address, login_->came_ms()));
    }
    intake_.clear();
    io_.disarm();
    phase_ = Phase::startup;
    start();
}

// PART
// starting TLS with a client, up to the end of the handshake.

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

void TlsTurns::queue_handshake(const Session &session) {
    handshakes_.push_back({session.index(), session.identity()});
    wake();
}

void TlsTurns::queue_reading(const Session &session) {
    readers_.push_back({session.index(), session.identity()});
    wake();
}

void TlsTurns::wake() {
    if (!turn_.pending()) {
        turn_.arm<&TlsTurns::on_turn>(worker_.loop(), std::chrono::microseconds(0), this);
    }
}

Session *TlsTurns::find(const Place &place) {
    Session *session = worker_.session(place.index);
    return session != nullptr && session->identity() == place.identity ? session : nullptr;
}

void TlsTurns::on_turn() {
    for (const Place &place : std::exchange(readers_, {})) {
        if (Session *session = find(place)) {
            session->read_unread();
        }
    }
    bool one = false;
    while (!one && !handshakes_.empty()) {
        Session *session = find(handshakes_.front());
        handshakes_.pop_front();
        if (session != nullptr) {
            session->shake_hands();
            one = true;
        }
    }
    if (!handshakes_.empty()) {
        wake();
    }
}

} // namespace pgbalancer
