#include "child/worker/handover.h"

#include "child/session/serving_worker.h"
#include "common/assertion.h"
#include "common/network.h"

#include <algorithm>
#include <cerrno>
#include <climits>
#include <cstdlib>
#include <functional>
#include <map>
#include <set>
#include <sys/eventfd.h>
#include <sys/resource.h>
#include <utility>
#include <variant>

namespace pgbalancer {

namespace {

constexpr int64_t kRelievedMs = 10000;
constexpr int64_t kFreshMs = 300; // three ticks; a worker that publishes nothing for longer counts as not running

uint32_t thousandths(uint64_t part_ns, uint64_t whole_ns) {
    return whole_ns == 0 ? 0 : static_cast<uint32_t>(std::min<uint64_t>(part_ns * 1000 / whole_ns, 1000));
}

constexpr int64_t kOpenRequestRetryMs = 5000;

size_t digest_of_secret(const Secret &secret) {
    const auto *verifier = std::get_if<ScramVerifier>(&secret);
    return verifier != nullptr ? std::hash<std::string_view>{}(verifier->stored_key.view())
                               : std::hash<std::string_view>{}(format_secret(secret).view());
}

uint32_t smallest_pool_size(const Config &config) {
    PlaceLimits limits{.pool = static_cast<uint32_t>(config.default_pool_size),
                       .database = static_cast<uint32_t>(config.max_db_connections),
                       .user = static_cast<uint32_t>(config.max_user_connections)};
    const auto consider = [&limits](const auto &entry) {
        const auto own = static_cast<uint32_t>(entry.pool_size.value_or(0));
        limits.pool = own != 0 && (limits.pool == 0 || own < limits.pool) ? own : limits.pool;
    };
    std::ranges::for_each(config.databases, consider);
    std::ranges::for_each(config.users, consider);
    return limits.lowest();
}

// For tests, in builds with assertions: every session that may move does so after each transaction.
bool always_hands_over() { return kHasAssertions && getenv("PGBALANCER_ALWAYS_HAND_OVER") != nullptr; }

HandoverPlan plan_all_to_next(std::span<const Workload> workers, int own) {
    for (size_t step = 1; step < workers.size(); step++) {
        if (const size_t next = (static_cast<size_t>(own) + step) % workers.size(); workers[next].serves) {
            return {.to = static_cast<int>(next), .clients = ~0U, .relief = false};
        }
    }
    return {};
}

} // namespace

Handover::Handover(ServingWorker &worker, DescriptorWatch &descriptors, int inbox, const std::vector<int> &outboxes)
    : worker_(worker), descriptors_(descriptors), accounts_(worker), inbox_(UniqueFd(inbox)),
      in_transit_(outboxes.size()) {
    for (const int fd : outboxes) {
        outboxes_.emplace_back(UniqueFd(fd));
    }
}

void Handover::start() {
    if (inbox_.fd() >= 0) {
        inbox_event_.arm<&Handover::on_inbox>(worker_.loop(), inbox_.fd(), EV_READ, this);
        publish(std::nullopt, 0, 0); // or the first clients would avoid this worker
    }
}

void Handover::set_stopped(bool is_stopped) {
    stopped_ = is_stopped;
    queues_to_join_.clear();
    adopt_plan({});
}

void Handover::adopt_plan(const HandoverPlan &plan) {
    plan_ = plan;
    worker_.want_offers(wanted() || !queues_to_join_.empty());
}

void Handover::tick(const std::optional<ProcessorTime> &passed, uint64_t wall_ns, uint32_t active_clients) {
    if (outboxes_.empty() || stopped_) {
        return;
    }
    tls_workers_ = 0;
    follows_plan_.clear();
    publish(passed, wall_ns, active_clients);
    find_queues_to_join();
    plan_moves();
}

void Handover::publish(const std::optional<ProcessorTime> &passed, uint64_t wall_ns, uint32_t active_clients) {
    WorkloadShm &mine = worker_.shared().worker(worker_.index()).workload;
    mine.busy.store(passed ? thousandths(passed->run_ns, wall_ns) : 0, std::memory_order_relaxed);
    mine.queued.store(passed ? thousandths(passed->wait_ns, wall_ns) : 0, std::memory_order_relaxed);
    mine.active_clients.store(active_clients, std::memory_order_relaxed);
    uint32_t kept = 0;
    uint32_t unleased = 0;
    for (int slot = 0; slot < worker_.pools().slot_count(); slot++) {
        const ServerConnection *server = worker_.pools().at(slot);
        kept += server != nullptr && server->is_pinned() ? 1 : 0;
        unleased += server != nullptr && (server->is_shared() || server->is_internal()) ? 1 : 0;
    }
    mine.unleased.store(unleased, std::memory_order_relaxed);
    mine.kept.store(kept, std::memory_order_relaxed);
    const bool relieved = relieved_ms_ != 0 && worker_.now_ms() - relieved_ms_ < kRelievedMs;
    mine.relieved.store(relieved ? 1 : 0, std::memory_order_relaxed);
    mine.refused.store(worker_.pools().is_refused() ? 1 : 0, std::memory_order_relaxed);
    mine.monotonic_ms.store(worker_.now_ms(), std::memory_order_relaxed);
}

bool Handover::lacks_descriptors(int worker) const {
    return worker_.shared().worker(worker).workload.lacks_descriptors.load(std::memory_order_relaxed) != 0;
}

// Whether a worker can take clients. A client is lost if it is sent to a worker that has no descriptor for it.
bool Handover::serves(int worker) const {
    return !lacks_descriptors(worker) && worker_.shared().worker(worker).state.load(std::memory_order_acquire) ==
                                             static_cast<uint32_t>(WorkerState::serving);
}

// Whether a worker serves and has published its load recently. A worker that hangs publishes nothing.
bool Handover::runs(int worker) const {
    const int64_t published_ms = worker_.shared().worker(worker).workload.monotonic_ms.load(std::memory_order_relaxed);
    return serves(worker) && worker_.now_ms() - published_ms < kFreshMs;
}

std::vector<uint64_t> Handover::count(CounterShm WorkerCountersShm::*clients) const {
    std::vector<uint64_t> counts;
    counts.reserve(static_cast<size_t>(worker_.shared().worker_count()));
    for (int i = 0; i < worker_.shared().worker_count(); i++) {
        const CounterShm &count = worker_.shared().worker(i).counters.*clients;
        counts.push_back(runs(i) ? count.load(std::memory_order_relaxed) : kNotServing);
    }
    return counts;
}

bool Handover::shares_processors() const {
    const auto is_local = [](const DatabaseConfig &entry) {
        return std::ranges::all_of(entry.hostnames, is_local_host);
    };
    return std::ranges::all_of(worker_.config().databases, is_local) &&
           std::ranges::all_of(worker_.config().backends, [](const BackendConfig &node) {
               return node.removed || node.hostname.empty() || is_local_host(node.hostname);
           });
}

void Handover::plan_moves() {
    SharedState &shared = worker_.shared();
    // Local servers need two connections per processor; more would only wait for each other.
    const uint32_t enough = shares_processors_ ? static_cast<uint32_t>(2 * processors_) : UINT32_MAX;
    std::vector<Workload> workers;
    for (int i = 0; i < shared.worker_count(); i++) {
        const WorkerShm &worker = shared.worker(i);
        const auto read = [](const auto &value) {
            return static_cast<uint32_t>(value.load(std::memory_order_relaxed));
        };
        const uint32_t connections = shared.max_pool();
        const auto waits_since_ms =
            static_cast<int64_t>(worker.counters.oldest_wait_us.load(std::memory_order_relaxed) / 1000);
        const uint32_t free = connections - std::min(connections, read(worker.counters.active_connections) +
                                                                      read(worker.workload.unleased));
        workers.push_back({.serves = runs(i),
                           .lacks_descriptors = lacks_descriptors(i),
                           .busy = read(worker.workload.busy),
                           .queued = read(worker.workload.queued),
                           .active_clients = read(worker.workload.active_clients),
                           .waiting_clients = read(worker.counters.waiting),
                           .wait_ms = waits_since_ms == 0 ? 0
                                                          : static_cast<uint32_t>(std::max<int64_t>(
                                                                worker_.now_ms() - waits_since_ms, 0)),
                           .connections = connections - std::min(connections, read(worker.workload.kept)),
                           .free_connections = read(worker.workload.refused) != 0 ? 0 : free,
                           .open_connections = read(worker.counters.server_connections),
                           .enough_connections = enough,
                           .relieved = read(worker.workload.relieved) != 0});
    }
    accepting_ = pgbalancer::should_accept(workers, worker_.index());
    adopt_plan(always_hands_over() ? plan_all_to_next(workers, worker_.index())
                                   : plan_handover(workers, worker_.index()));
    if (wanted()) {
        accounts_.select_worker(plan_.to);
    }
    if (plan_.relief) {
        relieved_ms_ = worker_.now_ms();
        offer_waiting();
    }
}

void Handover::offer_waiting() {
    worker_.for_each_session([this](const Session &session) {
        if (session.waiting()) {
            worker_.offer(session);
        }
    });
}

void Handover::send_offered() {
    if (!outboxes_.empty() && !stopped_) {
        send_to_connections();
    }
    for (const ServingWorker::Offer &offer : worker_.take_offers()) {
        Session *session = worker_.find(offer);
        // Check the session again: since the offer, its client may have sent more or disconnected.
        if (session == nullptr || !SessionTransfer::may_leave(*session)) {
            continue;
        }
        if (const auto queue = queues_to_join_.find(session->pool()->row()); queue != queues_to_join_.end()) {
            (void)send(*session, queue->second);
        } else if (wanted() && may_follow_plan(*session->pool()) &&
                   accounts_.can_serve(*session, outboxes_[static_cast<size_t>(plan_.to)])) {
            // If the target's inbox is full, or the target has stopped, plan again at the next tick.
            const bool is_sent = send(*session, plan_.to);
            adopt_plan(is_sent ? HandoverPlan{.to = plan_.to, .clients = plan_.clients - 1, .relief = plan_.relief}
                               : HandoverPlan{});
        }
    }
}

// False if the plan's target would send the pool's clients back.
bool Handover::may_follow_plan(const Pool &pool) {
    const auto [known, is_new] = follows_plan_.try_emplace(pool.row());
    if (is_new) {
        known->second = worker_.shared().worker(worker_.index()).workload.busy >= kBusyToShareAccepts ||
                        worker_for_waiter(pool, plan_.to, false) == plan_.to;
    }
    return known->second;
}

// A small pool cannot have connections in every worker. Moving a client is much quicker than moving a place.
void Handover::send_to_connections() {
    const SharedState &shared = worker_.shared();
    for (const Subpool *subpool : std::vector(worker_.pools().movable())) {
        const Pool &pool = *subpool->pool;
        const bool is_stranded = shared.pool_places(worker_.index(), pool.row()).taken == 0 && pool.is_at_limit(shared);
        const int to = worker_for_waiter(pool, worker_.index(), is_stranded);
        if (to == worker_.index()) {
            continue;
        }
        for (Borrower *waiter : std::vector(subpool->waiters.begin(), subpool->waiters.end())) {
            auto *session = static_cast<Session *>(waiter);
            if (SessionTransfer::may_leave(*session) && !send(*session, to)) {
                break;
            }
        }
    }
}

// A single client with a connection of its own never waits, while the pool's other clients queue at another worker. It
// joins that queue after its transaction, and the place follows.
void Handover::find_queues_to_join() {
    queues_to_join_.clear();
    std::set<int> rows;
    for (int slot = 0; slot < worker_.pools().slot_count(); slot++) {
        const ServerConnection *server = worker_.pools().at(slot);
        if (server == nullptr || server->pool().limits().pool == 0 || !rows.insert(server->pool().row()).second) {
            continue;
        }
        const Pool &pool = server->pool();
        const int to = worker_for_waiter(pool, worker_.index(), false);
        const auto since_ms =
            static_cast<int64_t>(worker_.shared().pool_counters(to, pool.row()).oldest_wait_us / 1000);
        const int64_t waited_ms = worker_.now_ms() - since_ms; // after kStuckWaitMs the place moves by itself
        if (to != worker_.index() && waited_ms >= kUnevenWaitMs && waited_ms < kStuckWaitMs) {
            queues_to_join_[pool.row()] = to;
        }
    }
}

// Returns the worker for a client of the pool that waits at worker `at`.
int Handover::worker_for_waiter(const Pool &pool, int at, bool is_stranded) const {
    SharedState &shared = worker_.shared();
    std::vector<PoolShare> shares;
    for (int i = 0; i < shared.worker_count(); i++) {
        const uint32_t taken = i == at || runs(i) ? shared.pool_places(i, pool.row()).taken.load() : 0;
        shares.push_back({.connections = taken,
                          .clients = shared.pool_counters(i, pool.row()).clients,
                          .busy = shared.worker(i).workload.busy,
                          .is_full = taken < pool.limits().pool &&
                                     shared.worker(i).counters.server_connections >= shared.max_pool()});
    }
    // In session mode a client could not leave a busy worker later.
    const int most = pool.is_in_session_mode() ? INT_MAX : workers_for_pool(pool.limits().pool, shared.max_pool());
    return choose_for_waiter(shares, at, most, is_stranded);
}

// Returns among how many workers TLS clients are placed. These clients cannot move, so each of their workers needs some
// of a pool's connections. A client names its pool only after the handshake, so the pool with the most clients counts,
// or at first the smallest size in the configuration. But the workers' max_pool must be enough for all pools together.
int Handover::workers_for_tls_clients() {
    const SharedState &shared = worker_.shared();
    std::set<int> rows;
    shared.for_each_taker([&](const TakerShm &taker) { rows.insert(taker.row()); });
    uint64_t most_clients = 0;
    uint32_t usual_size = smallest_pool_size(worker_.config());
    std::map<uint64_t, uint64_t> needed_by_database;
    for (const int row : rows) {
        const PoolRowShm &pool = shared.pool_row(row);
        const uint64_t clients = shared.pool_total(row, &PoolCountersShm::clients);
        if (clients > most_clients) {
            most_clients = clients;
            usual_size = pool.size;
        }
        const auto within = [](uint64_t count, uint64_t limit) { return limit == 0 ? count : std::min(count, limit); };
        uint64_t &needed = needed_by_database[pool.database_key];
        needed = within(needed + within(clients, pool.size), pool.database_size);
    }
    uint64_t needed = 0;
    for (const auto &[database, count] : needed_by_database) {
        needed += count;
    }
    const auto for_all_pools = static_cast<int>(2 * needed / shared.max_pool()) + 1; // with room for further clients
    return std::min(std::max(workers_for_pool(usual_size, shared.max_pool()), for_all_pools), processors_);
}

bool Handover::send(Session &session, int to) {
    if (!serves(to)) {
        return false;
    }
    const std::string state = SessionTransfer::serialize(session, ControlChannel::kMaxBodyBytes);
    if (state.empty()) {
        return true; // the state is too large, so this session stays
    }
    // Unregister first, so that the client counts only once and its cancel key leads to only one worker.
    session.registration.hide();
    if (!outboxes_[static_cast<size_t>(to)].send(ControlType::session, std::as_bytes(std::span(state)),
                                                 session.descriptor())) {
        session.registration.show();
        return false;
    }
    bump(worker_.counters().handovers);
    close_later(SessionTransfer::leave(session));
    return true;
}

// Chooses a worker for each client that wants TLS. Each choice is counted at once, so that no worker gets too many.
void Handover::place_tls_clients() {
    const auto offers = worker_.take_tls_offers();
    if (offers.empty()) {
        return;
    }
    std::vector<uint64_t> clients = count(&WorkerCountersShm::tls_clients);
    // With local servers, begin with one worker per two processors: servers need more processor time than workers.
    const int first = shares_processors_ ? (processors_ + 1) / 2 : processors_;
    if (tls_workers_ == 0) {
        tls_workers_ = workers_for_tls_clients();
    }
    // Until its first tick, every worker accepts clients, even if the first worker has time.
    const bool first_has_time = runs(0) && worker_.shared().worker(0).workload.busy < kBusyToShareAccepts;
    const TlsCapacity room{.processors = tls_workers_,
                           .first = std::min(first, tls_workers_),
                           .connections = worker_.shared().max_pool(),
                           .accepting = accepting_ && !first_has_time};
    for (const ServingWorker::Offer &offer : offers) {
        Session *session = worker_.session(offer.index);
        if (session == nullptr || session->identity() != offer.identity) {
            continue; // the session has closed
        }
        // At a connection limit, the client stays: it came to this worker because a slow login here can make room.
        int to = stopped_ || outboxes_.empty() || worker_.is_full()
                     ? worker_.index()
                     : choose_for_tls_client(clients, worker_.index(), room);
        if (to != worker_.index() && !send_unencrypted(*session, to)) {
            to = worker_.index();
        }
        if (to == worker_.index()) {
            session->login.begin_tls(*session);
        }
        clients[static_cast<size_t>(to)]++;
    }
}

// Counts each worker's clients, including those in its inbox. Otherwise a slow or hung worker would get all new ones.
std::vector<uint64_t> Handover::count_with_in_transit() {
    std::vector<uint64_t> clients = count(&WorkerCountersShm::sockets);
    for (size_t i = 0; i < clients.size(); i++) {
        const CounterShm &connections = worker_.shared().worker(static_cast<int>(i)).counters.connections;
        const uint64_t accepted = connections.load(std::memory_order_relaxed);
        if (in_transit_[i].accepted != accepted) {
            in_transit_[i] = {.accepted = accepted};
        }
        clients[i] += clients[i] == kNotServing ? 0 : in_transit_[i].sent;
    }
    return clients;
}

// Any client may pin a server connection. So from `max_pool` clients on, a smaller imbalance is enough to pass one on.
bool Handover::pass_on(const UniqueFd &client) {
    const uint64_t clients = worker_.session_count();
    const uint64_t most = worker_.shared().max_pool();
    if (stopped_ || outboxes_.empty()) {
        return false;
    }
    int to = worker_.index();
    if (worker_.is_full()) {
        to = choose_to_make_room(count(&WorkerCountersShm::logging_in), to);
    } else if (clients >= std::min(most, kImbalance) || descriptors_.lacks()) {
        to = choose_for_new_client(count_with_in_transit(), to, clients < most ? kImbalance : 1);
    }
    const auto at = static_cast<size_t>(to);
    if (to == worker_.index() || !outboxes_[at].send(ControlType::client, {}, client.get())) {
        return false;
    }
    in_transit_[at].sent++;
    return true;
}

bool Handover::send_unencrypted(Session &session, int to) {
    const PeerSocket *proxied = worker_.proxied().find(session.index());
    const TlsClientBody body{.has_asked = session.login.has_asked_for_tls(),
                             .proxied = proxied != nullptr,
                             .client = proxied != nullptr ? *proxied : PeerSocket()};
    if (!outboxes_[static_cast<size_t>(to)].send(ControlType::tls_client, std::as_bytes(std::span(&body, 1)),
                                                 session.descriptor())) {
        return false;
    }
    bump(worker_.counters().handovers);
    close_later(SessionTransfer::leave_unencrypted(session));
    return true;
}

// Closes a sent socket after the event loop has removed it from epoll, at the start of the next turn. Closing alone
// would not remove it, because the other worker has the socket open (epoll(7)).
void Handover::close_later(UniqueFd sent) {
    sent_.push_back(std::move(sent));
    if (!close_sent_.pending()) {
        close_sent_.arm<&Handover::close_sent>(worker_.loop(), std::chrono::microseconds(0), this);
    }
}

void Handover::receive() {
    while (inbox_.fd() >= 0) {
        auto message = inbox_.receive();
        if (!message) { // never end of file, because this worker holds a sending end of its own inbox
            log_at(LogLevel::error, "lost a client connection during handover from another worker: {}",
                   message.error().message);
            return;
        }
        if (!*message) {
            return;
        }
        handle(**message);
    }
}

void Handover::handle(ControlMessage &message) {
    if (message.fd) {
        descriptors_.note_opened(message.fd.get());
    }
    const std::string_view state(reinterpret_cast<const char *>(message.body.data()), message.body.size());
    if (message.type == ControlType::wake_up) {
        return; // the worker reads the changes in shared memory after this turn
    }
    if (message.type == ControlType::open_connection) {
        open_connection(worker_, message);
    } else if (const auto tls =
                   message.type == ControlType::tls_client ? message.body_as<TlsClientBody>() : std::nullopt) {
        worker_.take_tls_client(std::move(message.fd), *tls);
    } else if (message.type == ControlType::client) {
        worker_.take_client(std::move(message.fd));
    } else if (message.type != ControlType::session || !message.fd ||
               !worker_.take_over(std::move(message.fd), state)) {
        log_at(LogLevel::error, "lost a client connection during handover from another worker: the session state "
                                "is missing or invalid");
    }
}

// ---- AccountSharing ----

void AccountSharing::select_worker(int worker) {
    target_ = worker;
    served_.clear();
    connected_.clear();
    SharedState &shared = worker_.shared();
    for (int slot = 0; slot < static_cast<int>(shared.used_slots(worker)); slot++) {
        ConnectionInfo info;
        ConnectionLease lease;
        if (shared.connection(worker, slot).read(info, lease) &&
            (lease.state == ConnectionState::idle || lease.state == ConnectionState::active)) {
            connected_.insert(info.pool);
            if (info.node == worker_.pools().primary() || info.node == kPlainNode) {
                served_.insert(info.pool);
            }
        }
    }
    std::erase_if(requests_,
                  [this](const OpenRequest &q) { return worker_.now_ms() - q.requested_ms >= kOpenRequestRetryMs; });
}

bool AccountSharing::can_serve(const Session &session, ControlChannel &inbox) {
    const Account account{session.pool()->name(), session.pool()->user()};
    if ((session.pool()->is_for_standbys() ? connected_ : served_).contains(session.pool()->row())) {
        return true;
    }
    const bool asked = std::ranges::any_of(
        requests_, [&](const OpenRequest &q) { return q.worker == target_ && q.account == account; });
    if (!asked && send(account, false, inbox)) {
        requests_.push_back({target_, account, worker_.now_ms()});
    }
    // A pool at its size cannot open a connection there in advance. The session's claim gets one.
    const PlaceLimits &limits = session.pool()->limits();
    return asked && limits.pool > 1 && worker_.shared().places_of(session.pool()->row()) >= limits.pool &&
           worker_.shared().worker(worker_.index()).workload.busy >= kBusyToShareAccepts;
}

void AccountSharing::share_secret(Pool &pool, std::vector<ControlChannel> &inboxes) {
    const Secret *secret = inboxes.empty() ? nullptr : worker_.secret_of(pool.name(), pool.user());
    if (secret == nullptr) {
        return;
    }
    const auto *verifier = std::get_if<ScramVerifier>(secret);
    const bool known_to_all = verifier == nullptr && worker_.passwords().find(pool.user()) != nullptr;
    if (known_to_all || !pool.note_secret(digest_of_secret(*secret))) {
        return;
    }
    if (verifier != nullptr && worker_.keys().client_key(*verifier) == nullptr) {
        (void)pool.note_secret(0); // no client key is known yet; a later login may provide it
        return;
    }
    for (size_t other = 0; other < inboxes.size(); other++) {
        if (static_cast<int>(other) != worker_.index()) {
            // If a worker's inbox is full, that worker misses the secret, but keeps the connections that it has.
            (void)send({pool.name(), pool.user()}, true, inboxes[other]);
        }
    }
}

bool AccountSharing::send(const Account &account, bool only_secret, ControlChannel &inbox) {
    AccountBody body{};
    body.only_secret = only_secret;
    if (account.database.size() >= sizeof body.database || account.user.size() >= sizeof body.user) {
        return false;
    }
    account.database.copy(body.database, account.database.size());
    account.user.copy(body.user, account.user.size());
    const bool sent = copy_secret(worker_, account.database, account.user, body) &&
                      inbox.send_body(ControlType::open_connection, body);
    wipe(&body, sizeof body);
    return sent;
}

bool copy_secret(ServingWorker &worker, const std::string &database, const std::string &user, AccountBody &body) {
    const Secret *secret = worker.secret_of(database, user);
    const auto *verifier = secret == nullptr ? nullptr : std::get_if<ScramVerifier>(secret);
    // Send a SCRAM verifier even if it is from pool_passwd, because the receiver may not have reloaded the file yet.
    if (verifier != nullptr || (secret != nullptr && worker.passwords().find(user) == nullptr)) {
        const SecretText text = format_secret(*secret);
        if (text.view().size() >= sizeof body.secret) {
            return false;
        }
        text.view().copy(body.secret, text.view().size());
    }
    const Key *key = verifier == nullptr ? nullptr : worker.keys().client_key(*verifier);
    if (key != nullptr) {
        body.has_client_key = true;
        std::ranges::copy(key->bytes, body.client_key);
    }
    return true;
}

void take_secret(ServingWorker &worker, const std::string &database, const std::string &user, const AccountBody &body) {
    auto secret = parse_secret({body.secret, strnlen(body.secret, sizeof body.secret)});
    if (body.secret[0] == '\0' || !secret) {
        return;
    }
    const auto *verifier = std::get_if<ScramVerifier>(&*secret);
    if (verifier != nullptr && body.has_client_key) {
        Key key;
        std::ranges::copy(body.client_key, key.bytes.begin());
        worker.keys().remember_client_key(*verifier, key);
    }
    // auth_query returns only hashes, so a plain password is one that a client has proven at login.
    if (std::holds_alternative<PlainSecret>(*secret)) {
        worker.proven().learn(database, user, std::move(*secret));
    } else if (worker.passwords().find(user) == nullptr) {
        worker.pools().auth_query().learn(database, user, std::move(*secret));
    }
}

void open_connection(ServingWorker &worker, const ControlMessage &message) {
    auto body = message.body_as<AccountBody>();
    if (!body) {
        return;
    }
    const std::string database(body->database, strnlen(body->database, sizeof body->database));
    const std::string user(body->user, strnlen(body->user, sizeof body->user));
    const bool only_secret = body->only_secret;
    if (!only_secret || worker.pools().has_pool_of(user)) {
        take_secret(worker, database, user, *body);
    }
    wipe(&*body, sizeof *body);
    if (!only_secret) {
        worker.pools().open_ahead(database, user);
    }
}

// ---- DescriptorWatch ----

void DescriptorWatch::check() {
    if (rlimit limit{}; getrlimit(RLIMIT_NOFILE, &limit) == 0) {
        limit_ = limit.rlim_cur;
    }
    const UniqueFd trial(eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK));
    if (!trial && (errno == EMFILE || errno == ENFILE || errno == ENOMEM)) {
        note_failure(errno);
    } else if (trial && is_near_limit(trial.get())) {
        note_opened(trial.get());
    } else if (lacks()) {
        published_.lacks_descriptors.store(0, std::memory_order_relaxed);
    }
}

void DescriptorWatch::note_opened(int fd) {
    if (is_near_limit(fd)) {
        begin_shortage("few are left");
    }
}

void DescriptorWatch::begin_shortage(const char *why) {
    published_.lacks_descriptors.store(1, std::memory_order_relaxed);
    if (log_throttle_.allow()) {
        log_at(LogLevel::error,
               "worker is short of file descriptors ({}; the limit is {}): new clients go to other workers or wait; "
               "raise the limit on open files",
               why, limit_);
    }
}

} // namespace pgbalancer
