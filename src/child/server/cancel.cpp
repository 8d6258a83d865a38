#include "child/server/cancel.h"

#include "child/base/worker_state.h"
#include "child/pool/pool.h"
#include "child/protocol/wire.h"
#include "child/server/server_connection.h"
#include "common/log.h"

#include <algorithm>
#include <cerrno>
#include <sys/socket.h>

namespace pgbalancer {

bool CancelCourier::send(ServerConnection &server, const CancelSender &sender) {
    const TlsConnectorRef connector = server.encrypted() ? worker_.connectors().to(server.node()) : nullptr;
    if (!start(server.descriptor(), server.server_pid(), server.server_secret(), connector, &server)) {
        return false;
    }
    errands_.back().sender = sender;
    server.cancel_started();
    return true;
}

bool CancelCourier::start(int peer, uint32_t pid, uint32_t secret, TlsConnectorRef connector,
                          ServerConnection *server) {
    sockaddr_storage storage{};
    socklen_t size = sizeof storage;
    if (getpeername(peer, reinterpret_cast<sockaddr *>(&storage), &size) != 0) {
        return false; // the connection is already broken
    }
    UniqueFd fd(socket(storage.ss_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0));
    if (!fd) {
        log_at(LogLevel::warning, "could not forward a cancel request: could not create a socket");
        return false;
    }
    if (connect(fd.get(), reinterpret_cast<const sockaddr *>(&storage), size) != 0 && errno != EINPROGRESS) {
        log_at(LogLevel::warning, "could not forward a cancel request: could not connect to the server");
        return false;
    }
    Errand &errand = errands_.emplace_back();
    errand.courier = this;
    errand.server = server;
    errand.pid = pid;
    errand.secret = secret;
    errand.fd = std::move(fd);
    if (connector != nullptr) {
        errand.connector = std::move(connector);
        errand.encryption = std::make_unique<TlsOpening>(*errand.connector, errand.fd.get());
    }
    errand.deadline_ms = worker_.now_ms() + std::max<int64_t>(worker_.config().connect_timeout.count(), 1000);
    errand.io.arm<&Errand::on_io>(worker_.loop(), errand.fd.get(), EV_WRITE, &errand);
    return true;
}

void CancelCourier::Errand::on_io(short) {
    if (done) {
        return;
    }
    if (encryption != nullptr) {
        encrypt();
        return;
    }
    if (!sent) {
        write();
        return;
    }
    char byte = 0;
    const ssize_t n = tls != nullptr ? tls->read({&byte, 1}) : recv(fd.get(), &byte, 1, 0);
    if (n < 0 && (errno == EAGAIN || errno == EINTR)) {
        return;
    }
    courier->finish(*this); // the server closes the socket after it has sent the signal
}

void CancelCourier::Errand::encrypt() {
    switch (encryption->go_on()) {
    case TlsOpening::Step::wants_to_read:
        io.arm<&Errand::on_io>(courier->worker_.loop(), fd.get(), EV_READ, this);
        return;
    case TlsOpening::Step::wants_to_write:
        io.arm<&Errand::on_io>(courier->worker_.loop(), fd.get(), EV_WRITE, this);
        return;
    case TlsOpening::Step::encrypted: tls = encryption->take(); [[fallthrough]];
    case TlsOpening::Step::plain:
        encryption.reset();
        write();
        return;
    case TlsOpening::Step::lost:
    case TlsOpening::Step::failed: break;
    }
    log_at(LogLevel::warning, "could not forward a cancel request: {}", encryption->problem());
    courier->finish(*this);
}

void CancelCourier::Errand::write() {
    std::string packet;
    MessageWriter w(packet);
    w.begin_untyped().u32(kCancelRequestCode).u32(pid).u32(secret).end();
    const iovec all{packet.data(), packet.size()};
    const ssize_t n =
        tls != nullptr ? tls->write({&all, 1}) : ::send(fd.get(), packet.data(), packet.size(), MSG_NOSIGNAL);
    if (n != static_cast<ssize_t>(packet.size())) {
        courier->finish(*this); // an empty socket buffer takes 16 bytes unless the socket is broken
        return;
    }
    sent = true;
    io.arm<&Errand::on_io>(courier->worker_.loop(), fd.get(), EV_READ, this);
}

void CancelCourier::finish(Errand &errand) {
    errand.done = true;
    errand.io.disarm();
    errand.tls.reset();
    errand.fd.reset();
    if (ServerConnection *server = std::exchange(errand.server, nullptr)) {
        server->cancel_finished();
    }
    worker_.on_cancel_done(errand.sender);
}

void CancelCourier::forget(const ServerConnection &server) {
    for (Errand &errand : errands_) {
        if (errand.server == &server) {
            errand.server = nullptr;
        }
    }
}

bool CancelCourier::all_sent() const {
    return std::ranges::all_of(errands_, [](const Errand &errand) { return errand.sent || errand.done; });
}

void CancelCourier::tick(int64_t now_ms) {
    for (Errand &errand : errands_) {
        if (!errand.done && now_ms >= errand.deadline_ms) {
            // The request may still arrive later, so the target connection must not serve another session.
            if (errand.server != nullptr) {
                errand.server->mark_stale();
            }
            finish(errand);
        }
    }
}

void CancelCourier::reap() {
    if (!errands_.empty()) { // this runs in every turn of the loop
        errands_.remove_if([](const Errand &errand) { return errand.done; });
    }
}

} // namespace pgbalancer
