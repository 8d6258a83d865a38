#include "child/pool/pool.h"

#include "child/base/worker_state.h"
#include "child/protocol/wire.h"
#include "child/server/connection_log.h"
#include "child/server/server_connection.h"
#include "common/log.h"

#include <algorithm>

namespace pgbalancer {

namespace {

// The longest time that sequence values (its own or another session's) may delay a session that does not ask for them.
constexpr int64_t kMaxSequenceWaitMs = 200;

// Whether choose_idle() would certainly choose the most recently used connection. This is the usual case.
inline bool is_best_choice(ServerConnection &last, const Borrower &waiter) {
    if (!(last.settings() == waiter.client_settings.now())) {
        return false;
    }
    return last.pool().is_uniform() ||
           (last.connection_settings().is_general() && !waiter.client_settings.requires_startup_settings() &&
            (waiter.sequence_draws != 0 ? last.has_sequences_of(waiter) : last.sequence_state().owner() == 0));
}

} // namespace

Pools::Pools(Worker &worker, Borrowers &borrowers, int slots, int wakeup)
    : worker_(worker), borrowers_(borrowers), cancels_(worker, commit_waits_), shutdown_check_(worker),
      held_replies_(*this, wakeup), closing_(*this, slots), pools_(worker),
      places_(worker.shared(), worker.index(),
              // A full inbox wakes the worker too.
              [this](int other) { (void)worker_.send_to_worker(other, ControlType::wake_up, {}, -1); }),
      login_checks_(*this, worker, slots_, places_), replacements_(*this, worker, pools_, slots_),
      lock_questions_(*this) {}

Pools::~Pools() { close_all(); }

// Starts a query of the pool if one must run before a connection from the idle list is lent. Returns true if it did.
inline bool Pools::needs_work_before_lease(ServerConnection &server, const Borrower &waiter) {
    return save_sequences(server, &waiter) ||
           (worker_.now_ms() - Database::kCheckGraceMs >= server.inspection().next_ms && inspect(server)) ||
           (worker_.now_ms() - server.idle_since_ms() >= check_after_ms_ && check_server(server));
}

// Lets the worker move the waiters at the end of the turn, which is much quicker than a login. See movable().
bool Pools::offer_waiters(Subpool &subpool) {
    if (subpool.keeps_waiters || !subpool.pool->limits().any() || worker_.shared().worker_count() == 1 ||
        is_held(subpool)) {
        return false;
    }
    if (!std::ranges::contains(movable_, &subpool)) {
        movable_.push_back(&subpool);
    }
    return true;
}

ServerConnection *Pools::lease(Borrower &waiter, int node) {
    Subpool &subpool = waiter.pool()->subpool(node);
    subpool.pool->database_state().note_use();
    bool saving = false;
    // A session may pass the waiters only if the pool's connections are not interchangeable (not is_uniform()). An idle
    // connection then does not fit the waiters, or is kept for another session.
    if ((subpool.waiters.empty() || !subpool.pool->is_uniform()) && !subpool.idle.empty() && !is_held(subpool)) {
        const bool takes_last = !worker_.config().server_round_robin && is_best_choice(*subpool.idle.back(), waiter);
        if (ServerConnection *server =
                takes_last ? &subpool.take_last_idle() : subpool.take_idle(choose_idle(subpool, waiter))) {
            if (!needs_work_before_lease(*server, waiter)) {
                return server;
            }
            saving = true;
        }
    }
    // Sort by the start of the wait, so that a session that has waited in another subpool keeps its place.
    subpool.waiters.insert(
        std::ranges::upper_bound(subpool.waiters, waiter.waiting_since_ms(), {}, &Borrower::waiting_since_ms), &waiter);
    waiting_++;
    bump(subpool.pool->counters().waiting);
    has_misplaced_waiters_ = has_misplaced_waiters_ || subpool.pool->is_replaced();
    if (unavailable_since_ms(node) != 0) {
        newly_held_.push_back(&waiter);
    }
    if (!saving) { // otherwise the chosen connection is free in a moment
        if (!offer_waiters(subpool)) {
            open_for(subpool);
        }
        if (!subpool.idle.empty() && subpool.taker.is_refused) {
            places_.note_news(); // see offer_idle_connections()
        }
        unpinning_due_ = unpinning_due_ || subpool.pool->database_state().sequence_readers.any();
    }
    publish_counts();
    return nullptr;
}

void Pools::mark_waiters(std::span<char> by_index) {
    if (waiting_ > 0) {
        for_each_subpool([by_index](const Subpool &subpool) {
            for (const Borrower *waiter : subpool.waiters) {
                by_index[waiter->index()] = 1;
            }
        });
    }
    for (const SessionId id : login_checks_.waiting()) {
        by_index[id.index] = 1;
    }
    for (const ServerConnection *server : slots_) {
        if (server->is_opening() && server->session() != nullptr) {
            by_index[server->session()->index()] = 1;
        }
    }
}

void Pools::withdraw(Borrower &waiter) {
    std::erase(login_checks_.waiting(), waiter.id());
    for (ServerConnection *server : slots_) {
        if (server->session() == &waiter && server->is_opening()) {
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
    if (subpool.passing > 0) [[unlikely]] {
        count_passing(subpool);
    }
    if (subpool.taker.lacks() != PlaceLimit::none) {
        Places::note_waiter(subpool.taker, subpool.served() ? 0 : subpool.waiters.front()->waiting_since_ms());
    }
}

bool Pools::is_full(Pool &pool) const {
    const Subpool &subpool = pool.subpool(primary_);
    return subpool.idle.empty() && subpool.opening == 0 &&
           !(is_below_limits(subpool) && (has_free_slot() || could_take_slot(subpool)));
}

bool Pools::is_prepared_in(Pool &pool, const PreparedStatement &statement) const {
    const Subpool &subpool = pool.subpool(primary_);
    return std::ranges::any_of(slots_, [&](const auto &server) {
        const bool in_subpool = &subpool_of(*server) == &subpool;
        const auto *there = in_subpool ? server->statements().touch(statement) : nullptr;
        return there != nullptr && there->undecided == 0;
    });
}

uint64_t Pools::shape_since(Pool &pool, const PreparedStatement &statement, int64_t time_us) const {
    const ServerStatements::Prepared *newest = nullptr;
    for (ServerConnection *server : slots_) {
        const auto *there =
            &subpool_of(*server) == &pool.subpool(primary_) ? server->statements().touch(statement) : nullptr;
        if (there != nullptr && there->shape != 0 &&
            (there->version == statement.version() || there->parsed_us > time_us) &&
            (newest == nullptr || there->parsed_us > newest->parsed_us)) {
            newest = there;
        }
    }
    return newest != nullptr ? newest->shape : 0;
}

bool Pools::has_free_slot() const { return static_cast<uint32_t>(slots_.first_free()) < worker_.shared().max_pool(); }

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
    if (!server.is_free() || (server.inspection().sequences_wanted && borrowers_.fetch_sequences(server))) {
        return; // give_back() is called again when the connection is ready
    }
    Subpool &subpool = subpool_of(server);
    if (server.stale()) {
        if (save_sequences(server)) {
            return; // give_back() is called again when the sequence values are saved
        }
        log_closing(server, server.stale_reason());
        server.close();
        open_for(subpool);
        return;
    }
    if (serves_nobody(subpool)) {
        if (hold_.has(kHoldsToStop) && subpool.node == primary_ && !is_stalled_) {
            close_before_stop(server); // see close_idle_on_primary()
        } else if (subpool.pool->is_closed()) {
            retire(server, "pause mode");
        } else {
            subpool.idle.push_back(&server);
        }
        return;
    }
    if (subpool.check.stage == LoginCheck::Stage::awaits_connection) {
        login_checks_.read_login_rights(server);
        return;
    }
    if ((worker_.now_ms() >= server.inspection().next_ms && inspect(server)) ||
        (!lock_questions_.empty() && lock_questions_.send(server)) ||
        ((worker_.tracks_changes() || server.pool().leftover_settings().size() > 1) && server.pool().wants_defaults() &&
         query_defaults(server))) {
        return;
    }
    if (subpool.pool->database_state().wants_read()) {
        use_idle_for_facts(server);
        if (!server.is_idle()) {
            return;
        }
    }
    if (places_.has_rivals(subpool.taker) && give_up_place(server)) {
        return;
    }
    if (subpool.waiters.empty()) {
        subpool.idle.push_back(&server);
    } else if (!server.inspection().check_due || !check_server(server)) {
        give_to(server, subpool);
    }
}

void Pools::give_to(ServerConnection &server, Subpool &subpool) {
    const size_t chosen = subpool.pool->is_uniform() && subpool.passing == 0 ? 0 : choose_waiter(subpool, server);
    if (chosen == subpool.waiters.size()) {
        subpool.idle.push_back(&server);
        open_for(subpool);
        if (!close_misfit(server) && !could_open(subpool)) {
            serve_from_idle(subpool); // closing does not help the first waiter, so later ones may pass
        }
        return;
    }
    if (!save_sequences(server, subpool.waiters[chosen])) { // otherwise give_back() is called again after the saving
        hand_over(server, subpool, chosen);
    }
}

// Removes a waiter from the queue, and lends it the connection.
void Pools::hand_over(ServerConnection &server, Subpool &subpool, size_t waiter_index) {
    Borrower *waiter = subpool.waiters[waiter_index];
    subpool.waiters.erase(subpool.waiters.begin() + static_cast<std::ptrdiff_t>(waiter_index));
    note_dequeued(subpool, 1);
    publish_counts();
    waiter->on_lease(server);
}

void Pools::retire(ServerConnection &idle, const char *why) {
    if (!save_sequences(idle)) {
        log_closing(idle, why);
        idle.close();
        return;
    }
    idle.mark_stale(why);
    std::erase(subpool_of(idle).idle, &idle);
}

void Pools::on_closed(ServerConnection &server) {
    if (!server.has_slot()) {
        return;
    }
    Subpool &subpool = subpool_of(server);
    std::erase(subpool.idle, &server);
    if (at(server.slot()) == &server) {
        slots_.remove_connection(server.slot());
        subpool.open--;
        if (!closing_.holds(server.slot())) {
            places_.release(slots_.vacate(server.slot()), worker_.now_ms());
        }
        publish_counts();
    }
    borrowers_.on_connection_closed(server);
}

void Pools::on_process_exited(int slot) {
    worker_.shared().connection(worker_.index(), slot).clear();
    places_.release(slots_.vacate(slot), worker_.now_ms());
    publish_counts();
}

void Pools::reap() {
    slots_.reap();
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
        if (!subpool.lookups.empty()) {
            watch_lookups(subpool, now_ms);
        }
        if (!subpool.waiters.empty()) {
            serve_from_idle(subpool);
            open_for(subpool);
            fail_late_waiters(subpool, now_ms);
        }
    });
    login_checks_.tick(now_ms);
    auth_query_.tick(now_ms);
    replacements_.expire_aged(now_ms);
    replacements_.follow_names();
    replacements_.replace_postponed();
    count_held();
    watch_use(now_ms);
    watch_catalogs(now_ms);
    forget_unused();
    publish_counts();
    find_longest_wait();
    count_waiting();
    cancels().tick(now_ms);
    shutdown_check().tick(now_ms);
    if constexpr (kHasAssertions) {
        assert_counts();
    }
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
        watch_login(server);
    } else if (server.expected().owes(Purpose::server_check) && is_late(server.inspection().checked_ms)) {
        log_closing(server, "server_check_query timeout");
        server.give_up();
    } else if (server.close_needed()) {
        replacements_.replace_leased(server);
    } else if (static_cast<uint32_t>(server.slot()) >= worker_.shared().max_pool() && !server.stale()) {
        replacements_.expire(server, "max_pool was lowered");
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
    std::vector<Borrower *> late;
    for (Borrower *waiter : subpool.waiters) {
        if (now_ms - std::max(waiter->waiting_since_ms(), subpool.failing_since_ms) >= limit) {
            late.push_back(waiter);
        }
    }
    const ClientError error{"08001", "could not open a server connection within connect_timeout",
                            fmt::format("The last attempt failed: {}.", subpool.last_error),
                            subpool.pool->is_plain()
                                ? "Check the database's host and port, and see the server's log."
                                : "Check the nodes with \"bctl nodes\", and see the server's log."};
    for (Borrower *waiter : late) {
        waiter->give_up_waiting(error);
    }
}

