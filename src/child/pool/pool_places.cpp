// pool_places.cpp: how Pools keeps pool_size, max_db_connections and max_user_connections over all workers.
//
// A connection takes a place before it is opened, and returns it when its server process has ended. If no place is
// free, the subpool publishes a *claim*. A worker that has a free connection under the same limit may then close it
// (place_policy.h), and *grants* the place to the claimant, so that no other worker takes it first.
#include "child/base/worker_state.h"
#include "child/pool/place_policy.h"
#include "child/pool/pool.h"
#include "child/session/connection_log.h"
#include "child/session/session.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

namespace {

constexpr auto kRelaxed = std::memory_order_relaxed;
// Other workers look at a pool's claims for this long after the last one was announced.
constexpr int64_t kClaimKnownMs = 1000;
// A granted place is free for all again after this time.
constexpr int64_t kGrantLastsMs = 3000;
constexpr int64_t kPinYieldsMs = 2000; // see take_from_pinned()

} // namespace

// -- Taking and returning places.

// Returns false, and claims a place, if a limit is reached. `since_ms` is when the session that needs it began to wait.
bool Pools::take_place(Subpool &subpool, int64_t since_ms) {
    Pool &pool = *subpool.pool;
    PlaceLimits limits = pool.limits();
    if (!limits.any()) {
        pool.places().taken++;
        return true;
    }
    limits.pool = pool.seeks_first_host(worker_.shared()) ? 1 : limits.pool; // one worker tries the hosts for all
    const bool has_claim = pool.places().node.load(kRelaxed) == subpool.node;
    const bool may_use_grant = has_claim || pool.places().lacks.load(kRelaxed) == PlaceLimit::none;
    if (worker_.now_ms() >= subpool.place_retry_ms) {
        subpool.lacks = worker_.shared().take_place(worker_.index(), pool.row(), limits, may_use_grant);
        const int64_t reserve_after_ms = worker_.config().reserve_pool_timeout.count();
        if (subpool.lacks == PlaceLimit::pool && pool.settings().reserve_pool_size > 0 && reserve_after_ms > 0 &&
            worker_.now_ms() - since_ms >= reserve_after_ms) {
            limits.pool += static_cast<uint32_t>(pool.settings().reserve_pool_size);
            const bool has_moved =
                may_use_grant && pool.places().granted; // from another worker, so the pool does not grow
            subpool.lacks = worker_.shared().take_place(worker_.index(), pool.row(), limits, may_use_grant);
            if (subpool.lacks == PlaceLimit::none && !has_moved) {
                log_at(LogLevel::warning, "database {}, user {}: taking connection from reserve_pool", pool.name(),
                       pool.user());
            }
        }
        if (subpool.lacks == PlaceLimit::none) {
            pool.announced_ms_ = 0; // the next claim is announced at once
            withdraw_claim(subpool);
            return true;
        }
        subpool.place_retry_ms = worker_.now_ms() + kMovePlaceMs;
    }
    claim_place(subpool, since_ms);
    return false;
}

bool Pools::has_free_place(const Subpool &subpool) const {
    const Pool &pool = *subpool.pool;
    return !pool.limits().any() || (worker_.now_ms() >= subpool.place_retry_ms &&
                                    (pool.limits().pool == 0 || places_of(pool) < pool.limits().pool));
}

uint32_t Pools::places_of(const Pool &pool) const { return worker_.shared().places_of(pool.row()); }

// Called when a server process of the pool in `row` has ended, or its connection has failed.
void Pools::return_place(int row) {
    SharedState &shared = worker_.shared();
    shared.pool_places(worker_.index(), row).taken--;
    for (const Claimant &claimant : claimants_) {
        const PlaceLimit lacks = shared.pool_places(claimant.worker, claimant.row).lacks.load(kRelaxed);
        if (shared.shares_limit(claimant.row, row, lacks)) {
            shared.pools().claims++;
            wake(claimant.worker);
        }
    }
    if (const auto pool = std::ranges::find_if(limited_, [row](const Pool *one) { return one->row() == row; });
        pool != limited_.end()) {
        std::ranges::for_each((*pool)->subpools_, [](Subpool &subpool) { subpool.place_retry_ms = 0; });
    }
}

