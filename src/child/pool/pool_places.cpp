// pool_places.cpp: how Pools applies Places (places.h) to its queues and connections, and keeps the sizes of pools.
#include "child/base/worker_state.h"
#include "child/pool/pool.h"
#include "common/assertion.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

namespace {

constexpr int64_t kPinYieldsMs = 2000; // see take_from_pinned()

Places::FreeConnection as_free_connection(const ServerConnection &server, int64_t now_ms) {
    const Subpool &subpool = subpool_of(server);
    const Borrower *first = subpool.waiters.empty() ? nullptr : subpool.waiters.front();
    return {.connections = subpool.open - subpool.opening,
            .waited_ms = first != nullptr ? std::max<int64_t>(now_ms - first->waiting_since_ms(), 0) : -1,
            .idle_ms = server.is_idle() ? now_ms - server.idle_since_ms() : 0,
            .long_transactions = subpool.long_transactions,
            .is_new = now_ms < server.logged_in_ms() + turn_ms(server.logged_in_ms() - server.opened_ms())};
}

// A pool in session mode would pin each further connection too, and a pin for sequence values ends on demand.
bool is_pinned_outside_share(const Borrower *session) {
    return session != nullptr && (session->pins() & kPinnedByMode) == 0 && (session->pins() & ~kPinnedBySequence) != 0;
}

// Whether all places that the claim waits for are pinned, in all workers.
bool is_all_pinned(const SharedState &shared, const TakerShm &claim) {
    bool is_pinned = true;
    shared.for_each_taker([&](const TakerShm &taker) {
        is_pinned = is_pinned && (taker.taken <= taker.pinned || !claim.waits_for(taker));
    });
    return is_pinned;
}

} // namespace

// -- Taking places.

PlaceLimit Pools::try_place(Taker &taker, PlaceLimits limits) {
    const Subpool &subpool = *taker.subpool;
    limits.worker = worker_.shared().max_pool();
    return places_.take(taker, subpool.pool->place_keys(worker_.index(), subpool.node), limits, worker_.now_ms());
}

// Returns false, and claims a place, if a limit is reached. `since_ms` is when the session that needs it began to wait.
bool Pools::take_place(Taker &taker, int64_t since_ms) {
    const Pool &pool = *taker.subpool->pool;
    const int64_t now_ms = worker_.now_ms();
    const bool has_moved = taker.shared != nullptr && taker.shared->has_reservation(now_ms); // the pool does not grow
    const int64_t reserve_after_ms = worker_.config().reserve_pool_timeout.count();
    PlaceLimits limits = pool.limits();
    if (limits.any() && pool.seeks_first_host(worker_.shared())) {
        limits.pool = 1; // one worker tries the hosts for all
    }
    const uint32_t size = limits.pool;
    if (size != 0 && reserve_after_ms > 0 && now_ms - since_ms >= reserve_after_ms) {
        limits.pool += static_cast<uint32_t>(pool.settings().reserve_pool_size);
    }
    if (const PlaceLimit lacks = try_place(taker, limits); lacks != PlaceLimit::none) {
        places_.claim(taker, lacks, since_ms, now_ms);
        refused_ms_ = lacks == PlaceLimit::worker ? refused_ms_ : now_ms;
        return false;
    }
    if (limits.pool > size && !has_moved && places_of(pool) > size) {
        log_at(LogLevel::warning, "database {}, user {}: taking connection from reserve_pool", pool.name(),
               pool.user());
    }
    return true;
}

// Whether the limits of the pool, its database and its user probably allow another connection.
bool Pools::is_below_limits(const Subpool &subpool) const {
    const PlaceLimits &limits = subpool.pool->limits();
    return !limits.any() ||
           (limits.of(subpool.taker.lacks()) == 0 && (limits.pool == 0 || places_of(*subpool.pool) < limits.pool));
}

