#include "child/server/survival.h"

#include "child/base/worker_state.h"
#include "child/pool/pool.h"
#include "child/protocol/wire.h"
#include "child/server/server_connection.h"
#include "child/session/session.h"

#include <algorithm>
#include <cerrno>
#include <sys/socket.h>
#include <utility>

namespace pgbalancer {

namespace {

// Limit for reading an error. Only its SQLSTATE is needed, which is near the start.
constexpr size_t kLongestAnswer = 4096;

std::string startup_packet(const Pool &pool) {
    std::string packet;
    MessageWriter w(packet);
    w.begin_untyped().u32(3 << 16);
    w.string("user").string(pool.user()).string("database").string(pool.database()).u8(0).end();
    return packet;
}

} // namespace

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
        const std::string packet = startup_packet(asking.empty() ? late.front()->pool() : asking.front()->pool());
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

void SurvivalCheck::finish(Visit &visit, bool goes_on) {
    visit.done = true;
    visit.io.disarm();
    visit.fd.reset();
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
            visit.done = true; // no connection is waiting for the result any more
            visit.io.disarm();
            visit.fd.reset();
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
