// session_proxied.cpp: finding the client's real address when the client connects through a proxy.
#include "child/session/serving_worker.h"
#include "child/session/session.h"

#include <cerrno>
#include <sys/socket.h>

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

} // namespace pgbalancer