// Whether a claim under max_pool would be answered at once.
bool Pools::could_take_slot(const Subpool &needy) const {
    return std::ranges::any_of(slots_, [&](const auto &server) {
        if (!server->is_free() || server->keeps_locks() || &subpool_of(*server) == &needy) {
            return false;
        }
        const int open = subpool_of(*server).open;
        return yields_place({.owner = {.connections = open, .share = open},
                             .claimant = {.connections = needy.open, .share = needy.open, .waited_ms = 0},
                             .idle_ms = worker_.now_ms() - server->idle_since_ms(),
                             .is_same_pool = &server->pool() == needy.pool,
                             .is_same_worker = true});
    });
}

// Whether a read should wait for the first connection to a standby. If that would take a connection that is needed
// elsewhere, the read runs on the primary, and leaves an optional claim for later reads.
bool Pools::gets_first_connection(Subpool &standby, bool is_hinted) {
    Pool &pool = *standby.pool;
    Taker &taker = standby.taker;
    const int64_t now_ms = worker_.now_ms();
    const bool has_lent_lock =
        (pool.unpinned() & kPinnedByAdvisoryLock) != 0 && std::ranges::any_of(slots_, [&](const auto *server) {
            return &server->pool() == &pool && server->keeps_locks(); // such a connection never gives way
        });
    const bool uses_other_node = std::ranges::any_of(pool.subpools_, [&](const Subpool &other) {
        return &other != &standby && (other.open > 0 || !other.waiters.empty());
    });
    if ((is_hinted && !has_lent_lock) || !uses_other_node || unavailable_since_ms(primary_) != 0 ||
        worker_.topology()[primary_].silent || (taker.shared != nullptr && taker.shared->has_reservation(now_ms))) {
        return true;
    }
    if (taker.is_refused || (!standby.waiters.empty() && taker.lacks() != PlaceLimit::none)) {
        return false;
    }
    if (has_free_slot() && !pool.is_at_limit(worker_.shared())) {
        return true;
    }
    const PlaceLimit lacks = open_spare(standby, pool.limits());
    if (lacks == PlaceLimit::none || taker.shared == nullptr) {
        return standby.open > 0;
    }
    places_.claim(taker, lacks, now_ms, now_ms, true);
    return std::ranges::any_of(slots_, [&](ServerConnection *server) {
        return server->is_free() && !server->sequence_state().any() &&
               places_.yields_to(*taker.shared, *place_of(*server).taker, as_free_connection(*server, now_ms),
                                 now_ms) &&
               close_for(taker.shared, *server);
    });
}

uint32_t Pools::places_of(const Pool &pool) const { return worker_.shared().places_of(pool.row()); }

bool Pools::awaits_exit(const ServerConnection &server) {
    const TakerShm *claimant = place_of(server).claimant;
    return server.pool().limits().any() || (claimant != nullptr && is_server_limit(claimant->lacks));
}

// -- Giving places to claimants.

TakerShm *Pools::find_claimant(const ServerConnection &server) {
    if (!subpool_of(server).waiters.empty() && !server.was_leased()) {
        return nullptr; // or two claimants could take the place from each other for ever
    }
    return places_.find_claimant(*place_of(server).taker, as_free_connection(server, worker_.now_ms()),
                                 worker_.now_ms());
}

// Closes a free connection for the claimant, which may be null. Returns true if it did.
bool Pools::close_for(TakerShm *claimant, ServerConnection &server) {
    const Subpool &subpool = subpool_of(server);
    const bool frees_place_soon = subpool.locked_out_until_ms != 0 && subpool.opening > 0; // that login will fail
    if (claimant == nullptr || server.keeps_locks() || frees_place_soon ||
        !Places::reserve(place_of(server), *claimant, worker_.now_ms())) {
        return false;
    }
    retire(server);
    has_misplaced_waiters_ |= has_reads_without_connection(subpool);
    return true;
}

// Closes a free connection for its own subpool's claim, if it does not fit the next waiter. Returns true if it did.
bool Pools::close_misfit(ServerConnection &server) {
    const Subpool &subpool = subpool_of(server);
    const bool may_be_last = subpool.opening > 0 && subpool.open == subpool.opening + 1; // if the logins are refused
    if (!server.is_free() || may_be_last || subpool.taker.lacks() == PlaceLimit::none ||
        !Places::is_unanswered(*subpool.taker.shared, worker_.now_ms())) {
        return false;
    }
    const Borrower *waiter = first_unserved(subpool);
    return waiter != nullptr && !server.fits(*waiter) && close_for(subpool.taker.shared, server);
}