void Pools::close_all() {
    login_checks_.close_all();
    auth_query_.close_all();
    for_each_connection([](ServerConnection &server) { server.close(); });
    slots_.reap();
}

void Pools::publish_counts() {
    WorkerCountersShm &counters = worker_.counters();
    const auto closing = static_cast<uint64_t>(closing_.count());
    counters.server_connections.store(static_cast<uint64_t>(open_connections()) + closing, std::memory_order_relaxed);
    counters.waiting.store(waiting_, std::memory_order_relaxed);
    if (waiting_ == 0) {
        counters.oldest_wait_us.store(0, std::memory_order_relaxed);
    }
}

// -- Pools that are unused, or that a reload has changed.

void Pools::forget_unused() {
    std::erase_if(movable_, [](const Subpool *subpool) { return subpool->waiters.empty(); });
    pools_.forget_unused([this](Pool &pool) { return pools_.keeps_minimum(pool) && awaits_login_retry(pool); });
}

void Pools::apply_configuration() {
    const Config &config = worker_.config();
    check_after_ms_ = config.server_check_query ? config.server_check_delay.count() : INT64_MAX;
    // A statement is counted when a connection first gets it, so the counting must begin with new connections.
    for_each_connection([&](ServerConnection &server) {
        if (config.counts_prepared_statements && !server.pool().counts_prepared_) {
            replacements_.expire(server, "max_prepared_statements changed");
        } else if (const Pool &pool = server.pool();
                   pool.shares_state_ && config.session_state_for(pool.name(), pool.user()) == SessionState::keep) {
            replacements_.expire(server, "session_state changed");
        }
    });
    pools_.apply_configuration();
    if (std::ranges::any_of(pools_, [](const auto &item) { return item.second->is_replaced(); })) {
        leave_replaced_pools();
    }
    pools_.make_minimum_pools(places_);
    places_.note_news(); // a limit may be higher now
    auth_query_.apply_configuration();
}