void Pools::wake(int worker) {
    if (worker != worker_.index()) {
        (void)worker_.send_to_worker(worker, ControlType::wake_up, {}, -1); // a full inbox wakes the worker too
    }
}

// -- Claims. A worker has one claim for each pool: that of the subpool whose session has waited longest.

void Pools::claim_place(Subpool &subpool, int64_t since_ms) {
    Pool &pool = *subpool.pool;
    PoolPlacesShm &places = pool.places();
    if (places.lacks.load(kRelaxed) == PlaceLimit::none || places.node.load(kRelaxed) == subpool.node ||
        since_ms < places.waiting_since_ms.load(kRelaxed)) {
        places.node.store(subpool.node, kRelaxed);
        places.waiting_since_ms.store(since_ms, kRelaxed);
        places.lacks.store(subpool.lacks, kRelaxed);
    }
    lacked_place_ms_ = subpool.claimed_ms = worker_.now_ms();
    lacks_connections_ = lacks_connections_ || places.taken.load(kRelaxed) == 0;
    if (worker_.now_ms() - pool.announced_ms_ >= kMovePlaceMs) {
        pool.announced_ms_ = worker_.now_ms();
        new_claims_.push_back(pool.row());
    }
}

// Called when the subpool's first waiter has changed.
void Pools::update_claim(Subpool &subpool) {
    PoolPlacesShm &places = subpool.pool->places();
    if (subpool.served()) {
        withdraw_claim(subpool);
    } else if (places.node.load(kRelaxed) == subpool.node) {
        places.waiting_since_ms.store(subpool.waiters.front()->waiting_since_ms(), kRelaxed);
    }
}

void Pools::withdraw_claim(Subpool &subpool) {
    if (PoolPlacesShm &places = subpool.pool->places(); places.node.load(kRelaxed) == subpool.node) {
        places.lacks.store(PlaceLimit::none, kRelaxed);
    }
}

// Whether any worker claims a place under one of the pool's limits.
bool Pools::is_claimed(const Pool &pool) const {
    const SharedState &shared = worker_.shared();
    return std::ranges::any_of(claimants_, [&](const Claimant &claimant) {
        return shared.shares_limit(claimant.row, pool.row(), shared.pool_places(claimant.worker, claimant.row).lacks);
    });
}

// Announces this turn's claims that still stand. Their sessions may have moved to another worker meanwhile.
void Pools::announce_claims() {
    SharedState &shared = worker_.shared();
    for (const int row : std::exchange(new_claims_, {})) {
        const PlaceLimit lacks = shared.pool_places(worker_.index(), row).lacks.load(kRelaxed);
        if (lacks == PlaceLimit::none) {
            continue;
        }
        shared.pool_row(row).claimed_ms = worker_.now_ms();
        shared.pools().claims++;
        for (int worker = 0; worker < shared.worker_count(); worker++) {
            if (lacks != PlaceLimit::pool || shared.pool_places(worker, row).taken > 0) {
                wake(worker);
            }
        }
    }
}

// Called when a worker has claimed or returned a place, and at every tick.
void Pools::share_places() {
    SharedState &shared = worker_.shared();
    claims_seen_ = shared.pools().claims;
    claimants_.clear();
    for (int row = 0; !limited_.empty() && row < shared.pool_rows(); row++) {
        const bool is_recent = worker_.now_ms() - shared.pool_row(row).claimed_ms < kClaimKnownMs;
        for (int worker = 0; is_recent && worker < shared.worker_count(); worker++) {
            if (shared.pool_places(worker, row).has_pool) {
                claimants_.push_back({worker, row});
            }
        }
    }
    if (claimants_.empty()) {
        return;
    }
    for (Pool *pool : std::vector(limited_)) {
        for (Subpool &subpool : pool->subpools_) {
            while (!subpool.idle.empty() && subpool.idle.front()->is_free() && give_up_place(*subpool.idle.front())) {
            }
            if (subpool.lacks != PlaceLimit::none) {
                subpool.place_retry_ms = 0;
                open_for(subpool);
            }
        }
    }
    if (!awaiting_check_.empty()) {
        wake_awaiting_check(); // replication clients wait there
    }
}

