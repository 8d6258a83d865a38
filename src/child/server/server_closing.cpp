#include "child/server/server_closing.h"

#include "child/base/worker_state.h"
#include "child/pool/pool.h"
#include "child/protocol/wire.h"
#include "child/server/server_connection.h"
#include "child/session/session.h"
#include "common/log.h"

#include <algorithm>
#include <cerrno>
#include <sys/socket.h>
#include <utility>

namespace pgbalancer {

namespace {

// Interval for repeating a cancel request. A request has no effect if it arrives before the statement starts, and the
// next pipelined statement starts after the cancelled one.
constexpr int64_t kCancelAgainMs = 500;

// Limit for reading an error. Only its SQLSTATE is needed, which is near the start.
constexpr size_t kLongestAnswer = 4096;

} // namespace

// -- Cancel requests.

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
    errand.wait_for(EV_WRITE);
    return true;
}

void CancelCourier::Errand::wait_for(short what) {
    io.arm<&Errand::on_io>(courier->worker_.loop(), fd.get(), what, this);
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
    case TlsOpening::Step::wants_to_read: wait_for(EV_READ); return;
    case TlsOpening::Step::wants_to_write: wait_for(EV_WRITE); return;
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
    wait_for(EV_READ);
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

// -- Connections that were closed while their server process was busy.

void Departures::add(int slot, const Process &process, UniqueFd fd) {
    auto &place = places_[static_cast<size_t>(slot)];
    place = std::make_unique<Departure>();
    place->all = this;
    place->slot = slot;
    place->process = process;
    place->fd = std::move(fd);
    count_++;
    log_at(LogLevel::debug, "node {}: server process {} {}", process.node, process.pid,
           process.cancelled ? "is canceled because no session is waiting for it"
                             : "keeps running although no session is waiting for it");
    if (process.cancelled) {
        cancel(*place);
    }
    shutdown(place->fd.get(), SHUT_WR);
    place->io.arm<&Departure::on_io>(pools_.worker().loop(), place->fd.get(), EV_READ, place.get());
}

void Departures::cancel(Departure &departure) {
    departure.cancelled_ms = pools_.worker().now_ms();
    const Process &process = departure.process;
    const TlsConnectors &connectors = pools_.worker().connectors();
    pools_.cancels().send(departure.fd.get(), process.pid, process.secret,
                          process.encrypted ? connectors.to(process.node) : nullptr);
}

void Departures::Departure::on_io(short) {
    const ssize_t n = recv(fd.get(), all->pools_.worker().server_scratch(), Worker::kScratchBytes, 0);
    if (n == 0 || (n < 0 && errno != EAGAIN && errno != EWOULDBLOCK && errno != EINTR)) {
        all->finish(slot);
    }
}

void Departures::finish(int slot) {
    auto &place = places_[static_cast<size_t>(slot)];
    place->io.disarm();
    place->fd.reset();
    over_.push_back(std::move(place));
    count_--;
    pools_.on_departed(slot);
}

void Departures::forget_node(int node) {
    for (size_t slot = 0; slot < places_.size(); slot++) {
        if (places_[slot] != nullptr && places_[slot]->process.node == node) {
            finish(static_cast<int>(slot));
        }
    }
}

void Departures::tick(int64_t now_ms) {
    over_.clear();
    for (const auto &place : places_) {
        if (place != nullptr && place->process.cancelled && now_ms - place->cancelled_ms >= kCancelAgainMs) {
            cancel(*place);
        }
    }
}

// -- Whether the server is shutting down.

void SurvivalCheck::ask(ServerConnection &server) {
    for (Visit &visit : visits_) {
        if (!visit.done && visit.node == server.node()) {
            visit.late.push_back(&server);
            return;
        }
    }
    begin({&server});
}

void SurvivalCheck::begin(std::vector<ServerConnection *> asking) {
    const ServerConnection &first = *asking.front();
    const ResolvedAddress &address = first.address();
    Visit &visit = visits_.emplace_back();
    visit.check = this;
    visit.node = first.node();
    visit.asking = std::move(asking);
    visit.deadline_ms = worker_.now_ms() + kPatienceMs;
    visit.fd.reset(socket(address.family(), SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0));
    if (visit.fd && connect(visit.fd.get(), reinterpret_cast<const sockaddr *>(&address.storage), address.size) != 0 &&
        errno != EINPROGRESS) {
        visit.fd.reset();
    }
    if (!visit.fd) {
        unreachable_.arm<&SurvivalCheck::on_unreachable>(worker_.loop(), std::chrono::milliseconds(0), this);
        return; // the timer reports the failure, because the caller is not ready for a callback
    }
    visit.io.arm<&Visit::on_io>(worker_.loop(), visit.fd.get(), EV_WRITE, &visit);
}

void SurvivalCheck::Visit::on_io(short) {
    if (done) {
        return;
    }
    if (!sent) {
        const Pool &pool = (asking.empty() ? late : asking).front()->pool();
        const std::string packet = make_startup_packet(pool, *check->worker_.no_settings());
        if (::send(fd.get(), packet.data(), packet.size(), MSG_NOSIGNAL) != static_cast<ssize_t>(packet.size())) {
            check->finish(*this, false);
            return;
        }
        sent = true;
        io.arm<&Visit::on_io>(check->worker_.loop(), fd.get(), EV_READ, this);
        return;
    }
    char bytes[kLongestAnswer];
    const ssize_t n = recv(fd.get(), bytes, sizeof bytes, 0);
    if (n < 0 && (errno == EAGAIN || errno == EINTR)) {
        return;
    }
    heard.append(bytes, n > 0 ? static_cast<size_t>(n) : 0);
    if (n > 0 && heard.size() < kHeaderBytes) {
        return;
    }
    if (n <= 0 || heard[0] != 'E') {
        check->finish(*this, n > 0); // an authentication message means that the server is running
        return;
    }
    const MessageHeader header = read_header(heard.data());
    if (heard.size() >= std::min(header.total(), kLongestAnswer)) {
        check->finish(*this, !read_report(std::string_view(heard).substr(kHeaderBytes)).goes_down());
    }
}

void SurvivalCheck::Visit::close() {
    done = true;
    io.disarm();
    fd.reset();
}

void SurvivalCheck::finish(Visit &visit, bool goes_on) {
    visit.close();
    if (!goes_on) {
        visit.asking.insert(visit.asking.end(), visit.late.begin(), visit.late.end());
        visit.late.clear();
    }
    // Remove one connection at a time, because on_survival() may close other connections in the list.
    while (!visit.asking.empty()) {
        ServerConnection *server = visit.asking.back();
        visit.asking.pop_back();
        server->on_survival(goes_on);
    }
    if (!visit.late.empty()) {
        begin(std::exchange(visit.late, {}));
    }
}

void SurvivalCheck::forget(const ServerConnection &server) {
    for (Visit &visit : visits_) {
        std::erase(visit.asking, &server);
        std::erase(visit.late, &server);
        if (!visit.done && visit.asking.empty() && visit.late.empty()) {
            visit.close(); // no connection is waiting for the result any more
        }
    }
}

void SurvivalCheck::tick(int64_t now_ms) {
    for (Visit &visit : visits_) {
        if (!visit.done && now_ms >= visit.deadline_ms) {
            finish(visit, false);
        }
    }
}

void SurvivalCheck::on_unreachable() {
    for (Visit &visit : visits_) {
        if (!visit.done && !visit.fd) {
            finish(visit, false);
        }
    }
}

void SurvivalCheck::reap() {
    if (!visits_.empty()) { // this runs in every turn of the loop
        visits_.remove_if([](const Visit &visit) { return visit.done; });
    }
}

// -- ServerConnection's side, used when its process is terminated while a client waits for a reply.

// True if the connection was reset, which shows that the server did not read all input. The process was then terminated
// before the client's statement arrived, so the statement was not the reason.
bool ServerConnection::left_unread() const {
    int error = 0;
    socklen_t size = sizeof error;
    getsockopt(fd_.get(), SOL_SOCKET, SO_ERROR, &error, &size);
    return broken() || error != 0;
}

// Starts a survival check. Returns false if its result would make no difference to the session.
bool ServerConnection::ask_survival() {
    if (farewell_ == Farewell::none || session_ == nullptr || !expected().owes(Purpose::client) || left_unread()) {
        return false;
    }
    end_ = End::awaited;
    wait_for(0);
    session_->pause_input(Wait::ready);
    pools_.survival().ask(*this);
    return true;
}

void ServerConnection::on_survival(bool goes_on) {
    if (goes_on) {
        farewell_ = Farewell::alone;
        if (holding()) {
            release_held(); // the read was terminated on purpose, so it must not be retried on the primary
        }
    }
    lose();
    worker_.to_clients().flush();
    worker_.to_servers().flush();
}

} // namespace pgbalancer