// For a connection whose lease has ended. A busy subpool looks at the claims only when the clock has advanced.
bool Pools::give_up_place(ServerConnection &server) {
    Subpool &subpool = subpool_of(server);
    const bool is_last = subpool.waiters.empty() &&
                         std::ssize(subpool.idle) + 1 + place_of(server).taker->shared->pinned >= subpool.open;
    return (std::exchange(subpool.compared_ms, worker_.now_ms()) != worker_.now_ms() || is_last) &&
           close_for(find_claimant(server), server);
}

// Offers the idle connections to the claims, the longest idle one first.
void Pools::offer_idle_connections() {
    std::vector<ServerConnection *> offered;
    for_each_connection([&](ServerConnection &server) {
        subpool_of(server).compared_ms = 0;
        if (server.is_free()) {
            offered.push_back(&server);
        }
    });
    std::ranges::stable_sort(offered, {}, &ServerConnection::idle_since_ms);
    for (ServerConnection *server : offered) {
        if (server->is_free()) {
            (void)close_for(find_claimant(*server), *server);
        }
    }
    for (ServerConnection *server : offered) { // if no other subpool has given way
        (void)close_misfit(*server);
    }
}

void Pools::retry_claim(Taker &taker) {
    Subpool &subpool = *taker.subpool;
    const auto has_free_place = [&] { return taker.shared->has_free_place(worker_.now_ms()); };
    if (has_free_place() && is_server_limit(taker.lacks())) {
        subpool.retry_ms = 0;
    }
    open_for(subpool);
    if (has_free_place() && !taker.is_refused) { // the waiters were served meanwhile
        if (taker.shared->is_optional || !places_.is_contested(taker, worker_.now_ms())) {
            open_spare(subpool, subpool.pool->limits()); // so that moving a place never leaves fewer connections
        }
        places_.withdraw(taker, worker_.now_ms());
    }
}

// Called when a claim has changed in any worker, and at every tick.
void Pools::share_places() {
    places_.refresh();
    if (places_.claims().empty()) {
        return;
    }
    bool has_replication_claim = false;
    for (Taker *taker : std::vector(places_.takers())) {
        if (taker->lacks() != PlaceLimit::none && taker == &taker->subpool->taker) {
            retry_claim(*taker);
        } else if (taker->lacks() != PlaceLimit::none) {
            has_replication_claim = true;
        }
    }
    if (has_replication_claim) {
        login_checks_.retry_logins(); // replication clients wait there
    }
    offer_idle_connections();
}

// The last answer to a claim: idle pinned sessions release their connections, the longest idle session first.
//
// A pin that only keeps sequence values ends soon. Other pins end only under the name pgbouncer, and after a long wait:
// pgbouncer pins no session, so its users have sized their pools without any. `may_lend` is true once per tick.
void Pools::take_from_pinned(const TakerShm &claim, bool may_lend) {
    const int64_t since_ms = claim.waiting_since_ms;
    const int worker = claim.worker();
    if (since_ms == 0 || worker < 0 || claim.is_optional || !Places::is_unanswered(claim, worker_.now_ms())) {
        return;
    }
    std::vector<Borrower *> pinned;
    ServerConnection *listening = nullptr; // it gives way only if the claim can get no other place
    bool has_others = false;
    for (ServerConnection *server : slots_) {
        if (server->pool().is_paused() || !claim.waits_for(*place_of(*server).taker->shared)) {
            continue;
        }
        if (server->session() == nullptr && server->is_internal()) {
            return; // that connection will be free in a moment
        }
        const bool is_idle = is_pinned_and_idle(*server);
        const bool may_join = is_idle && server->session()->may_join_listeners();
        const auto is_shared_in_pool = [server](auto *other) {
            return other->is_shared() && &other->pool() == &server->pool();
        };
        if (server->is_shared() || (may_join && std::ranges::none_of(slots_, is_shared_in_pool))) {
            listening = server;
            continue;
        }
        has_others = true;
        if (is_idle && !may_join) {
            pinned.push_back(server->session());
        }
    }
    std::ranges::sort(pinned, {}, &Borrower::activity_ms);
    const int64_t waited_ms = worker_.now_ms() - since_ms;
    const uint64_t waiters = worker_.shared().pool_counters(worker, claim.row()).waiting;
    uint64_t released = 0;
    for (Borrower *session : pinned) {
        if (released < waiters && session->end_sequence_pin(waited_ms >= kPinYieldsMs / 2)) {
            released++;
        }
    }
    if (released > 0) {
        return;
    }
    std::erase_if(pinned, [this](const Borrower *session) { // a wait that a pause has caused does not count
        return worker_.now_ms() - session->pool()->last_held_ms_ < kPinYieldsMs;
    });
    if (!worker_.config().lend_pinned_connections || waited_ms < kPinYieldsMs || !may_lend || closing_.count() > 0 ||
        is_server_limit(claim.lacks)) {
        return;
    }
    if (!pinned.empty()) {
        pinned.front()->give_way();
    } else if (listening != nullptr && !has_others && is_all_pinned(worker_.shared(), claim) &&
               worker_.now_ms() - listening->pool().last_held_ms_ >= kPinYieldsMs) {
        listening->is_shared() ? borrowers_.evict_listeners(*listening, kIsWaitedFor)
                               : listening->session()->give_way();
    }
}

