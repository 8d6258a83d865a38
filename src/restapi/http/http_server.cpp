#include "restapi/http/http_server.h"

#include "common/clock.h"
#include "common/log.h"
#include "restapi/http/http_connection.h"

#include <algorithm>
#include <cerrno>
#include <event2/bufferevent_ssl.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/socket.h>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

constexpr auto kTick = 200ms;
constexpr int kAcceptsAtOnce = 64;

// Returns the client's address and, on a Unix-domain socket, its account. Returns nullopt if these are unavailable.
std::optional<HttpPeer> peer_of(const UniqueFd &fd, const sockaddr *address, socklen_t size) {
    const auto found = PeerAddress::from_sockaddr(address, size);
    if (!found || !found->is_local_socket()) {
        return found ? std::optional<HttpPeer>(*found) : std::nullopt;
    }
    ucred who{};
    socklen_t room = sizeof who;
    const bool known = getsockopt(fd.get(), SOL_SOCKET, SO_PEERCRED, &who, &room) == 0;
    return known ? std::optional<HttpPeer>({*found, who.uid}) : std::nullopt;
}

} // namespace

HttpServer::HttpServer(EventLoop &loop, Owner &owner, const Options &options)
    : loop_(loop), owner_(owner), options_(options) {
    tick_.arm<&HttpServer::on_tick>(loop_, kTick, this, true);
}

HttpServer::~HttpServer() = default;

void HttpServer::reap() { graveyard_.clear(); }

void HttpServer::listen(int fd, uint32_t door) {
    auto &listener = *listeners_.emplace_back(std::make_unique<Listener>(this, fd, door));
    listener.event.arm<&Listener::on_readable>(loop_, fd, EV_READ, &listener);
}

void HttpServer::close_door(uint32_t door) {
    std::erase_if(listeners_, [door](const auto &listener) { return listener->door == door; });
    std::vector<HttpConnection *> entered;
    for (const auto &[id, connection] : connections_) {
        if (connection->door() == door) {
            entered.push_back(connection.get());
        }
    }
    std::ranges::for_each(entered, &HttpConnection::close);
}

void HttpServer::accept_from(Listener &listener) {
    for (int i = 0; i < kAcceptsAtOnce; i++) {
        sockaddr_storage address{};
        socklen_t size = sizeof address;
        auto *generic = reinterpret_cast<sockaddr *>(&address);
        UniqueFd fd(accept4(listener.fd, generic, &size, SOCK_NONBLOCK | SOCK_CLOEXEC));
        if (!fd) {
            const bool none_left = errno == EMFILE || errno == ENFILE;
            if (none_left && make_room()) {
                reap(); // safe, because no connection's callback is running here
                continue;
            }
            if (none_left) {
                listener.event.disarm(); // until the next tick; otherwise the listener would fire in every turn
            }
            return;
        }
        auto peer = peer_of(fd, generic, size);
        if (open_ && peer && (connections_.size() < options_.connections || make_room())) {
            peer->door = listener.door;
            serve(std::move(fd), *peer);
        }
    }
}

void HttpServer::serve(UniqueFd fd, const HttpPeer &peer) {
    const int on = 1;
    setsockopt(fd.get(), IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    Bufferevent stream;
    if (tls_ && !peer.is_local_socket()) { // a Unix-domain socket needs no TLS
        SSL *ssl = SSL_new(tls_.get());
        if (ssl == nullptr) {
            return;
        }
        stream.reset(bufferevent_openssl_socket_new(loop_.raw(), fd.get(), ssl, BUFFEREVENT_SSL_ACCEPTING,
                                                    BEV_OPT_CLOSE_ON_FREE));
        if (!stream) {
            return; // libevent has freed `ssl`, but not closed the socket
        }
        bufferevent_openssl_set_allow_dirty_shutdown(stream.get(), 1);
    } else {
        stream.reset(bufferevent_socket_new(loop_.raw(), fd.get(), BEV_OPT_CLOSE_ON_FREE));
        if (!stream) {
            return;
        }
    }
    (void)fd.release(); // the bufferevent owns the socket now
    const uint64_t id = ++last_id_;
    connections_.emplace(id, std::make_unique<HttpConnection>(*this, id, std::move(stream), peer));
}

// Closes the connection that would time out first among those that await no response. If there is none, closes a
// stream, whose client can reconnect and resume. Returns false if no connection can be closed.
bool HttpServer::make_room() {
    HttpConnection *first = nullptr;
    HttpConnection *stream = nullptr;
    for (const auto &[id, connection] : connections_) {
        if (connection->can_give_way() && (first == nullptr || connection->deadline_ms() < first->deadline_ms())) {
            first = connection.get();
        }
        stream = connection->is_streaming() ? connection.get() : stream;
    }
    first = first != nullptr ? first : stream;
    if (first != nullptr) {
        first->close();
    }
    return first != nullptr;
}

bool HttpServer::has_unsent() const {
    return std::ranges::any_of(connections_, [](const auto &entry) { return entry.second->unsent() > 0; });
}

HttpConnection *HttpServer::find(HttpTicket ticket) const {
    const auto found = connections_.find(ticket.connection);
    const bool same =
        found != connections_.end() && found->second->request() == ticket.request && found->second->waiting();
    return same ? found->second.get() : nullptr;
}

bool HttpServer::is_waiting(HttpTicket ticket) const { return find(ticket) != nullptr; }

bool HttpServer::is_still_waiting(HttpTicket ticket) const {
    HttpConnection *connection = find(ticket);
    if (connection != nullptr) {
        connection->probe();
    }
    return connection != nullptr;
}

void HttpServer::respond(HttpTicket ticket, HttpResponse response) {
    if (HttpConnection *connection = find(ticket)) {
        connection->respond(std::move(response));
        if (connection->is_left_alone()) {
            go_on_later(*connection);
        }
    }
}

bool HttpServer::stream(HttpTicket ticket, std::string_view data) {
    HttpConnection *connection = find(ticket);
    return connection != nullptr && connection->stream(data);
}

void HttpServer::end_stream(HttpTicket ticket) {
    if (HttpConnection *connection = find(ticket)) {
        connection->end_stream();
    }
}

void HttpServer::closed(HttpConnection &connection) {
    const auto found = connections_.find(connection.id());
    graveyard_.push_back(std::move(found->second));
    connections_.erase(found);
}

// Defers a connection's further requests to the next turn, so a client that sends many at once cannot delay the others.
void HttpServer::go_on_later(HttpConnection &connection) {
    more_.push_back(connection.id());
    if (!more_timer_.pending()) {
        more_timer_.arm<&HttpServer::on_more>(loop_, 0us, this);
    }
}

void HttpServer::on_more() {
    for (const uint64_t id : std::exchange(more_, {})) {
        if (const auto found = connections_.find(id); found != connections_.end()) {
            found->second->go_on();
        }
    }
}

void HttpServer::on_tick() {
    for (const auto &listener : listeners_) {
        if (!listener->event.armed()) {
            listener->event.arm<&Listener::on_readable>(loop_, listener->fd, EV_READ, listener.get());
        }
    }
    const int64_t now = std::chrono::duration_cast<std::chrono::milliseconds>(coarse_monotonic_now()).count();
    std::vector<HttpConnection *> late;
    for (const auto &[id, connection] : connections_) {
        if (connection->deadline_ms() != 0 && connection->deadline_ms() <= now) {
            late.push_back(connection.get());
        }
    }
    for (HttpConnection *connection : late) {
        connection->time_out();
    }
}

} // namespace pgbalancer
