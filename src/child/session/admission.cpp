// admission.cpp: the limits on clients that are logging in ("at the door"), and ending slow logins to make room.
#include "child/login/door.h"
#include "child/protocol/wire.h"
#include "child/session/serving_worker.h"
#include "common/log.h"

#include <sys/socket.h>

namespace pgbalancer {

namespace {

// relieve_door() disconnects only clients that have been logging in for at least this long.
constexpr int64_t kPatienceMs = 1000;
// relieve_door() examines at most this many session slots. When many clients log in, a sample is enough.
constexpr size_t kLooks = 64;

// Refuses a client without parsing its first packet. An error is a valid answer to any, even to a request for TLS.
void refuse_unheard(const UniqueFd &fd, const ClientError &error) {
    char unread[1024]; // unread bytes would turn the close into a TCP reset, which can overtake the error
    (void)recv(fd.get(), unread, sizeof unread, MSG_DONTWAIT);
    std::string out;
    append_error(out, "FATAL", error);
    (void)send(fd.get(), out.data(), out.size(), MSG_DONTWAIT | MSG_NOSIGNAL);
    shutdown(fd.get(), SHUT_WR);
}

ClientError too_many_logins() {
    return {"53300", "sorry, too many clients are logging in already",
            "pgbalancer has reached max_login_connections or max_client_conn.", "Try again later."};
}

} // namespace

ClientError too_many_clients() {
    return {"53300", "sorry, too many clients already", "pgbalancer has reached max_client_conn.",
            "Close unused connections, or raise max_client_conn."};
}

void ServingWorker::add_client(UniqueFd fd, const PeerAddress &address) {
    bump(counters().connections);
    const bool proxied = this->proxied().trusts(address); // behind a proxy, the client's address is not known yet
    std::optional<ClientError> full = proxied ? std::nullopt : too_many_from(address);
    if (!full && !has_room_at_door()) {
        full = too_many_logins();
    }
    const auto index = !full ? find_place() : std::nullopt;
    if (!index) {
        refuse_unheard(fd, full ? *full : too_many_clients());
        bump(counters().disconnections);
        return;
    }
    sessions_[*index] = std::make_unique<Session>(*this, std::move(fd), *index, make_login(address, false));
    session_count_++;
    bump(counters().sockets);
    if (proxied) {
        sessions_[*index]->start_proxied();
    } else {
        sessions_[*index]->start_accepted();
    }
}

std::unique_ptr<Login> ServingWorker::make_login(const PeerAddress &address, bool has_asked_for_tls) {
    auto login = has_asked_for_tls ? Login::after_request(address) : std::make_unique<Login>(address);
    login->enter(std::make_unique<DoorPlace>(shared(), index(), address, now_ms()));
    return login;
}

std::optional<ClientError> ServingWorker::too_many_from(const PeerAddress &address) {
    const int most = config().max_login_connections_per_address;
    if (most == 0 || clients_at_door(shared(), address) < static_cast<uint64_t>(most)) {
        return std::nullopt;
    }
    note_refusal("max_login_connections_per_address", address);
    return ClientError{"53300", "too many connections from " + address.text() + " are logging in",
                       "The address has reached pgbalancer's max_login_connections_per_address.", "Try again later."};
}

bool ServingWorker::is_door_full() {
    const int most = config().max_login_connections;
    return shared().logging_in_total() >= static_cast<uint64_t>(most == 0 ? config().max_client_conn : most);
}

bool ServingWorker::is_full() {
    return is_door_full() || shared().places_taken(kAllClients) >= static_cast<uint32_t>(config().max_client_conn);
}

bool ServingWorker::has_room_at_door() {
    if (!is_door_full() || relieve_door(false)) {
        return true;
    }
    note_refusal("max_login_connections", PeerAddress());
    return false;
}

bool ServingWorker::relieve_door(bool counted) {
    for (size_t i = 0; i < kLooks && i < sessions_.size(); i++) {
        next_to_leave_ = (next_to_leave_ + 1) % sessions_.size();
        Session *session = sessions_[next_to_leave_].get();
        if (session != nullptr && session->is_stranger() && now_ms() - session->came_ms() >= kPatienceMs &&
            (!counted || session->is_authenticating())) {
            note_refusal(counted ? "max_client_conn" : "max_login_connections", PeerAddress());
            session->end(too_many_logins());
            return true;
        }
    }
    return false;
}

void ServingWorker::note_refusal(const char *limit, const PeerAddress &address) {
    bump(counters().door_refusals);
    if (refusals_.allow()) {
        log_at(LogLevel::warning, "{} reached: refused a client{}{} before login ({} refused so far)", limit,
               address.is_local_socket() ? "" : " from ", address.is_local_socket() ? "" : address.text().c_str(),
               counters().door_refusals.load(std::memory_order_relaxed));
    }
}

} // namespace pgbalancer