// -- The work between two turns, and of each tick.

void Pools::settle() {
    if (has_misplaced_waiters_) {
        move_misplaced_waiters();
    }
    for (Subpool *subpool : std::exchange(movable_, {})) {
        subpool->keeps_waiters = !subpool->waiters.empty() && subpool->open > 0;
        open_for(*subpool);
    }
    // One round closes a connection, and the next opens one. That login causes further turns.
    for (int round = 0; round < 4 && places_.has_news(); round++) {
        share_places();
    }
    if (std::exchange(unpinning_due_, false)) {
        for (const TakerShm *claim : std::vector(places_.claims())) {
            take_from_pinned(*claim, false);
        }
        if (places_.has_news()) {
            share_places();
        }
    }
}

void Pools::watch_places(int64_t now_ms) {
    for (const Taker *taker : places_.takers()) {
        taker->subpool->long_transactions = 0;
    }
    for (const ServerConnection *server : slots_) {
        const bool is_pinned = server->is_shared() || is_pinned_outside_share(server->session());
        places_.note_pin(place_of(*server), is_pinned ? server->leases() : 0);
        if (server->session() != nullptr && !place_of(*server).is_pinned && server->block_began_ms() != 0 &&
            now_ms - server->block_began_ms() >= kUnevenWaitMs) {
            subpool_of(*server).long_transactions++;
        }
    }
    places_.tick(now_ms);
    share_places();
    for (const Taker *taker : std::vector(places_.takers())) {
        Subpool &subpool = *taker->subpool;
        const int64_t sessions = subpool.open - subpool.opening - std::ssize(subpool.idle) - taker->shared->pinned +
                                 std::ssize(subpool.waiters);
        taker->shared->load = taker == &subpool.taker ? average_load(taker->shared->load, sessions) : 0;
        subpool.keeps_waiters = false;
        if (subpool.open == 0 && !subpool.waiters.empty()) {
            has_misplaced_waiters_ |= has_reads_without_connection(subpool);
            if (places_of(*subpool.pool) > 0) { // waiters move only to a worker that has a connection
                (void)offer_waiters(subpool);
            }
        }
    }
    if (has_free_slot()) {
        pools_.make_minimum_pools(places_);
    }
    for (const auto &[key, pool] : pools_) {
        pool->last_held_ms_ = is_held(pool->subpool(primary_)) ? now_ms : pool->last_held_ms_;
        close_excess(*pool);
        open_minimum(*pool);
    }
    for (const TakerShm *claim : std::vector(places_.claims())) {
        take_from_pinned(*claim, true);
    }
}