// Closes a free connection if a claimant should have its place. Returns true if the connection is no longer free.
bool Pools::give_up_place(ServerConnection &server) {
    Pool &pool = server.pool();
    Subpool &subpool = subpool_of(server);
    const int64_t now_ms = worker_.now_ms();
    if (now_ms - subpool.replication_ms < 2 * kMovePlaceMs && now_ms >= subpool.retry_ms) {
        // A replication client is in no queue, so the waiters must leave it the place for a moment.
        subpool.retry_ms = now_ms + kYieldMs;
        retire(server);
        return true;
    }
    const bool is_unused = subpool.waiters.empty() && now_ms - server.idle_since_ms() >= kMovePlaceMs;
    if (!is_unused && (now_ms < pool.next_yield_ms_ || (!server.was_leased() && !subpool.waiters.empty()))) {
        return false;
    }
    SharedState &shared = worker_.shared();
    PlaceDemand owner{.waiters = std::ssize(subpool.waiters),
                      .waited_ms = std::max<int64_t>(claim_of(subpool).waited_ms, 0)};
    PoolPlacesShm *heir = nullptr;
    for (const auto [worker, row] : claimants_) {
        PoolPlacesShm &claim = shared.pool_places(worker, row);
        const bool is_same_pool = row == pool.row();
        const bool is_own = worker == worker_.index() && is_same_pool;
        if (!shared.shares_limit(row, pool.row(), claim.lacks.load(kRelaxed)) || claim.granted ||
            (is_own && claim.node == subpool.node)) {
            continue;
        }
        owner.connections = is_same_pool ? subpool.open : places_of(pool);
        const PlaceDemand claimant{.connections = is_own         ? pool.subpool(claim.node).open
                                                  : is_same_pool ? claim.taken.load()
                                                                 : shared.places_of(row),
                                   .waiters =
                                       static_cast<int64_t>(shared.pool_counters(worker, row).waiting.load(kRelaxed)),
                                   .waited_ms = now_ms - claim.waiting_since_ms};
        const auto yields = is_same_pool ? yields_place_within_pool : yields_place_to_other_pool;
        if ((is_unused || yields(owner, claimant)) &&
            (heir == nullptr || claim.waiting_since_ms < heir->waiting_since_ms)) {
            heir = &claim;
        }
    }
    if (heir == nullptr) {
        pool.next_yield_ms_ = now_ms + 1; // look again when the clock has advanced
        return false;
    }
    pool.next_yield_ms_ = now_ms + kMovePlaceMs;
    heir->granted = true;
    retire(server, "evicted");
    return true;
}

// -- The work of each tick.

void Pools::watch_places(int64_t now_ms) {
    for (Pool *pool : limited_) {
        PoolPlacesShm &places = pool->places();
        Subpool &claiming = pool->subpool(places.node);
        if (claiming.served() && now_ms - claiming.claimed_ms > 2 * kMovePlaceMs) {
            places.lacks = PlaceLimit::none;
        }
        pool->granted_ms_ = !places.granted ? 0 : pool->granted_ms_ != 0 ? pool->granted_ms_ : now_ms;
        const bool is_spare = places.granted && places.lacks == PlaceLimit::none; // its waiters have been served
        if (places.granted && (now_ms - pool->granted_ms_ >= kGrantLastsMs || (is_spare && is_claimed(*pool)))) {
            places.granted = false;
        } else if (is_spare) {
            open_spare(claiming, pool->limits()); // so that moving a place never leaves fewer connections
        }
        close_excess(*pool);
    }
    share_places();
    for (size_t i = 0; worker_.config().as_pgbouncer && i < claimants_.size(); i++) {
        take_from_pinned(claimants_[i]);
    }
    for (const auto &[key, pool] : pools_) {
        if (pool->settings().min_pool_size > 0) {
            open_minimum(*pool);
        }
    }
}

