#include "child/server/server_closing.h"

#include "child/base/worker_state.h"
#include "child/pool/pool.h"
#include "child/protocol/wire.h"
#include "child/server/server_connection.h"
#include "common/clock.h"
#include "common/log.h"

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <sys/socket.h>
#include <utility>

namespace pgbalancer {

namespace {

// Interval for repeating a cancel request. A request has no effect if it arrives before the statement starts, and the
// next pipelined statement starts after the cancelled one.
constexpr int64_t kCancelAgainMs = 500;

// Behind one address, a cancel request may reach another standby. With a random choice, this many requests for each
// standby miss the right one in one of 50 cases.
constexpr size_t kCancelsPerServer = 4;

// An idle server process exits within this time, unless its machine no longer answers.
constexpr int64_t kExitTakesMs = 2000;

// Limit for reading an error. Only its SQLSTATE is needed, which is near the start.
constexpr size_t kMaxErrorBytes = 4096;

// Not inlined, so that a caller with an empty list returns after a few instructions.
template <class Item> [[gnu::noinline]] void remove_done(std::list<Item> &items) {
    items.remove_if([](const Item &item) { return item.done; });
}

} // namespace

// -- Cancel requests.

bool CancelRequests::send(ServerConnection &server, const CancelSender &sender) {
    const TlsConnectorRef connector = server.encrypted() ? server.connector() : nullptr;
    if (!start(server.node(), server.descriptor(), server.address(), server.cancel_key(), connector, &server)) {
        return false;
    }
    requests_.back().sender = sender;
    if (server.is_behind_proxy()) { // Neon's proxy closes the request's socket before it passes the request on
        server.mark_stale("a cancel request may still be on its way");
    }
    server.cancel_started();
    const ServerIds servers = server.node() == kPlainNode ? ServerIds() : worker_.topology()[server.node()].servers;
    for (size_t sent = 1; servers.has_several() && sent < kCancelsPerServer * servers.size(); sent++) {
        if (start(server.node(), server.descriptor(), server.address(), server.cancel_key(), connector, &server)) {
            server.cancel_started();
        }
    }
    return true;
}

bool CancelRequests::send_for_delayed(ServerConnection &server, const CancelSender &sender) {
    server.set_cancel_again(worker_.now_ms() + kCancelAgainMs);
    return send(server, sender);
}

void CancelRequests::repeat_if_due(ServerConnection &server, bool stays_due) {
    if (server.cancel_again_ms() != 0 && worker_.now_ms() >= server.cancel_again_ms() && !server.cancel_in_flight()) {
        server.set_cancel_again(stays_due ? worker_.now_ms() + kCancelAgainMs : 0);
        send(server);
    }
}

CancelRequests::Request &CancelRequests::add(int node, const CancelKey &key) {
    Request &request = requests_.emplace_back();
    request.owner = this;
    request.key = key;
    request.node = node;
    request.deadline_ms = worker_.now_ms() + std::max<int64_t>(worker_.config().connect_timeout.count(), 1000);
    return request;
}

bool CancelRequests::send_to_host(const std::string &host, uint16_t port, uint32_t pid, uint32_t secret,
                                  const CancelSender &sender) {
    constexpr size_t kMaxRequests = 256; // a client needs no login to send cancel requests
    if (requests_.size() >= kMaxRequests) {
        return false;
    }
    Request &request = add(kPlainNode, CancelKey::short_key({.pid = pid, .secret = secret}));
    request.sender = sender;
    request.lookup = Request::Lookup::pending;
    worker_.resolver().resolve(host, port, request.resolving, [&request](const DnsClient::Addresses &found) {
        request.lookup = Request::Lookup::done;
        request.other_addresses = found ? *found : std::vector<ResolvedAddress>();
        request.try_other_address();
    });
    return true;
}

// After an upgrade, the peer of `fd` may be a relay, and not `address`.
bool CancelRequests::start(int node, int fd, const ResolvedAddress &address, const CancelKey &key,
                           TlsConnectorRef connector, ServerConnection *server) {
    ResolvedAddress peer{.size = sizeof(sockaddr_storage)};
    if (getpeername(fd, reinterpret_cast<sockaddr *>(&peer.storage), &peer.size) != 0) {
        return false; // the connection is already broken
    }
    Request &request = add(node, key);
    request.server = server;
    request.connector = std::move(connector);
    if (commit_waits_.may_wait(node)) {
        request.address = address;
        request.asks_since_us = monotonic_now_us();
        request.asking.arm<&Request::connect_unless_waiting>(worker_.loop(), std::chrono::milliseconds(0), &request);
    } else if (!request.connect_to(address)) {
        log_at(LogLevel::warning, "could not forward a cancel request: {}", strerror(errno));
        requests_.pop_back();
        return false;
    }
    return true;
}

void CancelRequests::Request::connect_unless_waiting() {
    const uint32_t pid = server != nullptr ? server->server_pid() : key.pid;
    const CommitWaits::Process process = owner->commit_waits_.find(node, pid, asks_since_us);
    if (process == CommitWaits::Process::not_known_yet) {
        asking.arm<&Request::connect_unless_waiting>(owner->worker_.loop(), CommitWaits::kPoll, this);
        return;
    }
    asks_since_us = 0;
    if (server != nullptr && process == CommitWaits::Process::waits) {
        server->set_cancel_again(owner->worker_.now_ms() + kCancelAgainMs); // more work may follow the commit
    } else if (server != nullptr) {
        server->doubt_commits(CommitDoubt::Cause::request);
    }
    if (process == CommitWaits::Process::waits || !connect_to(address)) {
        owner->finish(*this);
    }
}

// Replaces the current connection attempt. On failure, returns false with errno set, and leaves that attempt alone.
bool CancelRequests::Request::connect_to(const ResolvedAddress &to) {
    UniqueFd next(socket(to.family(), SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0));
    if (!next || (connect(next.get(), to.get(), to.size) != 0 && errno != EINPROGRESS)) {
        return false;
    }
    set_tcp_options(next.get(), owner->worker_.config().tcp_timeouts());
    io.disarm();
    fd = std::move(next);
    address = to;
    next_address_ms = owner->worker_.now_ms() + kAddressPatience.count();
    wait_for(EV_WRITE);
    return true;
}

// Called when the address has refused the connection (`fd` is closed), or has left it unanswered for too long.
void CancelRequests::Request::try_other_address() {
    NodeSnapshot snapshot;
    if (lookup == Lookup::none && owner->worker_.shared().read_node(node, snapshot)) {
        lookup = Lookup::pending;
        owner->worker_.resolver().resolve(std::string(snapshot.hostname.view()), snapshot.port, resolving,
                                          [this](const DnsClient::Addresses &found) { on_addresses(found); });
        return;
    }
    for (bool connects = false; !connects && !other_addresses.empty();) {
        connects = connect_to(other_addresses.front());
        other_addresses.erase(other_addresses.begin());
    }
    if (!fd && lookup != Lookup::pending) {
        owner->finish(*this);
    }
}

void CancelRequests::Request::on_addresses(const DnsClient::Addresses &found) {
    lookup = Lookup::done;
    other_addresses = found ? *found : std::vector<ResolvedAddress>();
    if (std::erase_if(other_addresses, [this](const auto &one) { return one.host() == address.host(); }) == 0) {
        other_addresses.clear(); // the name has moved to another server
    }
    if (!accepted) {
        try_other_address();
    }
}

void CancelRequests::Request::wait_for(short what) {
    io.arm<&Request::on_io>(owner->worker_.loop(), fd.get(), what, this);
}

void CancelRequests::Request::on_io(short) {
    if (done) {
        return;
    }
    if (!accepted) {
        int error = 0;
        socklen_t size = sizeof error;
        getsockopt(fd.get(), SOL_SOCKET, SO_ERROR, &error, &size);
        if (error != 0) {
            io.disarm();
            fd.reset();
            try_other_address();
            return;
        }
        accepted = true;
        encryption = connector != nullptr ? std::make_unique<TlsNegotiation>(*connector, fd.get()) : nullptr;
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
    owner->finish(*this); // the server closes the socket after it has sent the signal
}

void CancelRequests::Request::encrypt() {
    switch (encryption->resume()) {
    case TlsNegotiation::Step::wants_to_read: wait_for(EV_READ); return;
    case TlsNegotiation::Step::wants_to_write: wait_for(EV_WRITE); return;
    case TlsNegotiation::Step::encrypted: tls = encryption->take(); [[fallthrough]];
    case TlsNegotiation::Step::plain:
        encryption.reset();
        write();
        return;
    case TlsNegotiation::Step::lost:
    case TlsNegotiation::Step::failed: break;
    }
    log_at(LogLevel::warning, "could not forward a cancel request: {}", encryption->problem());
    owner->finish(*this);
}

void CancelRequests::Request::write() {
    std::string packet;
    MessageWriter w(packet);
    w.begin_untyped().u32(kCancelRequestCode).bytes(key.bytes()).end();
    const iovec all{packet.data(), packet.size()};
    const ssize_t n =
        tls != nullptr ? tls->write({&all, 1}) : ::send(fd.get(), packet.data(), packet.size(), MSG_NOSIGNAL);
    if (n != static_cast<ssize_t>(packet.size())) {
        owner->finish(*this); // an empty socket buffer takes the packet unless the socket is broken
        return;
    }
    sent = true;
    wait_for(EV_READ);
}

void CancelRequests::finish(Request &request) {
    request.done = true;
    request.resolving.cancel();
    request.asking.disarm();
    request.io.disarm();
    request.tls.reset();
    request.fd.reset();
    if (ServerConnection *server = std::exchange(request.server, nullptr)) {
        server->cancel_finished();
    }
    worker_.on_cancel_done(request.sender);
}

void CancelRequests::forget(const ServerConnection &server) {
    for (Request &request : requests_) {
        if (request.server == &server) {
            request.server = nullptr;
        }
    }
}

bool CancelRequests::all_sent() const {
    return std::ranges::all_of(requests_, [](const Request &request) { return request.sent || request.done; });
}

void CancelRequests::tick(int64_t now_ms) {
    for (Request &request : requests_) {
        if (!request.done && now_ms >= request.deadline_ms) {
            // The request may still arrive later, so the target connection must not serve another session.
            if (request.server != nullptr) {
                request.server->mark_stale();
            }
            finish(request);
        } else if (!request.done && !request.accepted && request.asks_since_us == 0 &&
                   now_ms >= request.next_address_ms) {
            request.try_other_address();
        }
    }
}

void CancelRequests::reap() {
    if (!requests_.empty()) { // this runs in every turn of the loop
        remove_done(requests_);
    }
}

// -- Connections that were closed while their server process was busy.

void ClosingConnections::add(const ServerConnection &server, UniqueFd fd, Work work) {
    auto &entry = slots_[static_cast<size_t>(server.slot())];
    entry.reset(new ClosingConnection{.all = this,
                                      .slot = server.slot(),
                                      .node = server.node(),
                                      .pool = &server.pool(),
                                      .host = server.host(),
                                      .address = server.address(),
                                      .key = server.cancel_key(),
                                      .connector = server.encrypted() ? server.connector() : nullptr,
                                      .work = work,
                                      .since_ms = pools_.worker().now_ms(),
                                      .fd = std::move(fd),
                                      .io = {}});
    count_++;
    if (work != Work::none) {
        log_at(LogLevel::debug, "{}: server process {} {}", server.server_name(), server.server_pid(),
               work == Work::finishes ? "keeps running although no session is waiting for it"
                                      : "is canceled because no session is waiting for it");
    }
    if (work == Work::cancelled) {
        cancel(*entry);
    }
    shutdown(entry->fd.get(), SHUT_WR);
    entry->io.arm<&ClosingConnection::on_io>(pools_.worker().loop(), entry->fd.get(), EV_READ, entry.get());
}

void ClosingConnections::cancel(ClosingConnection &connection) {
    connection.since_ms = pools_.worker().now_ms();
    pools_.cancels().send(connection.node, connection.fd.get(), connection.address, connection.key,
                          connection.connector);
}

void ClosingConnections::ClosingConnection::on_io(short) {
    const ssize_t n = recv(fd.get(), all->pools_.worker().server_scratch(), Worker::kScratchBytes, 0);
    if (n == 0 || (n < 0 && errno != EAGAIN && errno != EWOULDBLOCK && errno != EINTR)) {
        all->finish(slot);
    }
}

void ClosingConnections::finish(int slot) {
    auto &entry = slots_[static_cast<size_t>(slot)];
    entry->io.disarm();
    entry->fd.reset();
    Worker &worker = pools_.worker();
    worker.table_marks().note_lost(worker.shared().commit(worker.index(), slot));
    finished_.push_back(std::move(entry));
    count_--;
    pools_.on_process_exited(slot);
}

void ClosingConnections::forget_node(int node) {
    for (size_t slot = 0; slot < slots_.size(); slot++) {
        if (slots_[slot] != nullptr && slots_[slot]->node == node) {
            finish(static_cast<int>(slot));
        }
    }
}

void ClosingConnections::drop_silent(SilenceWatch &silence) {
    for (const auto &entry : slots_) {
        if (entry != nullptr && silence.is_silent(entry->fd.get())) {
            discard_on_close(entry->fd.get());
            finish(entry->slot);
        }
    }
}

// Whether the pool has turned from this plain server to another. The former server may never answer again.
bool ClosingConnections::is_of_former_server(const ClosingConnection &connection) const {
    return connection.node == kPlainNode &&
           (connection.pool->is_replaced() ||
            pools_.worker().resolver().has_left(connection.host, connection.address.host()));
}

void ClosingConnections::tick(int64_t now_ms) {
    finished_.clear();
    for (size_t slot = 0; count_ > 0 && slot < slots_.size(); slot++) {
        ClosingConnection *entry = slots_[slot].get();
        if (entry == nullptr) {
            continue;
        }
        if (is_of_former_server(*entry) || (entry->work == Work::none && now_ms - entry->since_ms >= kExitTakesMs)) {
            finish(entry->slot);
        } else if (entry->work == Work::cancelled && now_ms - entry->since_ms >= kCancelAgainMs) {
            cancel(*entry);
        }
    }
}

// -- Whether the server is shutting down.

void ShutdownCheck::ask(ServerConnection &server) {
    for (Attempt &attempt : attempts_) {
        if (!attempt.done && attempt.server == server.server_name()) {
            attempt.late.push_back(&server);
            return;
        }
    }
    begin({&server});
}

void ShutdownCheck::begin(std::vector<ServerConnection *> waiting) {
    const ServerConnection &first = *waiting.front();
    const ResolvedAddress &address = first.address();
    Attempt &attempt = attempts_.emplace_back();
    attempt.check = this;
    attempt.server = first.server_name();
    attempt.waiting = std::move(waiting);
    attempt.deadline_ms = worker_.now_ms() + kTimeoutMs;
    attempt.fd.reset(socket(address.family(), SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0));
    if (attempt.fd && connect(attempt.fd.get(), address.get(), address.size) != 0 && errno != EINPROGRESS) {
        attempt.fd.reset();
    }
    if (!attempt.fd) {
        unreachable_.arm<&ShutdownCheck::on_unreachable>(worker_.loop(), std::chrono::milliseconds(0), this);
        return; // the timer reports the failure, because the caller is not ready for a callback
    }
    attempt.io.arm<&Attempt::on_io>(worker_.loop(), attempt.fd.get(), EV_WRITE, &attempt);
}

void ShutdownCheck::Attempt::on_io(short) {
    if (done) {
        return;
    }
    if (!sent) {
        const Pool &pool = (waiting.empty() ? late : waiting).front()->pool();
        const std::string packet = make_startup_packet(pool, *check->worker_.no_settings(), false);
        if (::send(fd.get(), packet.data(), packet.size(), MSG_NOSIGNAL) != static_cast<ssize_t>(packet.size())) {
            check->finish(*this, false);
            return;
        }
        sent = true;
        io.arm<&Attempt::on_io>(check->worker_.loop(), fd.get(), EV_READ, this);
        return;
    }
    char bytes[kMaxErrorBytes];
    const ssize_t n = recv(fd.get(), bytes, sizeof bytes, 0);
    if (n < 0 && (errno == EAGAIN || errno == EINTR)) {
        return;
    }
    received.append(bytes, n > 0 ? static_cast<size_t>(n) : 0);
    if (n > 0 && received.size() < kHeaderBytes) {
        return;
    }
    if (n <= 0 || received[0] != 'E') {
        check->finish(*this, n > 0); // an authentication message means that the server is running
        return;
    }
    const MessageHeader header = read_header(received.data());
    if (received.size() >= std::min(header.total(), kMaxErrorBytes)) {
        // XX000 comes from a proxy that has not asked the server. In doubt, the client stays connected.
        const ServerReport error = read_report(std::string_view(received).substr(kHeaderBytes));
        check->finish(*this, !error.is_server_going_down() && error.sqlstate != "XX000");
    }
}

void ShutdownCheck::Attempt::close() {
    done = true;
    io.disarm();
    fd.reset();
}

void ShutdownCheck::finish(Attempt &attempt, bool is_running) {
    attempt.close();
    is_running = is_running && worker_.now_ms() < attempt.deadline_ms;
    if (!is_running) {
        attempt.waiting.insert(attempt.waiting.end(), attempt.late.begin(), attempt.late.end());
        attempt.late.clear();
    }
    // Remove one connection at a time, because on_shutdown_checked() may close other connections in the list.
    while (!attempt.waiting.empty()) {
        ServerConnection *server = attempt.waiting.back();
        attempt.waiting.pop_back();
        server->on_shutdown_checked(is_running);
    }
    if (!attempt.late.empty()) {
        begin(std::exchange(attempt.late, {}));
    }
}

void ShutdownCheck::forget(const ServerConnection &server) {
    for (Attempt &attempt : attempts_) {
        std::erase(attempt.waiting, &server);
        std::erase(attempt.late, &server);
        if (!attempt.done && attempt.waiting.empty() && attempt.late.empty()) {
            attempt.close(); // no connection is waiting for the result any more
        }
    }
}

void ShutdownCheck::tick(int64_t now_ms) {
    for (Attempt &attempt : attempts_) {
        if (!attempt.done && now_ms >= attempt.deadline_ms) {
            finish(attempt, false);
        }
    }
}

void ShutdownCheck::on_unreachable() {
    for (Attempt &attempt : attempts_) {
        if (!attempt.done && !attempt.fd) {
            finish(attempt, false);
        }
    }
}

void ShutdownCheck::reap() {
    if (!attempts_.empty()) { // this runs in every turn of the loop
        remove_done(attempts_);
    }
}

// -- ServerConnection's side, used when its process is terminated while a client waits for a reply.

// True if the connection was reset, which shows that the server did not read all input. The process was then terminated
// before the client's statement arrived, so the statement was not the reason.
bool ServerConnection::was_reset() const {
    int error = 0;
    socklen_t size = sizeof error;
    getsockopt(fd_.get(), SOL_SOCKET, SO_ERROR, &error, &size);
    return broken() || error != 0;
}

// Starts a shutdown check. Returns false if its result would make no difference to the session.
bool ServerConnection::check_for_shutdown() {
    if (termination_ == Termination::none || session_ == nullptr || !expected().owes(Purpose::client) || was_reset()) {
        return false;
    }
    end_ = End::awaited;
    wait_for(0);
    session_->on_server_blocked(true);
    pools_.shutdown_check().ask(*this);
    return true;
}

void ServerConnection::on_shutdown_checked(bool is_running) {
    if (is_running) {
        termination_ = Termination::alone;
        if (holding()) {
            release_held(); // the read was terminated on purpose, so it must not be retried on the primary
        }
    } else {
        pools_.suspect_connections_beside(*this);
    }
    lose();
    worker_.to_clients().flush();
    worker_.to_servers().flush();
}

} // namespace pgbalancer