// Closes connections after a reload has lowered the pool's size or the user's limit.
void Pools::close_excess(Pool &pool) {
    const int64_t own = worker_.shared().pool_places(worker_.index(), pool.row()).taken;
    if (own == 0 || closing_.count() > 0) {
        return;
    }
    const auto own_share = [own](int64_t all, int64_t most) -> int64_t {
        return all <= most ? 0 : ((all - most) * own + all - 1) / all;
    };
    const PlaceLimits &limits = pool.limits();
    const int64_t size = int64_t{limits.pool} + pool.settings().reserve_pool_size;
    int64_t excess = limits.pool == 0 ? 0 : own_share(places_of(pool), size);
    if (limits.user != 0) {
        const uint32_t of_user = places_.recent_count(PlaceLimit::user, SharedState::name_key(pool.user()));
        excess = std::max(excess, own_share(of_user, limits.user));
    }
    if (excess == 0) {
        return;
    }
    const auto is_own = [&pool](const ServerConnection &server) { return &server.pool() == &pool; };
    for_each_connection([&](ServerConnection &server) { excess -= is_own(server) && server.stale() ? 1 : 0; });
    for (const bool only_free : {true, false}) {
        for_each_connection([&](ServerConnection &server) {
            if (is_own(server) && !server.stale() && (server.is_free() || !only_free) && excess-- > 0) {
                replacements_.expire(server, "too many servers in the pool");
            }
        });
    }
}

// -- min_pool_size.

bool Pools::awaits_login_retry(Pool &pool) const {
    const Subpool &subpool = pool.subpool(primary_);
    return subpool.failing_since_ms != 0 &&
           worker_.now_ms() - subpool.failed_ms < worker_.config().server_login_retry.count();
}

// Opens one more connection if the pool has fewer than min_pool_size. It closes no other connection for that.
void Pools::open_minimum(Pool &pool) {
    const auto minimum = static_cast<uint32_t>(pool.settings().min_pool_size);
    if (!pools_.keeps_minimum(pool) || places_of(pool) >= minimum || awaits_login_retry(pool)) {
        return;
    }
    PlaceLimits limits = pool.limits();
    const auto has_room = [&](PlaceLimit limit, const std::string &name) {
        return limits.of(limit) == 0 || places_.recent_count(limit, SharedState::name_key(name)) < limits.of(limit);
    };
    Subpool &subpool = pool.subpool(primary_);
    if (subpool.opening == 0 && subpool.waiters.empty() && has_free_slot() && has_room(PlaceLimit::user, pool.user()) &&
        has_room(PlaceLimit::database, pool.name())) {
        limits.pool = limits.pool != 0 ? std::min(limits.pool, minimum) : minimum;
        open_spare(subpool, limits);
    }
}

// Compares what this worker has published in shared memory with its connections and queues.
void Pools::assert_counts() {
    std::map<const Taker *, uint32_t> held;
    std::map<int, uint32_t> pinned; // by row
    for (int slot = 0; slot < slot_count(); slot++) {
        const Taker *taker = slots_.place(slot).taker;
        assert_invariant((taker != nullptr) == (at(slot) != nullptr || closing_.holds(slot)));
        held[taker]++;
        if (slots_.place(slot).is_pinned) {
            pinned[taker->shared->row()]++;
        }
    }
    std::map<int, uint32_t> taken;
    for (const Taker *taker : places_.takers()) {
        const LoginCheck &check = taker->subpool->check;
        assert_invariant(taker->shared->taken == (taker == &check.taker && check.has_place ? 1 : held[taker]));
        taken[taker->shared->row()] += taker->shared->taken;
    }
    std::map<int, size_t> waiting;
    for_each_subpool([&](const Subpool &subpool) { waiting[subpool.pool->row()] += subpool.waiters.size(); });
    const SharedState &shared = worker_.shared();
    for (const auto &[row, count] : waiting) {
        assert_invariant(shared.pool_counters(worker_.index(), row).waiting == count);
        assert_invariant(shared.pool_places(worker_.index(), row).taken == taken[row]);
        assert_invariant(shared.pool_places(worker_.index(), row).pinned == pinned[row]);
        assert_invariant(shared.pool_places(worker_.index(), row).has_pool);
    }
}

} // namespace pgbalancer
