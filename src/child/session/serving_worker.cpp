#include "child/session/serving_worker.h"

#include "child/login/login.h"
#include "child/protocol/wire.h"
#include "common/log.h"

#include <algorithm>
#include <chrono>
#include <fmt/core.h>
#include <sys/socket.h>

namespace pgbalancer {

namespace {

constexpr uint64_t kNeverSeen = UINT64_MAX; // a value that SharedState::changes() never has

// evict_slow_login() disconnects only clients that have been logging in for at least this long.
constexpr int64_t kSlowClientMs = 1000;
// evict_slow_login() examines at most this many session slots. When many clients log in, a sample is enough.
constexpr size_t kMaxExamined = 64;

// Refuses a client without parsing its first packet. An error is a valid answer to any, even to a request for TLS.
void refuse_before_startup(const UniqueFd &fd, const ClientError &error) {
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

constexpr uint32_t kPeerHopBits = 3; // see make_peer_key()
// The most cancel requests that a worker sends to peer pgbalancers in one tick.
constexpr int kMaxPeerCancels = 50;
// How long the sender waits for peer pgbalancers, which do not reply. Enough to reach their servers in a local network.
constexpr int64_t kPeerCancelMs = 200;
// The sender waits this much longer than connect_timeout, and then gives up: the target's worker may have died.
constexpr int64_t kLostCancelMs = 2000;

bool is_unauthenticated(const Session &session) { return session.phase() <= Phase::refused; }

} // namespace

ServingWorker::ServingWorker(WorkerContext context)
    : Worker(std::move(context)),
      pools_(*this, *this, static_cast<int>(shared().sizes().slot_capacity()), this->context().wakeup),
      tls_queue_(*this) {}

ServingWorker::~ServingWorker() {
    for (auto &session : sessions_) {
        if (session != nullptr) {
            session->close();
        }
    }
    pools_.close_all();
    closed_sessions_.clear();
}

void ServingWorker::start_serving() {
    applied_ = shared().changes();
    changes_ = write_mandate().watched() ? kNeverSeen : applied_;
    refresh_nodes();
    if (write_mandate().watched()) {
        write_mandate().refresh();
    }
    pools_.held_replies().start();
}

void ServingWorker::refresh_nodes() {
    topology().refresh(shared(), config(), true);
    pools_.on_nodes_changed();
    pools_.refresh_hold();
}

void ServingWorker::apply_changes() {
    if (write_mandate().watched()) {
        write_mandate().refresh();
        if (applied_ == shared().changes()) {
            return;
        }
    }
    applied_ = shared().changes();
    changes_ = write_mandate().watched() ? kNeverSeen : applied_;
    const uint32_t version = topology().version();
    topology().refresh(shared(), config());
    if (version != topology().version()) {
        pools_.on_nodes_changed();
    }
    pools_.replacements().replace_postponed();
    pools_.refresh_hold();
}

void ServingWorker::end_sessions_of_removed_databases() {
    for_each_session([this](Session &session) {
        const Pool *pool = session.pool();
        if (pool != nullptr && pool->is_replaced() && !config().has_database(pool->name())) {
            session.end({"57P01", "terminating connection because the database was removed from the configuration"},
                        "database removed");
        }
    });
}

void ServingWorker::on_connection_closed(ServerConnection &server) {
    sequences_.on_closed(server);
    if (server.is_shared()) {
        listeners_.on_shared_closed(server);
    }
}

void ServingWorker::on_write_mandate() {
    const bool held = write_mandate().right() == WriteRight::held;
    topology().isolate(!held);
    topology().refresh(shared(), config(), true);
    if (held) { // the primary may have changed, and waiting sessions must not be sent to the old one
        pools_.on_nodes_changed();
    }
    pools_.refresh_hold();
    if (held) {
        pools_.thaw();
    } else {
        pools_.on_nodes_changed();
    }
}

void ServingWorker::on_secret_fetched(uint32_t session, uint64_t identity, const FetchedSecret &answer) {
    if (Session *asker = find({session, identity})) {
        asker->login.on_secret_fetched(*asker, answer);
        to_clients().flush();
    }
}

void ServingWorker::on_lookup_done(uint32_t session, uint64_t identity, const std::string *host_name) {
    if (Session *asker = find({session, identity})) {
        asker->login.on_lookup_done(*asker, host_name);
        to_clients().flush();
    }
}

void ServingWorker::on_password_checked(uint32_t session, uint64_t identity, const PasswordCheckResult &answer) {
    if (Session *asker = find({session, identity})) {
        asker->login.on_password_checked(*asker, answer);
        to_clients().flush();
    }
}

std::optional<uint32_t> ServingWorker::find_free_index() {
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

Session &ServingWorker::add_session(uint32_t index, UniqueFd fd, std::unique_ptr<Login> login) {
    sessions_[index] = std::make_unique<Session>(*this, std::move(fd), index, std::move(login));
    session_count_++;
    bump(counters().sockets);
    return *sessions_[index];
}

// Closes the session that has been silent longest among those that have not authenticated.
void ServingWorker::close_unauthenticated() {
    Session *oldest = nullptr;
    for (const auto &session : sessions_) {
        if (session != nullptr && is_unauthenticated(*session) &&
            (oldest == nullptr || session->activity_ms() < oldest->activity_ms())) {
            oldest = session.get();
        }
    }
    if (oldest != nullptr) {
        oldest->close();
    }
}

Session *ServingWorker::add_empty_session(UniqueFd fd) {
    auto index = find_free_index();
    if (!index) {
        close_unauthenticated();
        index = find_free_index();
    }
    return index ? &add_session(*index, std::move(fd), nullptr) : nullptr;
}

bool ServingWorker::take_over(UniqueFd fd, std::string_view state) {
    Session *added = add_empty_session(std::move(fd));
    if (added == nullptr) {
        SessionTransfer::discard(*this, state);
        bump(counters().disconnections);
        return false;
    }
    if (!SessionTransfer::restore(*added, state)) {
        added->close();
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
    const auto index = client ? find_free_index() : std::nullopt;
    if (!index) { // no slot is free, or the client has disconnected
        bump(counters().disconnections);
        return;
    }
    Session &added = add_session(*index, std::move(fd), make_login(client->address, about.has_asked));
    if (about.proxied) {
        proxied().add(*index, *client);
    }
    added.login.begin_tls(added);
}

void ServingWorker::session_closed(Session &session) {
    const uint32_t index = session.index();
    proxied().remove(index);
    closed_sessions_.push_back(std::move(sessions_[index]));
    free_sessions_.push_back(index);
    session_count_--;
    drop(counters().sockets);
}

// -- The limits on clients that are logging in, and ending slow logins to make room.

ClientError too_many_clients() {
    return {"53300", "sorry, too many clients already", "pgbalancer has reached max_client_conn.",
            "Close unused connections, or raise max_client_conn."};
}

void ServingWorker::add_client(UniqueFd fd, const PeerAddress &address) {
    bump(counters().connections);
    const bool proxied = this->proxied().trusts(address); // behind a proxy, the client's address is not known yet
    std::optional<ClientError> full = proxied ? std::nullopt : too_many_from(address);
    const bool may_be_admin = address.is_local_socket() && config().is_console(kConsoleName);
    if (!full && !may_be_admin && !has_login_permit()) {
        full = too_many_logins();
    }
    const auto index = !full && session_count_ < most_sockets() ? find_free_index() : std::nullopt;
    if (!index) {
        refuse_before_startup(fd, full ? *full : too_many_clients());
        bump(counters().disconnections);
        return;
    }
    Session &added = add_session(*index, std::move(fd), make_login(address, false));
    if (proxied) {
        added.login.start_proxied(added);
    } else {
        added.login.start_accepted(added);
    }
}

std::unique_ptr<Login> ServingWorker::make_login(const PeerAddress &address, bool has_asked_for_tls) {
    auto login = has_asked_for_tls ? Login::after_ssl_request(address) : std::make_unique<Login>(address);
    login->take_permit(std::make_unique<LoginPermit>(shared(), index(), address, now_ms()));
    return login;
}

std::optional<ClientError> ServingWorker::too_many_from(const PeerAddress &address) {
    const int max_clients = config().max_login_connections_per_address;
    if (max_clients == 0 || clients_logging_in(shared(), address) < static_cast<uint64_t>(max_clients)) {
        return std::nullopt;
    }
    note_refusal("max_login_connections_per_address", address);
    return ClientError{"53300", fmt::format("too many connections from {} are logging in", address.text()),
                       "The address has reached pgbalancer's max_login_connections_per_address.", "Try again later."};
}

// The limit on open files has been made to fit this many.
uint64_t ServingWorker::most_sockets() {
    return config().pgbouncer_pools ? shared().sizes().sessions_per_worker
                                    : static_cast<uint64_t>(config().max_client_conn) + kSessionMargin;
}

bool ServingWorker::are_login_permits_taken() {
    const int max_clients = config().max_login_connections;
    // The console's clients may exceed max_client_conn, and only the startup packet shows which clients these are.
    const uint64_t usual =
        config().is_console(kConsoleName) ? most_sockets() : static_cast<uint64_t>(config().max_client_conn);
    return shared().logging_in_total() >= (max_clients == 0 ? usual : static_cast<uint64_t>(max_clients));
}

bool ServingWorker::is_full() {
    return are_login_permits_taken() ||
           shared().clients_in_slot(kAllClients) >= static_cast<uint32_t>(config().max_client_conn);
}

bool ServingWorker::has_login_permit() {
    if (!are_login_permits_taken() || evict_slow_login(false)) {
        return true;
    }
    note_refusal("max_login_connections", PeerAddress());
    return false;
}

bool ServingWorker::evict_slow_login(bool counted) {
    for (size_t i = 0; i < kMaxExamined && i < sessions_.size(); i++) {
        next_to_evict_ = (next_to_evict_ + 1) % sessions_.size();
        Session *session = sessions_[next_to_evict_].get();
        if (session != nullptr && is_unauthenticated(*session) &&
            now_ms() - session->login.connected_ms() >= kSlowClientMs &&
            (!counted || session->phase() >= Phase::authenticating)) {
            note_refusal(counted ? "max_client_conn" : "max_login_connections", PeerAddress());
            session->end(too_many_logins());
            return true;
        }
    }
    return false;
}

void ServingWorker::note_refusal(const char *limit, const PeerAddress &address) {
    bump(counters().login_limit_refusals);
    if (refusals_.allow()) {
        log_at(LogLevel::warning, "{} reached: refused a client{}{} before login ({} refused so far)", limit,
               address.is_local_socket() ? "" : " from ", address.is_local_socket() ? "" : address.text().c_str(),
               counters().login_limit_refusals.load(std::memory_order_relaxed));
    }
}

void ServingWorker::tell_peers_of_ddl(std::string_view database, bool brings_state) {
    if (config().peers_via_database) {
        PeerDdlBody news{.database = {}, .brings_state = brings_state};
        news.database.set(database.size() < sizeof news.database ? database : "");
        (void)control().send_body(ControlType::ddl_for_peers, news);
    }
}

void ServingWorker::ask_peers_to_release(std::string_view database, std::string_view name) {
    if (config().peers_via_database) {
        PeerDdlBody news{.database = {}, .brings_state = false, .needs_idle = true};
        news.database.set(database);
        news.name.set(name);
        (void)control().send_body(ControlType::ddl_for_peers, news);
    }
}

// -- Passing a cancel request to the worker of its session, and notifying the sender when it has taken effect.

CancelSender ServingWorker::await_cancel(const Session &sender) {
    const CancelSender id{.identity = sender.identity(),
                          .worker = static_cast<uint32_t>(index()),
                          .worker_generation = shared().worker(index()).generation.load(std::memory_order_relaxed),
                          .session = sender.index()};
    awaited_cancels_[id.identity] = {id, now_ms() + config().connect_timeout.count() + kLostCancelMs};
    return id;
}

// The layout is pgbouncer's, so that the two programs can be each other's peers. The second and third byte hold the
// peer_id, and the last two bits count down how often the request may still be passed on.
CancelRequest ServingWorker::make_peer_key() {
    const auto id = static_cast<uint32_t>(config().peer_id);
    CancelRequest key{};
    // Only 14 bits of the process id are random. pg_cancel_backend() finds a client by it, so avoid those in use.
    for (int tries = 0; tries < 100 && (tries == 0 || shared().find_client(key.pid)); tries++) {
        const uint64_t random = random_u64();
        key = {.pid = (static_cast<uint32_t>(random >> 32) & 0x3f0000ffU) | kLowestOwnPid | (id & 0xffU) << 16 |
                      (id & 0xff00U),
               .secret = static_cast<uint32_t>(random) | kPeerHopBits};
    }
    return key;
}

void ServingWorker::take_cancel_request(const Session &sender, CancelRequest request) {
    const uint64_t key = uint64_t{request.pid} << 32 | request.secret;
    const auto id = static_cast<int>((request.pid >> 16 & 0xffU) | (request.pid & 0xff00U));
    if (config().peer_id == 0 || shared().find_cancel_key(key)) { // the key may be older than peer_id
        route_cancel(sender, key);
    } else if (id == config().peer_id) {
        route_cancel(sender, key | kPeerHopBits);
    } else {
        const auto peer = std::ranges::find(config().cancel_peers, id, &CancelPeerConfig::id);
        const CancelSender awaiting = await_cancel(sender);
        if (peer == config().cancel_peers.end() || (key & kPeerHopBits) == 0 ||
            !pools_.cancels().send_to_host(peer->hostname, peer->port, request.pid, request.secret - 1, awaiting)) {
            on_cancel_done(awaiting);
        }
    }
}

void ServingWorker::route_cancel(const Session &sender, uint64_t key, bool terminates) {
    const CancelBody request{.worker = 0, // pass_cancel() fills in this field and the next two
                             .worker_generation = 0,
                             .session = 0,
                             .key_pid = static_cast<uint32_t>(key >> 32),
                             .key_secret = static_cast<uint32_t>(key),
                             .terminates = terminates,
                             .sender = await_cancel(sender)};
    if (!pass_cancel(request)) {
        retry_cancel({.request = request, .by_client = is_unauthenticated(sender)});
    }
}

void ServingWorker::terminate_clients(std::string_view database) {
    for (const uint64_t key : shared().cancel_keys_in(database)) {
        CancelBody request{};
        request.key_pid = static_cast<uint32_t>(key >> 32);
        request.key_secret = static_cast<uint32_t>(key);
        request.terminates = true;
        late_cancels_.push_back({.request = request});
    }
    late_cancels_event_.arm<&ServingWorker::on_late_cancels>(loop(), std::chrono::microseconds(0), this);
}

// Retries a cancel request whose key no worker has, because the session may be in a handover. If the retry finds no
// session either, the session has ended or belongs to another pgbalancer.
void ServingWorker::retry_cancel(const LateCancel &cancel) {
    late_cancels_.push_back(cancel);
    if (!late_cancels_event_.pending()) {
        late_cancels_event_.arm<&ServingWorker::on_late_cancels>(loop(), kHandoverTime, this);
    }
}

void ServingWorker::on_late_cancels() {
    for (const LateCancel &cancel : std::exchange(late_cancels_, {})) {
        if (!pass_cancel(cancel.request) && !(cancel.by_client && send_to_peers(cancel.request))) {
            on_cancel_done(cancel.request.sender);
        }
    }
}

bool ServingWorker::send_to_peers(const CancelBody &request) {
    // The number of requests is limited: a client needs no login to send wrong keys, and each goes to all peers.
    if ((!config().use_watchdog && !config().peers_via_database) || peer_cancels_ >= kMaxPeerCancels) {
        return false;
    }
    peer_cancels_++;
    if (const auto awaited = awaited_cancels_.find(request.sender.identity); awaited != awaited_cancels_.end()) {
        awaited->second.until_ms = now_ms() + kPeerCancelMs;
    }
    return control().send_body(ControlType::remote_cancel,
                               RemoteCancelBody{.key_pid = request.key_pid, .key_secret = request.key_secret});
}

// Delivers the request to the worker that has its session. Returns false if no session has the key.
bool ServingWorker::pass_cancel(CancelBody request) {
    const auto owner = shared().find_cancel_key(uint64_t{request.key_pid} << 32 | request.key_secret);
    if (!owner) {
        return false;
    }
    request.worker = static_cast<uint32_t>(owner->worker);
    request.worker_generation = owner->worker_generation;
    request.session = owner->session;
    if (owner->worker == index()) {
        on_cancel_message(request);
    } else if (!control().send_body(ControlType::cancel, request)) {
        log_at(LogLevel::warning, "could not forward a cancel request to another worker");
        on_cancel_done(request.sender);
    }
    return true;
}

void ServingWorker::on_cancel_message(const CancelBody &body) {
    Session *target = session(body.session);
    const uint64_t key = uint64_t{body.key_pid} << 32 | body.key_secret;
    if (target == nullptr || key == 0 || target->registration.cancel_key() != key) {
        retry_cancel({.request = body});
    } else if (body.terminates) {
        target->terminate();
        on_cancel_done(body.sender);
    } else if (!target->cancel(body.sender)) {
        on_cancel_done(body.sender);
    }
}

void ServingWorker::on_cancel_done(const CancelSender &sender) {
    if (sender.identity == 0) {
        return;
    }
    if (sender.worker != static_cast<uint32_t>(index())) {
        (void)control().send_body(ControlType::cancel_done, sender); // if this message is lost, the sender times out
        return;
    }
    const auto awaited = awaited_cancels_.find(sender.identity);
    if (awaited == awaited_cancels_.end() || awaited->second.sender.worker_generation != sender.worker_generation) {
        return;
    }
    awaited_cancels_.erase(awaited);
    if (Session *waiting = find({sender.session, sender.identity})) {
        waiting->on_cancel_done();
        to_clients().flush();
    }
}

void ServingWorker::tick_cancels() {
    peer_cancels_ = 0;
    std::vector<CancelSender> overdue;
    for (const auto &[identity, awaited] : awaited_cancels_) {
        if (now_ms() >= awaited.until_ms) {
            overdue.push_back(awaited.sender);
        }
    }
    for (const CancelSender &sender : overdue) {
        on_cancel_done(sender);
    }
}

} // namespace pgbalancer