void Pools::leave_replaced_pools() {
    borrowers_.end_sessions_of_removed_databases();
    for_each_connection([this](ServerConnection &server) {
        if (server.pool().is_replaced()) {
            replacements_.replace(server);
        }
    });
    move_misplaced_waiters();
}

void Pools::move_misplaced_waiters() {
    has_misplaced_waiters_ = false;
    std::vector<Borrower *> waiters = take_waiters(
        [this](Subpool &subpool) { return subpool.pool->is_replaced() || has_reads_without_connection(subpool); });
    for (Borrower *waiter : waiters) {
        if (waiter->pool()->is_replaced()) {
            waiter->change_pool(
                find_or_make(waiter->pool()->name(), waiter->pool()->user(), waiter->pool()->target().sessions));
        }
    }
    reroute(waiters);
}

// -- Which session gets which connection. Connections differ only in settings and sequence values.
// currval() and lastval() are per connection, so a session that used a sequence should get the same connection again.

// Whether the session should wait for the connection with its sequence values, which is finishing an internal query.
bool Pools::sequence_connection_is_busy(const Subpool &subpool, const Borrower &waiter) const {
    return (waiter.will_read_sequences() || worker_.now_ms() - waiter.waiting_since_ms() < kMaxSequenceWaitMs) &&
           std::ranges::any_of(slots_, [&](const auto &server) {
               return server->has_sequences_of(waiter) && &subpool_of(*server) == &subpool && server->is_internal() &&
                      server->session() == nullptr;
           });
}

