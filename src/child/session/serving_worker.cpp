#include "child/session/serving_worker.h"

#include "common/log.h"

namespace pgbalancer {

namespace {

constexpr uint64_t kNeverSeen = UINT64_MAX; // a value that SharedState::changes() never has

} // namespace

ServingWorker::ServingWorker(WorkerContext context)
    : Worker(std::move(context)), pools_(*this, config().max_pool, this->context().bell), tls_turns_(*this) {}

ServingWorker::~ServingWorker() {
    for (auto &session : sessions_) {
        if (session != nullptr) {
            session->close();
        }
    }
    pools_.close_all();
    graveyard_.clear();
}

void ServingWorker::start_serving() {
    taken_up_ = shared().changes();
    changes_ = write_lease().watched() ? kNeverSeen : taken_up_;
    look_at_nodes();
    if (write_lease().watched()) {
        write_lease().look();
    }
    pools_.unannounced().start();
}

void ServingWorker::look_at_nodes() {
    topology().refresh(shared(), config(), true);
    pools_.on_nodes_changed();
    pools_.take_up_hold();
}

void ServingWorker::take_up_changes() {
    if (write_lease().watched()) {
        write_lease().look();
        if (taken_up_ == shared().changes()) {
            return;
        }
    }
    taken_up_ = shared().changes();
    changes_ = write_lease().watched() ? kNeverSeen : taken_up_;
    const uint32_t version = topology().version();
    topology().refresh(shared(), config());
    if (version != topology().version()) {
        pools_.on_nodes_changed();
    }
    pools_.expire_unwanted();
    pools_.take_up_hold();
}

void ServingWorker::on_write_lease() {
    const bool held = write_lease().right() == WriteRight::held;
    topology().isolate(!held);
    topology().refresh(shared(), config(), true);
    if (held) { // the primary may have changed, and waiting sessions must not be sent to the old one
        pools_.on_nodes_changed();
    }
    pools_.take_up_hold();
    if (held) {
        pools_.thaw();
    } else {
        pools_.on_nodes_changed();
    }
}

void ServingWorker::on_fetched(uint32_t session, uint64_t identity, const FetchedSecret &answer) {
    Session *asker = this->session(session);
    if (asker != nullptr && asker->identity() == identity) {
        asker->on_fetched(answer);
        to_clients().flush();
    }
}

void ServingWorker::on_looked_up(uint32_t session, uint64_t identity, const std::string *host_name) {
    Session *asker = this->session(session);
    if (asker != nullptr && asker->identity() == identity) {
        asker->on_looked_up(host_name);
        to_clients().flush();
    }
}

void ServingWorker::on_checked(uint32_t session, uint64_t identity, const LoginAnswer &answer) {
    Session *asker = this->session(session);
    if (asker != nullptr && asker->identity() == identity) {
        asker->on_checked(answer);
        to_clients().flush();
    }
}

std::optional<uint32_t> ServingWorker::find_place() {
    if (!free_sessions_.empty()) {
        const uint32_t index = free_sessions_.back();
        free_sessions_.pop_back();
        return index;
    }
    if (sessions_.size() < shared().sizes().sessions_per_worker) {
        sessions_.emplace_back();
        return static_cast<uint32_t>(sessions_.size() - 1);
    }
    return std::nullopt;
}

// Closes the session that has been silent longest among those that have not authenticated.
void ServingWorker::end_a_stranger() {
    Session *oldest = nullptr;
    for (const auto &session : sessions_) {
        if (session != nullptr && session->is_stranger() &&
            (oldest == nullptr || session->activity_ms() < oldest->activity_ms())) {
            oldest = session.get();
        }
    }
    if (oldest != nullptr) {
        oldest->close();
    }
}

bool ServingWorker::take_over(UniqueFd fd, std::string_view state) {
    auto index = find_place();
    if (!index) {
        end_a_stranger();
        index = find_place();
    }
    if (!index) {
        Session::lose(*this, state);
        bump(counters().disconnections);
        return false;
    }
    sessions_[*index] = std::make_unique<Session>(*this, std::move(fd), *index, nullptr);
    session_count_++;
    bump(counters().sockets);
    if (!sessions_[*index]->arrive(state)) {
        sessions_[*index]->close();
        return false;
    }
    return true;
}

void ServingWorker::take_client(UniqueFd fd) {
    if (const auto client = PeerSocket::of_peer(fd.get())) { // fails if the client has already disconnected
        add_client(std::move(fd), client->address);
    }
}

void ServingWorker::take_tls_client(UniqueFd fd, const TlsClientBody &about) {
    const auto client = about.proxied ? about.client : PeerSocket::of_peer(fd.get());
    const auto index = client ? find_place() : std::nullopt;
    if (!index) { // no slot is free, or the client has disconnected
        bump(counters().disconnections);
        return;
    }
    sessions_[*index] =
        std::make_unique<Session>(*this, std::move(fd), *index, make_login(client->address, about.has_asked));
    if (about.proxied) {
        proxied().add(*index, *client);
    }
    session_count_++;
    bump(counters().sockets);
    sessions_[*index]->begin_tls();
}

void ServingWorker::session_closed(Session &session) {
    const uint32_t index = session.index();
    proxied().remove(index);
    graveyard_.push_back(std::move(sessions_[index]));
    free_sessions_.push_back(index);
    session_count_--;
    drop(counters().sockets);
}

} // namespace pgbalancer
