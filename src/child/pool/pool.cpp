#include "child/pool/pool.h"

#include "child/base/worker_state.h"
#include "child/protocol/wire.h"
#include "child/server/server_connection.h"
#include "child/session/serving_worker.h"
#include "child/session/session.h"
#include "child/state/setting_names.h"
#include "common/log.h"

#include <algorithm>

namespace pgbalancer {

namespace {

// The longest time that sequence values (its own or another session's) may delay a session that does not ask for them.
constexpr int64_t kOwnAwaitedMs = 200;
// After a failed attempt to connect, the pool expects no success until this long after Lane::retry_ms.
constexpr int64_t kFailureLastsMs = 1000;

} // namespace

Pool::Pool(std::string database, std::string user, Database &known, int nodes)
    : database_(std::move(database)), user_(std::move(user)), known_(known), lanes_(static_cast<size_t>(nodes) + 1) {
    for (int node = 0; node < nodes; node++) {
        lane(node).node = node;
    }
    for (Lane &lane : lanes_) {
        lane.pool = this;
    }
}

bool Pool::unused() const {
    return sessions_ == 0 && std::ranges::all_of(lanes_, [](const Lane &lane) {
               return lane.open == 0 && lane.waiters.empty() && lane.check.stage == LoginCheck::Stage::none;
           });
}

ParameterSetRef Pool::told_for(const ParameterSetRef &startup) const {
    const auto known = std::ranges::find(told_, startup, &Told::startup);
    return known != told_.end() ? known->told : ParameterSetRef();
}

void Pool::remember_told(const ParameterSetRef &startup, const ParameterSetRef &told) {
    if (const auto known = std::ranges::find(told_, startup, &Told::startup); known != told_.end()) {
        known->told = told;
        return;
    }
    if (told_.size() == kMaxTold) {
        told_.erase(told_.begin());
    }
    told_.push_back({startup, told});
}

void Pool::forget_told_with(std::string_view startup_setting) {
    std::erase_if(told_, [&](const Told &known) { return known.startup->find(startup_setting) != nullptr; });
}

void Pool::take_default_isolation(const ServerConnection &from, std::string_view value) {
    if (asked_ == &from) {
        asked_ = nullptr;
        default_isolation_ = isolation_named(value);
    }
}

void Pool::forget_defaults() {
    told_.clear();
    default_isolation_ = TransactionIsolation::unspecified;
    asked_ = nullptr;
}

Pools::Pools(ServingWorker &worker, int slots, int bell)
    : worker_(worker), resolver_(worker.loop()), cancels_(worker), survival_(worker), unannounced_(*this, bell),
      slots_(static_cast<size_t>(slots)), departures_(*this, slots) {}

Pools::~Pools() { close_all(); }

Session *Pools::session_at(uint32_t index) const { return static_cast<ServingWorker &>(worker_).session(index); }

Pool &Pools::find_or_make(const std::string &database, const std::string &user) {
    const auto key = std::make_pair(database, user);
    const auto at = pools_.find(key);
    if (at != pools_.end()) {
        return *at->second;
    }
    auto &known = databases_[database];
    if (known == nullptr) {
        known = std::make_unique<Database>(++last_database_, database, worker_.shared().catalog_version(database));
    }
    auto pool = std::make_unique<Pool>(database, user, *known, worker_.shared().node_places());
    pool->note_defaults_changed(worker_.shared().defaults_changed_us(user, database));
    return *pools_.emplace(key, std::move(pool)).first->second;
}

ServerConnection *Pools::lease(Session &waiter, int node) {
    Lane &lane = waiter.pool()->lane(node);
    lane.pool->known().used = true;
    bool saving = false;
    // A session may pass the waiters only if the pool's connections are not interchangeable (not plain()). An idle
    // connection then does not fit the waiters, or is kept for another session.
    if ((lane.waiters.empty() || !lane.pool->plain()) && !lane.idle.empty() && !bars(node)) {
        const size_t chosen = choose_idle(lane, waiter);
        if (chosen < lane.idle.size()) {
            ServerConnection *server = lane.idle[chosen];
            lane.idle.erase(lane.idle.begin() + static_cast<std::ptrdiff_t>(chosen));
            if (!save_numbers(*server, &waiter) && (lane.pool->known().facts.loaded() || !inspect_after_ddl(*server))) {
                return server;
            }
            saving = true;
        }
    }
    // Sort by the start of the wait, so that a session that has waited in another lane keeps its place.
    lane.waiters.insert(
        std::ranges::upper_bound(lane.waiters, waiter.waiting_since_ms(), {}, &Session::waiting_since_ms), &waiter);
    waiting_++;
    if (away_since_ms(node) != 0) {
        newcomers_.push_back(&waiter);
    }
    if (!saving) { // otherwise the chosen connection is free in a moment
        open_for(lane);
        parting_due_ = parting_due_ || lane.pool->known().sequence_askers.any();
    }
    count();
    return nullptr;
}

void Pools::withdraw(Session &waiter) {
    if (waiter.pool() == nullptr) {
        return;
    }
    for (const auto &server : slots_) {
        if (server != nullptr && server->session() == &waiter && server->is_opening()) {
            lane_of(*server).opening--; // a replication connection that was being opened for this session alone
            server->close_unopened();
            return;
        }
    }
    for (Lane &lane : waiter.pool()->lanes_) {
        if (std::erase(lane.waiters, &waiter) > 0) {
            waiting_--;
            count();
            return;
        }
    }
}

bool Pools::is_prepared_where_all_are_taken(Pool &pool, const PreparedStatement &statement) const {
    const Lane &lane = pool.lane(primary_);
    if (!lane.idle.empty() || free_slot() >= 0 || lane.opening > 0 || idle_elsewhere(lane) != nullptr) {
        return false;
    }
    return std::ranges::any_of(slots_, [&](const auto &server) {
        const bool in_lane = server != nullptr && &lane_of(*server) == &lane;
        const auto *there = in_lane ? server->statements().touch(statement) : nullptr;
        return there != nullptr && there->undecided == 0;
    });
}

int Pools::free_slot() const {
    for (size_t i = 0; i < slots_.size(); i++) {
        if (slots_[i] == nullptr && !departures_.holds(static_cast<int>(i))) {
            return static_cast<int>(i);
        }
    }
    return -1;
}

void Pools::take_back(ServerConnection &server) {
    server.end_lease();
    give_back(server);
}

void Pools::give_back(ServerConnection &server) {
    if (!server.is_free()) {
        return; // give_back() is called again when the connection is ready
    }
    Lane &lane = lane_of(server);
    if (server.stale()) {
        if (save_numbers(server, nullptr)) {
            return; // give_back() is called again when the sequence values are saved
        }
        server.close();
        if (waiting_ > lane.waiters.size()) {
            open_for_all(); // the connection may have been closed for another lane; see retire()
        } else {
            open_for(lane);
        }
        return;
    }
    if (bars(lane.node)) {
        if ((hold_ & kHoldsToStop) != 0 && lane.node == primary_) {
            server.close(); // see leave_primary()
        } else {
            lane.idle.push_back(&server);
        }
        return;
    }
    if (lane.check.stage == LoginCheck::Stage::awaits_connection) {
        read_login_rights(server);
        return;
    }
    if ((worker_.now_ms() >= server.inspection().next_ms && inspect(server)) ||
        (worker_.notes_changes() && ask_for_defaults(server))) {
        return;
    }
    if (const Database &known = lane.pool->known(); known.facts_wanted || !known.facts.loaded()) {
        use_idle_for_facts(server);
        if (!server.is_idle()) {
            return;
        }
    }
    if (waiting_ > 0 && serve_other(server, lane) && !server.is_idle()) {
        return;
    }
    if (lane.waiters.empty()) {
        lane.idle.push_back(&server);
        return;
    }
    give_to(server, lane);
}

void Pools::give_to(ServerConnection &server, Lane &lane) {
    const size_t chosen = lane.pool->plain() ? 0 : choose_waiter(lane, server);
    if (chosen == lane.waiters.size()) {
        if (first_unserved(lane) == nullptr || could_open(lane)) {
            lane.idle.push_back(&server);
        } else {
            server.close(); // makes room, in the worker or at the server, for a connection that fits
        }
        open_for(lane);
        return;
    }
    if (!save_numbers(server, lane.waiters[chosen])) { // otherwise give_back() is called again after the saving
        hand_over(server, lane, chosen);
    }
}

// Removes a waiter from the queue, and lends it the connection.
void Pools::hand_over(ServerConnection &server, Lane &lane, size_t waiter_index) {
    Session *waiter = lane.waiters[waiter_index];
    lane.waiters.erase(lane.waiters.begin() + static_cast<std::ptrdiff_t>(waiter_index));
    waiting_--;
    count();
    waiter->on_lease(server);
}

SlotClaim Pools::claim_of(const Lane &lane) const {
    return {.connections = lane.open,
            .waited_ms = lane.waiters.empty() ? -1 : worker_.now_ms() - lane.waiters.front()->waiting_since_ms()};
}

// Returns the lane that gets the next slot, among those that could open a connection now. Null if none needs a slot.
Lane *Pools::neediest_lane() {
    Lane *neediest = nullptr;
    for_each_lane([&](Lane &lane) {
        if (!lane.served() && lane.node >= 0 && away_since_ms(lane.node) == 0 && worker_.now_ms() >= lane.retry_ms &&
            (neediest == nullptr || comes_before(claim_of(lane), claim_of(*neediest)))) {
            neediest = &lane;
        }
    });
    return neediest;
}

// Returns the lane that takes over the slot of the next connection that `owner` releases, or null if none does.
Lane *Pools::lane_taking_over(const Lane &owner) {
    if (waiting_ == owner.waiters.size() || free_slot() >= 0 || is_retiring()) {
        return nullptr;
    }
    Lane *needy = neediest_lane();
    return needy != nullptr && is_taken_over(claim_of(owner), claim_of(*needy)) ? needy : nullptr;
}

// Called when a slot has become free. Opens connections for waiting sessions, for the neediest lane first.
void Pools::open_for_all() {
    if (Lane *needy = neediest_lane()) {
        open_for(*needy);
    }
    for_each_lane([this](Lane &lane) { open_for(lane); });
}

// A yielding lane also opens no connection for a moment, or it would take the room before the lane that asked for it.
void Pools::yield_busy_connections() {
    for_each_lane([this](Lane &lane) {
        if (!lane.waiters.empty() && lane.open - lane.opening > 1) {
            lane.yields = true;
            lane.retry_ms = std::max(lane.retry_ms, worker_.now_ms() + kYieldMs);
        }
    });
}

// Closes a released connection if its slot, or its room at the server, is wanted elsewhere. Returns true if it did.
bool Pools::serve_other(ServerConnection &server, Lane &released) {
    if (released.yields) {
        released.yields = false;
        if (worker_.now_ms() < released.retry_ms && released.open - released.opening > 1) {
            retire(server);
            return true;
        }
    }
    Lane *needy = lane_taking_over(released);
    if (needy == nullptr) {
        return false;
    }
    for (const auto &other : slots_) {
        if (other != nullptr && &lane_of(*other) == &released && other->is_free()) {
            retire(*other);
            open_for(*needy);
            return true;
        }
    }
    return false;
}

void Pools::on_closed(ServerConnection &server) {
    if (server.is_login_check()) {
        return;
    }
    Lane &lane = lane_of(server);
    std::erase(lane.idle, &server);
    server.pool().forget(server);
    end_inspection(server);
    const auto slot = static_cast<size_t>(server.slot());
    if (slots_[slot].get() == &server) {
        graveyard_.push_back(std::move(slots_[slot]));
        open_--;
        lane.open--;
        count();
    }
    if (Session *owner = server.drawn_here().any() ? owner_of(server) : nullptr) {
        owner->sequences.on_lost(*owner);
    }
    if (Session *owner = server.numbers_ahead() != nullptr ? owner_of(*server.numbers_ahead()) : nullptr) {
        owner->sequences.on_lost(*owner);
    }
}

void Pools::depart(ServerConnection &server, UniqueFd fd, bool finishes) {
    server.publish_lease();
    departures_.add(server.slot(),
                    {.node = server.node(),
                     .pid = server.server_pid(),
                     .secret = server.server_secret(),
                     .cancelled = !finishes,
                     .encrypted = server.encrypted()},
                    std::move(fd));
}

void Pools::on_departed(int slot) {
    worker_.shared().connection(worker_.index(), slot).clear();
    count();
    if (waiting_ > 0) {
        open_for_all();
    }
}

void Pools::reap() {
    graveyard_.clear();
    cancels().reap();
    survival().reap();
}

void Pools::tick(int64_t now_ms) {
    unannounced().go_on();
    departures_.tick(now_ms);
    lose_undelivered();
    avoid_silent_nodes(now_ms);
    const auto life = worker_.config().connection_life_time.count();
    const auto connect_limit = worker_.config().connect_timeout.count();
    for_each_connection([&](ServerConnection &server) {
        server.publish_session();
        if (server.is_free() && life > 0 && now_ms - server.idle_since_ms() >= life &&
            !worker_.topology()[server.node()].refuses_logins) {
            retire(server);
        } else if (server.is_opening() && connect_limit > 0 && now_ms - server.opened_ms() >= connect_limit) {
            server.give_up_login("server did not respond within connect_timeout");
        } else if (server.is_opening()) {
            report_slow_login(server.node(), server.opened_ms(), now_ms);
        }
    });
    for_each_lane([&](Lane &lane) {
        if (!lane.waiters.empty()) {
            serve_from_idle(lane);
            open_for(lane);
            part_from_sequences(lane);
            fail_late_waiters(lane, now_ms);
        }
    });
    watch_checks(now_ms);
    expire_aged(now_ms);
    expire_unwanted();
    count_held();
    inspect_idle(now_ms);
    want_outdated_facts();
    forget_unused();
    count();
    find_longest_wait();
    count_waiting();
    cancels().tick(now_ms);
    survival().tick(now_ms);
}

// Reports the node as suspect if a login is slow, because another node may serve the waiting sessions sooner.
void Pools::report_slow_login(int node, int64_t began_ms, int64_t now_ms) {
    if (now_ms - began_ms >= kSlowLoginMs && now_ms - slow_login_ms_ >= kSlowLoginMs) {
        slow_login_ms_ = now_ms;
        worker_.report_suspect(node);
    }
}

void Pools::flush_output() {
    worker_.to_servers().flush();
    worker_.to_clients().flush();
}

// Publishes the number of waiting sessions per node. This runs once per tick, because the number is rarely read.
void Pools::count_waiting() {
    if (waiting_ == 0 && !std::exchange(waited_, false)) {
        return;
    }
    std::vector<uint64_t> waiting(static_cast<size_t>(worker_.shared().node_places()));
    for_each_lane([&waiting](const Lane &lane) {
        if (lane.node >= 0) {
            waiting[static_cast<size_t>(lane.node)] += lane.waiters.size();
        }
    });
    for (size_t node = 0; node < waiting.size(); node++) {
        worker_.shared()
            .node_counters(worker_.index(), static_cast<int>(node))
            .waiting.store(waiting[node], std::memory_order_relaxed);
    }
    waited_ = waiting_ > 0;
}

// Publishes when the longest current wait began. Between ticks, that wait may already have ended.
void Pools::find_longest_wait() {
    const Session *first = nullptr;
    for_each_lane([&first](const Lane &lane) {
        if (!lane.waiters.empty() &&
            (first == nullptr || lane.waiters.front()->waiting_since_ms() < first->waiting_since_ms())) {
            first = lane.waiters.front();
        }
    });
    const int64_t since_ms = first == nullptr ? 0 : first->waiting_since_ms();
    worker_.counters().oldest_wait_us.store(static_cast<uint64_t>(since_ms) * 1000, std::memory_order_relaxed);
}

// Sends an error to the sessions that have waited for connect_timeout while no connection could be opened.
void Pools::fail_late_waiters(Lane &lane, int64_t now_ms) {
    const auto limit = worker_.config().connect_timeout.count();
    if (lane.failing_since_ms == 0 || lane.open != lane.opening || limit <= 0 || away_since_ms(lane.node) != 0) {
        return;
    }
    std::vector<Session *> late;
    for (Session *waiter : lane.waiters) {
        if (now_ms - std::max(waiter->waiting_since_ms(), lane.failing_since_ms) >= limit) {
            late.push_back(waiter);
        }
    }
    const ClientError error{"08001", "could not open a server connection within connect_timeout",
                            fmt::format("The last attempt failed: {}.", lane.last_error),
                            "Check the nodes with \"pgbalancer ctl nodes\", and see the server's log."};
    for (Session *waiter : late) {
        waiter->give_up_waiting(error);
    }
}

// Removes unused pools and databases. Clients choose the names, so keeping all of them would take unlimited memory.
void Pools::forget_unused() {
    std::erase_if(pools_, [](const auto &item) { return item.second->unused(); });
    std::erase_if(databases_, [this](const auto &item) {
        return std::none_of(pools_.begin(), pools_.end(),
                            [&](const auto &pool) { return &pool.second->known() == item.second.get(); });
    });
}

void Pools::close_all() {
    for (Lane *lane : std::exchange(checking_, {})) {
        close_check_connection(*lane);
        lane->check.stage = LoginCheck::Stage::none;
    }
    for_each_connection([](ServerConnection &server) { server.close(); });
    graveyard_.clear();
}

void Pools::count() {
    WorkerCountersShm &counters = worker_.counters();
    const auto departing = static_cast<uint64_t>(departures_.count());
    counters.server_connections.store(static_cast<uint64_t>(open_) + departing, std::memory_order_relaxed);
    counters.waiting.store(waiting_, std::memory_order_relaxed);
    if (waiting_ == 0) {
        counters.oldest_wait_us.store(0, std::memory_order_relaxed);
    }
}

// -- Which session gets which connection. Connections differ only in settings and sequence values.
// currval() and lastval() are per connection, so a session that used a sequence should get the same connection again.

// Whether the session should wait for the connection with its sequence values, which is finishing an internal query.
bool Pools::own_is_busy(const Lane &lane, const Session &waiter) const {
    return waiter.sequences.any_on_servers() &&
           (waiter.sequences.will_be_read(waiter) || worker_.now_ms() - waiter.waiting_since_ms() < kOwnAwaitedMs) &&
           std::ranges::any_of(slots_, [&](const auto &server) {
               return server != nullptr && server->has_numbers_of(waiter) && &lane_of(*server) == &lane &&
                      server->is_internal() && server->session() == nullptr;
           });
}

// Whether a new connection can probably be opened without closing another one.
bool Pools::could_open(const Lane &lane) const {
    return free_slot() >= 0 && (lane.failing_since_ms == 0 || worker_.now_ms() - lane.retry_ms >= kFailureLastsMs);
}

// Returns the index of the idle connection for this session, or idle.size() if there is none. Prefers a connection with
// the session's settings, then the most recently used one, whose caches are warmest. But a session that used a sequence
// returns to the connection with its values, and other sessions avoid that connection while they have another choice.
size_t Pools::choose_idle(const Lane &lane, const Session &waiter) const {
    const auto &idle = lane.idle;
    const auto has_settings = [&](size_t i) { return idle[i]->settings() == waiter.settings.now(); };
    if (lane.pool->plain()) {
        size_t end = idle.size();
        while (end > 0 && !has_settings(end - 1)) {
            end--;
        }
        return (end > 0 ? end : idle.size()) - 1;
    }
    if (awaits_own(lane, waiter)) {
        return idle.size();
    }
    size_t owned = idle.size();
    size_t free = idle.size();
    for (size_t i = idle.size(); i-- > 0;) {
        const ServerConnection &server = *idle[i];
        if (!server.fits(waiter)) {
            continue;
        }
        if (server.has_numbers_of(waiter)) {
            return i;
        }
        size_t &best = server.drawn_here().owner() != 0 ? owned : free;
        if (best == idle.size() || (has_settings(i) && !has_settings(best))) {
            best = i;
        }
        if (free == i && has_settings(i) && !waiter.sequences.any_on_servers()) {
            break;
        }
    }
    if (free < idle.size() || worker_.now_ms() - waiter.waiting_since_ms() >= kOwnAwaitedMs) {
        return free < idle.size() ? free : owned;
    }
    // A connection that is reading catalog facts will be free in a moment.
    const bool another_will_do =
        could_open(lane) || lane.pool->known().facts_loading || (free_slot() < 0 && idle_elsewhere(lane) != nullptr);
    return another_will_do ? free : owned;
}

// Returns the index of the waiter that gets this connection, or waiters.size() if none does. The owner of its sequence
// values comes first, if the others can get new connections. Otherwise the first waiter that fits gets it, but never
// ahead of a waiter for which no connection is being opened.
size_t Pools::choose_waiter(const Lane &lane, const ServerConnection &server) const {
    const auto &waiters = lane.waiters;
    if (server.drawn_here().owner() != 0 && could_open(lane)) {
        const auto owner = std::ranges::find(waiters, server.drawn_here().owner(), &Session::identity);
        if (owner != waiters.end() && server.fits(**owner)) {
            return static_cast<size_t>(owner - waiters.begin());
        }
    }
    const Session *unserved = first_unserved(lane);
    for (size_t i = 0; i < waiters.size(); i++) {
        if (server.fits(*waiters[i]) && !awaits_own(lane, *waiters[i])) {
            return i;
        }
        if (waiters[i] == unserved) {
            break;
        }
    }
    return waiters.size();
}

// Offers the idle connections to the waiters again. A connection that was reserved or did not fit may be usable by now.
void Pools::serve_from_idle(Lane &lane) {
    for (size_t i = 0; i < lane.waiters.size() && !lane.idle.empty() && !bars(lane.node);) {
        Session *waiter = lane.waiters[i];
        const size_t chosen = choose_idle(lane, *waiter);
        if (chosen >= lane.idle.size()) {
            i++;
            continue;
        }
        ServerConnection *server = lane.idle[chosen];
        lane.idle.erase(lane.idle.begin() + static_cast<std::ptrdiff_t>(chosen));
        if (save_numbers(*server, waiter)) {
            i++;
        } else {
            hand_over(*server, lane, i);
        }
    }
}

} // namespace pgbalancer