// pgbouncer pins no session, so its users have sized their pools without any. Under its name, an idle pinned session
// therefore loses its connection if a claimant has waited for a long time. The longest idle session goes first.
void Pools::take_from_pinned(const Claimant &claimant) {
    const SharedState &shared = worker_.shared();
    const PoolPlacesShm &claim = shared.pool_places(claimant.worker, claimant.row);
    if (claim.granted || closing_.count() > 0 || worker_.now_ms() - claim.waiting_since_ms < kPinYieldsMs) {
        return;
    }
    Session *oldest = nullptr;
    for_each_connection([&](ServerConnection &server) {
        if (is_pinned_and_idle(server) && !server.pool().is_paused() &&
            shared.shares_limit(claimant.row, server.pool().row(), claim.lacks) &&
            worker_.now_ms() - server.session()->activity_ms() >= kPinYieldsMs &&
            (oldest == nullptr || server.session()->activity_ms() < oldest->activity_ms())) {
            oldest = server.session();
        }
    });
    if (oldest != nullptr) {
        take_pinned_connection(*oldest, "other clients wait for its server connection");
    }
}

// Closes connections after a reload has lowered the pool's size or the user's limit.
void Pools::close_excess(Pool &pool) {
    if (pool.places().taken == 0 || closing_.count() > 0) {
        return;
    }
    SharedState &shared = worker_.shared();
    const auto taken_in = [&shared](int row) {
        int64_t taken = 0;
        for (int worker = 0; worker < shared.worker_count(); worker++) {
            taken += shared.pool_places(worker, row).taken;
        }
        return taken;
    };
    const auto own_share = [&pool](int64_t all, int64_t most) -> int64_t {
        return all <= most ? 0 : ((all - most) * pool.places().taken + all - 1) / all;
    };
    int64_t of_user = 0;
    for (int row = 0; pool.limits().user != 0 && row < shared.pool_rows(); row++) {
        of_user += shared.shares_limit(pool.row(), row, PlaceLimit::user) ? taken_in(row) : 0;
    }
    const int64_t size = int64_t{pool.limits().pool} + pool.settings().reserve_pool_size;
    int64_t excess = std::max(pool.limits().pool == 0 ? 0 : own_share(taken_in(pool.row()), size),
                              own_share(of_user, pool.limits().user));
    if (excess == 0) {
        return;
    }
    const auto is_own = [&pool](const ServerConnection &server) { return &server.pool() == &pool; };
    for_each_connection([&](ServerConnection &server) { excess -= is_own(server) && server.stale() ? 1 : 0; });
    for (const bool only_free : {true, false}) {
        for_each_connection([&](ServerConnection &server) {
            if (is_own(server) && !server.stale() && (server.is_free() || !only_free) && excess-- > 0) {
                expire(server, "too many servers in the pool");
            }
        });
    }
}

bool Pools::keeps_minimum(const Pool &pool) const {
    return pool.settings().min_pool_size > 0 && !pool.is_replaced() &&
           (pool.sessions_ > 0 || (worker_.index() == 0 && pool.has_forced_user()));
}

// Opens one more connection if the pool has fewer than min_pool_size. It closes no other connection for that.
void Pools::open_minimum(Pool &pool) {
    Subpool &subpool = pool.subpool(primary_of(pool));
    const auto minimum = static_cast<uint32_t>(pool.settings().min_pool_size);
    const bool has_failed = subpool.failing_since_ms != 0 &&
                            worker_.now_ms() - subpool.failed_ms < worker_.config().server_login_retry.count();
    if (!keeps_minimum(pool) || places_of(pool) >= minimum || has_failed || subpool.opening > 0) {
        return;
    }
    PlaceLimits limits = pool.limits();
    limits.pool = limits.pool != 0 ? std::min(limits.pool, minimum) : minimum;
    open_spare(subpool, limits);
}

} // namespace pgbalancer