// Whether a new connection can probably be opened without closing another one.
bool Pools::could_open(const Subpool &subpool) const {
    return has_free_slot() && is_below_limits(subpool) &&
           (subpool.failing_since_ms == 0 || worker_.now_ms() - subpool.retry_ms >= kFailureLastsMs);
}

// Returns the index of the idle connection for this session, or idle.size() if there is none. Prefers a connection with
// the session's settings, then the most recently used one, whose caches are warmest. But a session that used a sequence
// returns to the connection with its values, and other sessions avoid that connection while they have another choice.
// With server_round_robin, the longest idle connection comes first, whatever its settings.
size_t Pools::choose_idle(const Subpool &subpool, const Borrower &waiter) const {
    const auto &idle = subpool.idle;
    const bool rotates = worker_.config().server_round_robin;
    const auto has_settings = [&](size_t i) { return rotates || idle[i]->settings() == waiter.client_settings.now(); };
    if (subpool.pool->is_uniform() && !rotates) {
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
    for (size_t step = 0; step < idle.size(); step++) {
        const size_t i = rotates ? step : idle.size() - 1 - step;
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
        if (free == i && has_settings(i) && waiter.sequence_draws == 0) {
            break;
        }
    }
    if (free < idle.size() || worker_.now_ms() - waiter.waiting_since_ms() >= kMaxSequenceWaitMs) {
        return free < idle.size() ? free : owned;
    }
    // A connection that is reading catalog facts will be free in a moment.
    const bool another_will_do = could_open(subpool) || subpool.pool->database_state().is_reading() ||
                                 (!has_free_slot() && is_below_limits(subpool) && could_take_slot(subpool));
    return another_will_do ? free : owned;
}

// Returns the index of the waiter that gets this connection, or waiters.size() if none does. The owner of its sequence
// values comes first, if the others can get new connections. Otherwise the first waiter that fits gets it, but never
// ahead of a waiter for which no connection is being opened.
size_t Pools::choose_waiter(const Subpool &subpool, const ServerConnection &server) const {
    const auto &waiters = subpool.waiters;
    if (server.sequence_state().owner() != 0 && could_open(subpool)) {
        const auto owner = std::ranges::find(waiters, server.sequence_state().owner(), &Borrower::identity);
        if (owner != waiters.end() && server.fits(**owner) && !yields_to_passes(subpool, **owner)) {
            return static_cast<size_t>(owner - waiters.begin());
        }
    }
    const Borrower *unserved = first_unserved(subpool);
    for (size_t i = 0; i < waiters.size(); i++) {
        if (server.fits(*waiters[i]) && !awaits_sequence_connection(subpool, *waiters[i]) &&
            !yields_to_passes(subpool, *waiters[i])) {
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
    for (size_t i = 0; i < subpool.waiters.size() && !subpool.idle.empty() && !serves_nobody(subpool);) {
        Borrower *waiter = subpool.waiters[i];
        ServerConnection *server =
            yields_to_passes(subpool, *waiter) ? nullptr : subpool.take_idle(choose_idle(subpool, *waiter));
        if (server == nullptr || needs_work_before_lease(*server, *waiter)) {
            i++;
        } else {
            hand_over(*server, subpool, i);
        }
    }
}

} // namespace pgbalancer
