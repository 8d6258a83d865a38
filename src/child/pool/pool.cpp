#include "child/pool/pool.h"

#include "child/base/worker_state.h"
#include "child/protocol/wire.h"
#include "child/server/server_connection.h"
#include "child/session/connection_log.h"
#include "child/session/serving_worker.h"
#include "child/session/session.h"
#include "child/state/statement_text.h"
#include "common/log.h"

#include <algorithm>

namespace pgbalancer {

namespace {

// The longest time that sequence values (its own or another session's) may delay a session that does not ask for them.
constexpr int64_t kMaxSequenceWaitMs = 200;
// After a failed attempt to connect, the pool expects no success until this long after Subpool::retry_ms.
constexpr int64_t kFailureLastsMs = 1000;

} // namespace

bool Pool::unused() const {
    return sessions_ == 0 && std::ranges::all_of(subpools_, [](const Subpool &subpool) {
               return subpool.open == 0 && subpool.waiters.empty() && subpool.check.stage == LoginCheck::Stage::none;
           });
}

ParameterSetRef Pool::reported_for(const ParameterSetRef &startup) const {
    const auto known = std::ranges::find(reported_, startup, &Reported::startup);
    return known != reported_.end() ? known->reported : ParameterSetRef();
}

void Pool::remember_reported(const ParameterSetRef &startup, const ParameterSetRef &reported) {
    if (const auto known = std::ranges::find(reported_, startup, &Reported::startup); known != reported_.end()) {
        known->reported = reported;
        return;
    }
    if (reported_.size() == kMaxReported) {
        reported_.erase(reported_.begin());
    }
    reported_.push_back({startup, reported});
}

void Pool::forget_reported_with(std::string_view startup_setting) {
    std::erase_if(reported_, [&](const Reported &known) { return known.startup->find(startup_setting) != nullptr; });
}

void Pool::take_default_isolation(const ServerConnection &from, std::string_view value) {
    if (isolation_reader_ == &from) {
        isolation_reader_ = nullptr;
        default_isolation_ = isolation_named(value);
    }
}

void Pool::forget_defaults() {
    reported_.clear();
    default_isolation_ = TransactionIsolation::unspecified;
    isolation_reader_ = nullptr;
}

Pools::Pools(ServingWorker &worker, int slots, int wakeup)
    : worker_(worker), resolver_(worker.loop()), cancels_(worker), shutdown_check_(worker),
      held_replies_(*this, wakeup), closing_(*this, slots), slot_rows_(static_cast<size_t>(slots)),
      shared_claims_(worker.shared().pools().claims) {
    slots_.reserve(slot_rows_.size());
}

Pools::~Pools() { close_all(); }

Session *Pools::session_at(uint32_t index) const { return static_cast<ServingWorker &>(worker_).session(index); }

// Starts a query of the pool if one must run before a connection from the idle list is lent. Returns true if it did.
inline bool Pools::needs_work_before_lease(ServerConnection &server, const Session &waiter) {
    return save_sequences(server, &waiter) || (server.inspection().next_ms == 0 && inspect(server)) ||
           (worker_.now_ms() - server.idle_since_ms() >= check_after_ms_ && check_server(server));
}

ServerConnection *Pools::lease(Session &waiter, int node) {
    Subpool &subpool = waiter.pool()->subpool(node);
    subpool.pool->database_state().note_use();
    bool saving = false;
    // A session may pass the waiters only if the pool's connections are not interchangeable (not is_uniform()). An idle
    // connection then does not fit the waiters, or is kept for another session.
    if ((subpool.waiters.empty() || !subpool.pool->is_uniform()) && !subpool.idle.empty() && !is_held(subpool)) {
        const size_t chosen = choose_idle(subpool, waiter);
        if (chosen < subpool.idle.size()) {
            ServerConnection *server = subpool.idle[chosen];
            subpool.idle.erase(subpool.idle.begin() + static_cast<std::ptrdiff_t>(chosen));
            if (!needs_work_before_lease(*server, waiter)) {
                return server;
            }
            saving = true;
        }
    }
    // Sort by the start of the wait, so that a session that has waited in another subpool keeps its place.
    subpool.waiters.insert(
        std::ranges::upper_bound(subpool.waiters, waiter.waiting_since_ms(), {}, &Session::waiting_since_ms), &waiter);
    waiting_++;
    bump(subpool.pool->counters().waiting);
    has_misplaced_waiters_ = has_misplaced_waiters_ || subpool.pool->is_replaced();
    if (unavailable_since_ms(node) != 0) {
        newly_held_.push_back(&waiter);
    }
    if (!saving) { // otherwise the chosen connection is free in a moment
        open_for(subpool);
        unpinning_due_ = unpinning_due_ || subpool.pool->database_state().sequence_readers.any();
    }
    publish_counts();
    return nullptr;
}

void Pools::withdraw(Session &waiter) {
    if (waiter.pool() == nullptr) {
        return;
    }
    for (const auto &server : slots_) {
        if (server != nullptr && server->session() == &waiter && server->is_opening()) {
            subpool_of(*server).opening--; // a replication connection that was being opened for this session alone
            server->close_unopened();
            return;
        }
    }
    for (Subpool &subpool : waiter.pool()->subpools_) {
        if (std::erase(subpool.waiters, &waiter) > 0) {
            note_dequeued(subpool, 1);
            publish_counts();
            return;
        }
    }
}

void Pools::note_dequeued(Subpool &subpool, size_t count) {
    waiting_ -= count;
    drop(subpool.pool->counters().waiting, count);
    if (subpool.lacks != PlaceLimit::none) {
        update_claim(subpool);
    }
}

std::vector<Session *> Pools::waiters_without_connections() {
    lacks_connections_ = false;
    std::vector<Session *> found;
    for (const Pool *pool : limited_) {
        if (pool->places().lacks != PlaceLimit::none && pool->places().taken == 0) {
            for (const Subpool &subpool : pool->subpools_) {
                found.insert(found.end(), subpool.waiters.begin(), subpool.waiters.end());
            }
        }
    }
    return found;
}

void Pools::settle_claims() {
    if (has_misplaced_waiters_) {
        move_waiters_of_replaced_pools();
    }
    announce_claims();
    if (claims_seen_ != shared_claims_) {
        share_places();
    }
}

bool Pools::is_prepared_in_busy_pool(Pool &pool, const PreparedStatement &statement) const {
    const Subpool &subpool = pool.subpool(primary_);
    if (!subpool.idle.empty() || subpool.opening > 0 ||
        (has_free_place(subpool) && (free_slot() >= 0 || idle_elsewhere(subpool) != nullptr))) {
        return false;
    }
    return std::ranges::any_of(slots_, [&](const auto &server) {
        const bool in_subpool = server != nullptr && &subpool_of(*server) == &subpool;
        const auto *there = in_subpool ? server->statements().touch(statement) : nullptr;
        return there != nullptr && there->undecided == 0;
    });
}

int Pools::free_slot() const {
    for (size_t i = 0; i < slots_.size(); i++) {
        if (slots_[i] == nullptr && !closing_.holds(static_cast<int>(i))) {
            return static_cast<int>(i);
        }
    }
    return slots_.size() < worker_.shared().max_pool() ? slot_count() : -1;
}

void Pools::take_back(ServerConnection &server) {
    server.end_lease();
    server.inspection().check_due = check_after_ms_ == 0;
    if (worker_.config().server_reset_query_always) {
        server.inspection().discard_due = true;
        server.inspection().next_ms = 0;
    }
    give_back(server);
}

void Pools::give_back(ServerConnection &server) {
    if (!server.is_free()) {
        return; // give_back() is called again when the connection is ready
    }
    Subpool &subpool = subpool_of(server);
    if (server.stale()) {
        if (save_sequences(server, nullptr)) {
            return; // give_back() is called again when the sequence values are saved
        }
        log_closing(server, server.stale_reason());
        server.close();
        if (waiting_ > subpool.waiters.size()) {
            open_for_all(); // the connection may have been closed for another subpool; see retire()
        } else {
            open_for(subpool);
        }
        return;
    }
    if (is_held(subpool)) {
        if ((hold_ & kHoldsToStop) != 0 && subpool.node == primary_) {
            server.close(); // see close_idle_on_primary()
        } else if ((subpool.pool->flags_ & kDatabasePaused) != 0) {
            retire(server, "pause mode");
        } else {
            subpool.idle.push_back(&server);
        }
        return;
    }
    if (subpool.check.stage == LoginCheck::Stage::awaits_connection) {
        read_login_rights(server);
        return;
    }
    if ((worker_.now_ms() >= server.inspection().next_ms && inspect(server)) ||
        (!lock_questions_.empty() && send_lock_question(server)) ||
        (worker_.tracks_changes() && query_default_isolation(server))) {
        return;
    }
    if (subpool.pool->database_state().wants_read()) {
        use_idle_for_facts(server);
        if (!server.is_idle()) {
            return;
        }
    }
    if (waiting_ > 0 && give_up_slot(server, subpool) && !server.is_idle()) {
        return;
    }
    if (!claimants_.empty() && give_up_place(server)) {
        return;
    }
    if (subpool.waiters.empty()) {
        subpool.idle.push_back(&server);
    } else if (!server.inspection().check_due || !check_server(server)) {
        give_to(server, subpool);
    }
}

void Pools::give_to(ServerConnection &server, Subpool &subpool) {
    const size_t chosen = subpool.pool->is_uniform() ? 0 : choose_waiter(subpool, server);
    if (chosen == subpool.waiters.size()) {
        if (first_unserved(subpool) == nullptr || could_open(subpool)) {
            subpool.idle.push_back(&server);
        } else {
            log_closing(server, "evicted");
            server.close(); // makes room, in the worker or at the server, for a connection that fits
        }
        open_for(subpool);
        return;
    }
    if (!save_sequences(server, subpool.waiters[chosen])) { // otherwise give_back() is called again after the saving
        hand_over(server, subpool, chosen);
    }
}

// Removes a waiter from the queue, and lends it the connection.
void Pools::hand_over(ServerConnection &server, Subpool &subpool, size_t waiter_index) {
    Session *waiter = subpool.waiters[waiter_index];
    subpool.waiters.erase(subpool.waiters.begin() + static_cast<std::ptrdiff_t>(waiter_index));
    note_dequeued(subpool, 1);
    publish_counts();
    waiter->on_lease(server);
}

SlotClaim Pools::claim_of(const Subpool &subpool) const {
    return {.connections = subpool.open,
            .waited_ms = subpool.waiters.empty() ? -1 : worker_.now_ms() - subpool.waiters.front()->waiting_since_ms()};
}

// Returns the subpool that gets the next slot, among those that could open a connection now. Null if none needs a slot.
Subpool *Pools::neediest_subpool() {
    Subpool *neediest = nullptr;
    for_each_subpool([&](Subpool &subpool) {
        if (!subpool.served() && subpool.node != -1 && unavailable_since_ms(subpool.node) == 0 && !is_held(subpool) &&
            worker_.now_ms() >= std::max(subpool.retry_ms, subpool.place_retry_ms) &&
            (neediest == nullptr || comes_before(claim_of(subpool), claim_of(*neediest)))) {
            neediest = &subpool;
        }
    });
    return neediest;
}

// Returns the subpool that takes over the slot of the next connection that `owner` releases, or null if none does.
Subpool *Pools::subpool_taking_over(const Subpool &owner) {
    if (waiting_ == owner.waiters.size() || free_slot() >= 0 || is_retiring()) {
        return nullptr;
    }
    Subpool *needy = neediest_subpool();
    return needy != nullptr && is_taken_over(claim_of(owner), claim_of(*needy)) ? needy : nullptr;
}

// Called when a slot has become free. Opens connections for waiting sessions, for the neediest subpool first.
void Pools::open_for_all() {
    if (Subpool *needy = neediest_subpool()) {
        open_for(*needy);
    }
    for_each_subpool([this](Subpool &subpool) { open_for(subpool); });
}

// A yielding subpool also opens no connection for a moment, or it would take the room before the subpool that asked for
// it.
void Pools::yield_busy_connections() {
    for_each_subpool([this](Subpool &subpool) {
        if (!subpool.waiters.empty() && subpool.open - subpool.opening > 1) {
            subpool.yields = true;
            subpool.retry_ms = std::max(subpool.retry_ms, worker_.now_ms() + kYieldMs);
        }
    });
}

// Closes a released connection if its slot, or its room at the server, is wanted elsewhere. Returns true if it did.
bool Pools::give_up_slot(ServerConnection &server, Subpool &released) {
    if (released.yields) {
        released.yields = false;
        if (worker_.now_ms() < released.retry_ms && released.open - released.opening > 1) {
            retire(server);
            return true;
        }
    }
    Subpool *needy = subpool_taking_over(released);
    if (needy == nullptr) {
        return false;
    }
    for (const auto &other : slots_) {
        if (other != nullptr && &subpool_of(*other) == &released && other->is_free()) {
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
    Subpool &subpool = subpool_of(server);
    std::erase(subpool.idle, &server);
    server.pool().forget(server);
    end_inspection(server);
    const auto slot = static_cast<size_t>(server.slot());
    if (slots_[slot].get() == &server) {
        closed_.push_back(std::move(slots_[slot]));
        open_--;
        subpool.open--;
        if (!closing_.holds(server.slot())) {
            return_place(subpool.pool->row());
        }
        publish_counts();
    }
    if (Session *owner = server.sequence_state().any() ? owner_of(server) : nullptr) {
        owner->sequences.on_lost(*owner);
    }
    if (Session *owner =
            server.sequence_query_ahead() != nullptr ? owner_of(*server.sequence_query_ahead()) : nullptr) {
        owner->sequences.on_lost(*owner);
    }
    if (subpool.node != primary_ && server.expected().owes(Purpose::server_id)) {
        avoid_standby(subpool);
    }
}

void Pools::on_process_exited(int slot) {
    worker_.shared().connection(worker_.index(), slot).clear();
    return_place(slot_rows_[static_cast<size_t>(slot)]);
    publish_counts();
    if (waiting_ > 0) {
        open_for_all();
    }
}

void Pools::reap() {
    closed_.clear();
    cancels().reap();
    shutdown_check().reap();
}

void Pools::tick(int64_t now_ms) {
    held_replies().resume();
    closing_.tick(now_ms);
    lose_undelivered();
    avoid_silent_nodes(now_ms);
    for_each_connection([&](ServerConnection &server) { watch_connection(server, now_ms); });
    watch_places(now_ms);
    for_each_subpool([&](Subpool &subpool) {
        if (!subpool.waiters.empty()) {
            serve_from_idle(subpool);
            open_for(subpool);
            release_sequence_pins(subpool);
            fail_late_waiters(subpool, now_ms);
        }
    });
    watch_checks(now_ms);
    expire_aged(now_ms);
    replace_postponed();
    count_held();
    watch_use(now_ms);
    inspect_idle(now_ms);
    watch_catalogs(now_ms);
    forget_unused();
    publish_counts();
    find_longest_wait();
    count_waiting();
    cancels().tick(now_ms);
    shutdown_check().tick(now_ms);
}

// Enforces the time limits of one connection.
void Pools::watch_connection(ServerConnection &server, int64_t now_ms) {
    const auto life = worker_.config().connection_life_time.count();
    const auto connect_limit = worker_.config().connect_timeout.count();
    const auto is_late = [&](int64_t since_ms) { return connect_limit > 0 && now_ms - since_ms >= connect_limit; };
    const int minimum = server.pool().settings().min_pool_size;
    server.publish_session();
    if (server.is_free() && life > 0 && now_ms - server.idle_since_ms() >= life && !refuses_logins(server.node()) &&
        (minimum == 0 || static_cast<int>(places_of(server.pool())) - closing_.count() > minimum)) {
        retire(server, "server idle timeout");
    } else if (server.is_opening() && is_late(server.opened_ms())) {
        server.give_up_login("server did not respond within connect_timeout", "connect timeout");
    } else if (server.is_opening()) {
        report_slow_login(server.node(), server.opened_ms(), now_ms);
    } else if (server.expected().owes(Purpose::server_check) && is_late(server.inspection().checked_ms)) {
        log_closing(server, "server_check_query timeout");
        server.give_up();
    } else if (server.close_needed()) {
        replace_leased(server);
    }
}

// Reports the node as suspect if a login is slow, because another node may serve the waiting sessions sooner.
void Pools::report_slow_login(int node, int64_t began_ms, int64_t now_ms) {
    if (node != kPlainNode && now_ms - began_ms >= kSlowLoginMs && now_ms - slow_login_ms_ >= kSlowLoginMs) {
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
    std::vector<uint64_t> waiting(static_cast<size_t>(worker_.shared().node_capacity()));
    for_each_subpool([&waiting](const Subpool &subpool) {
        if (subpool.node >= 0) {
            waiting[static_cast<size_t>(subpool.node)] += subpool.waiters.size();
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
    const auto earlier = [](uint64_t one, uint64_t other) {
        return one == 0 || (other != 0 && other < one) ? other : one;
    };
    uint64_t of_worker_us = 0;
    for (const auto &[key, pool] : pools_) {
        uint64_t of_pool_us = 0;
        for (const Subpool &subpool : pool->subpools_) {
            if (!subpool.waiters.empty()) {
                of_pool_us =
                    earlier(of_pool_us, static_cast<uint64_t>(subpool.waiters.front()->waiting_since_ms()) * 1000);
            }
        }
        if (!pool->is_replaced()) {
            pool->counters().oldest_wait_us.store(of_pool_us, std::memory_order_relaxed);
        }
        of_worker_us = earlier(of_worker_us, of_pool_us);
    }
    worker_.counters().oldest_wait_us.store(of_worker_us, std::memory_order_relaxed);
}

// Sends an error to the sessions that have waited for connect_timeout while no connection could be opened.
void Pools::fail_late_waiters(Subpool &subpool, int64_t now_ms) {
    const auto limit = worker_.config().connect_timeout.count();
    if (subpool.failing_since_ms == 0 || subpool.open != subpool.opening || limit <= 0 ||
        unavailable_since_ms(subpool.node) != 0) {
        return;
    }
    std::vector<Session *> late;
    for (Session *waiter : subpool.waiters) {
        if (now_ms - std::max(waiter->waiting_since_ms(), subpool.failing_since_ms) >= limit) {
            late.push_back(waiter);
        }
    }
    const ClientError error{"08001", "could not open a server connection within connect_timeout",
                            fmt::format("The last attempt failed: {}.", subpool.last_error),
                            subpool.pool->is_plain()
                                ? "Check the database's host and port, and see the server's log."
                                : "Check the nodes with \"pgbalancer ctl nodes\", and see the server's log."};
    for (Session *waiter : late) {
        waiter->give_up_waiting(error);
    }
}

void Pools::close_all() {
    for (Subpool *subpool : std::exchange(checking_, {})) {
        close_check_connection(*subpool);
        subpool->check.stage = LoginCheck::Stage::none;
    }
    for_each_connection([](ServerConnection &server) { server.close(); });
    closed_.clear();
}

void Pools::publish_counts() {
    WorkerCountersShm &counters = worker_.counters();
    const auto closing = static_cast<uint64_t>(closing_.count());
    counters.server_connections.store(static_cast<uint64_t>(open_) + closing, std::memory_order_relaxed);
    counters.waiting.store(waiting_, std::memory_order_relaxed);
    if (waiting_ == 0) {
        counters.oldest_wait_us.store(0, std::memory_order_relaxed);
    }
}

// -- Which session gets which connection. Connections differ only in settings and sequence values.
// currval() and lastval() are per connection, so a session that used a sequence should get the same connection again.

// Whether the session should wait for the connection with its sequence values, which is finishing an internal query.
bool Pools::sequence_connection_is_busy(const Subpool &subpool, const Session &waiter) const {
    return waiter.sequences.any_on_servers() &&
           (waiter.sequences.will_be_read(waiter) ||
            worker_.now_ms() - waiter.waiting_since_ms() < kMaxSequenceWaitMs) &&
           std::ranges::any_of(slots_, [&](const auto &server) {
               return server != nullptr && server->has_sequences_of(waiter) && &subpool_of(*server) == &subpool &&
                      server->is_internal() && server->session() == nullptr;
           });
}

// Whether a new connection can probably be opened without closing another one.
bool Pools::could_open(const Subpool &subpool) const {
    return free_slot() >= 0 && has_free_place(subpool) &&
           (subpool.failing_since_ms == 0 || worker_.now_ms() - subpool.retry_ms >= kFailureLastsMs);
}

// Returns the index of the idle connection for this session, or idle.size() if there is none. Prefers a connection with
// the session's settings, then the most recently used one, whose caches are warmest. But a session that used a sequence
// returns to the connection with its values, and other sessions avoid that connection while they have another choice.
size_t Pools::choose_idle(const Subpool &subpool, const Session &waiter) const {
    const auto &idle = subpool.idle;
    const auto has_settings = [&](size_t i) { return idle[i]->settings() == waiter.settings.now(); };
    if (subpool.pool->is_uniform()) {
        size_t end = idle.size();
        while (end > 0 && !has_settings(end - 1)) {
            end--;
        }
        return (end > 0 ? end : idle.size()) - 1;
    }
    if (awaits_sequence_connection(subpool, waiter)) {
        return idle.size();
    }
    size_t owned = idle.size();
    size_t free = idle.size();
    for (size_t i = idle.size(); i-- > 0;) {
        const ServerConnection &server = *idle[i];
        if (!server.fits(waiter)) {
            continue;
        }
        if (server.has_sequences_of(waiter)) {
            return i;
        }
        size_t &best = server.sequence_state().owner() != 0 ? owned : free;
        if (best == idle.size() || (has_settings(i) && !has_settings(best))) {
            best = i;
        }
        if (free == i && has_settings(i) && !waiter.sequences.any_on_servers()) {
            break;
        }
    }
    if (free < idle.size() || worker_.now_ms() - waiter.waiting_since_ms() >= kMaxSequenceWaitMs) {
        return free < idle.size() ? free : owned;
    }
    // A connection that is reading catalog facts will be free in a moment.
    const bool another_will_do = could_open(subpool) || subpool.pool->database_state().is_reading() ||
                                 (free_slot() < 0 && has_free_place(subpool) && idle_elsewhere(subpool) != nullptr);
    return another_will_do ? free : owned;
}

// Returns the index of the waiter that gets this connection, or waiters.size() if none does. The owner of its sequence
// values comes first, if the others can get new connections. Otherwise the first waiter that fits gets it, but never
// ahead of a waiter for which no connection is being opened.
size_t Pools::choose_waiter(const Subpool &subpool, const ServerConnection &server) const {
    const auto &waiters = subpool.waiters;
    if (server.sequence_state().owner() != 0 && could_open(subpool)) {
        const auto owner = std::ranges::find(waiters, server.sequence_state().owner(), &Session::identity);
        if (owner != waiters.end() && server.fits(**owner)) {
            return static_cast<size_t>(owner - waiters.begin());
        }
    }
    const Session *unserved = first_unserved(subpool);
    for (size_t i = 0; i < waiters.size(); i++) {
        if (server.fits(*waiters[i]) && !awaits_sequence_connection(subpool, *waiters[i])) {
            return i;
        }
        if (waiters[i] == unserved) {
            break;
        }
    }
    return waiters.size();
}

// Offers the idle connections to the waiters again. A connection that was reserved or did not fit may be usable by now.
void Pools::serve_from_idle(Subpool &subpool) {
    for (size_t i = 0; i < subpool.waiters.size() && !subpool.idle.empty() && !is_held(subpool);) {
        Session *waiter = subpool.waiters[i];
        const size_t chosen = choose_idle(subpool, *waiter);
        if (chosen >= subpool.idle.size()) {
            i++;
            continue;
        }
        ServerConnection *server = subpool.idle[chosen];
        subpool.idle.erase(subpool.idle.begin() + static_cast<std::ptrdiff_t>(chosen));
        if (needs_work_before_lease(*server, *waiter)) {
            i++;
        } else {
            hand_over(*server, subpool, i);
        }
    }
}

} // namespace pgbalancer
