// pool_layout.cpp: the functions of SharedState that use the tables of pool_layout.h.
#include "shm/shared_state.h"

#include <boost/interprocess/sync/scoped_lock.hpp>
#include <cstdlib>

namespace pgbalancer {

namespace {

using PoolsLock = boost::interprocess::scoped_lock<RobustMutexShm>;

} // namespace

bool SharedState::is_pool_used(int row) const {
    for (int worker = 0; worker < worker_count(); worker++) {
        if (pool_places(worker, row).has_pool || pool_places(worker, row).taken > 0) {
            return true;
        }
    }
    return false;
}

int SharedState::join_pool(int worker, std::string_view database, std::string_view user) const {
    const uint64_t database_key = name_key(database);
    const uint64_t user_key = name_key(user);
    const PoolsLock lock(segment().mutex);
    const int rows = pool_rows();
    int row = 0;
    while (row < rows && (pool_row(row).database_key != database_key || pool_row(row).user_key != user_key)) {
        row++;
    }
    if (row == rows) {
        if (rows == static_cast<int>(sizes_.pool_rows())) {
            // Search from the end, because the first rows give their names to the metrics.
            for (row = rows - 1; row >= 0 && is_pool_used(row); row--) {
            }
            if (row < 0) {
                abort(); // see SharedStateSizes::pool_rows()
            }
            clear_pool_totals(row);
        }
        PoolName name;
        name.database.set(database);
        name.user.set(user);
        pool_row(row).name.write(name);
        pool_row(row).database_key = database_key;
        pool_row(row).user_key = user_key;
        pool_row(row).greeting_size = 0;
        pools().rows = static_cast<uint32_t>(std::max(rows, row + 1));
    }
    pool_row(row).listed = true;
    pool_places(worker, row).has_pool = true;
    return row;
}

void SharedState::clear_pool_totals(int row) const {
    pools().earlier_transactions += pool_total(row, &PoolCountersShm::transactions);
    for (size_t i = 0; i < std::size(kPoolTotals); i++) {
        pool_row(row).older_totals[i] = pool_row(row).newer_totals[i] = 0;
    }
    for (int worker = 0; worker < worker_count(); worker++) {
        for (const auto total : kPoolTotals) {
            pool_counters(worker, row).*total = 0;
        }
    }
}

bool SharedState::unlist_pool(int row) const {
    const PoolsLock lock(segment().mutex);
    return !is_pool_used(row) && pool_row(row).listed.exchange(false);
}

void SharedState::clear_pools_of(int worker) {
    for (int row = 0; row < pool_rows(); row++) {
        PoolCountersShm &counters = pool_counters(worker, row);
        counters.clients = counters.waiting = counters.oldest_wait_us = 0;
        PoolMetricsShm &metrics = pool_metrics(worker, row);
        metrics.active = metrics.idle_in_transaction = metrics.idle_and_pinned = metrics.held = 0;
        std::fill(metrics.pinned.begin(), metrics.pinned.end(), 0);
        PoolPlacesShm &places = pool_places(worker, row);
        places.lacks = PlaceLimit::none;
        places.taken = 0;
        places.has_pool = places.granted = false;
    }
}

uint64_t SharedState::pool_total(int row, CounterShm PoolCountersShm::*counter) const {
    uint64_t sum = 0;
    for (int worker = 0; worker < worker_count(); worker++) {
        sum += (pool_counters(worker, row).*counter).load(std::memory_order_relaxed);
    }
    return sum;
}

uint64_t SharedState::transactions_total() const {
    const PoolsLock lock(segment().mutex);
    uint64_t sum = pools().earlier_transactions;
    for (int row = 0; row < pool_rows(); row++) {
        sum += pool_total(row, &PoolCountersShm::transactions);
    }
    return sum;
}

// -- Places.

uint32_t SharedState::places_of(int row) const {
    uint32_t sum = 0;
    for (int worker = 0; worker < worker_count(); worker++) {
        const PoolPlacesShm &places = pool_places(worker, row);
        sum += places.taken + (places.granted && places.has_pool ? 1 : 0); // the claimant may have gone meanwhile
    }
    return sum;
}

bool SharedState::shares_limit(int row, int other, PlaceLimit limit) const {
    switch (limit) {
    case PlaceLimit::pool: return row == other;
    case PlaceLimit::database: return pool_row(row).database_key == pool_row(other).database_key;
    case PlaceLimit::user: return pool_row(row).user_key == pool_row(other).user_key;
    case PlaceLimit::none: break;
    }
    return false;
}

uint32_t SharedState::places_under(int row, PlaceLimit limit) const {
    uint32_t sum = 0;
    for (int other = 0; other < pool_rows(); other++) {
        sum += shares_limit(row, other, limit) ? places_of(other) : 0;
    }
    return sum;
}

PlaceLimit SharedState::take_place(int worker, int row, const PlaceLimits &limits, bool uses_grant) const {
    const PoolsLock lock(segment().mutex);
    PoolPlacesShm &own = pool_places(worker, row);
    const uint32_t reserved = uses_grant && own.granted ? 1 : 0;
    if (limits.pool != 0 && places_of(row) >= limits.pool + reserved) {
        return PlaceLimit::pool;
    }
    if (limits.database != 0 && places_under(row, PlaceLimit::database) >= limits.database + reserved) {
        return PlaceLimit::database;
    }
    if (limits.user != 0 && places_under(row, PlaceLimit::user) >= limits.user + reserved) {
        return PlaceLimit::user;
    }
    own.taken++;
    if (reserved != 0) {
        own.granted = false;
    }
    return PlaceLimit::none;
}

// -- What the console has ordered for databases.

uint32_t SharedState::database_flags(std::string_view database) const {
    const uint64_t key = name_key(database);
    for (const DatabaseStateShm &state : database_states()) {
        if (state.key == key) {
            return state.flags;
        }
    }
    return 0;
}

bool SharedState::set_database_flags(std::string_view database, uint32_t flags, bool on) {
    const uint64_t key = name_key(database);
    const PoolsLock lock(segment().mutex);
    const std::span<DatabaseStateShm> states = database_states();
    auto found = std::ranges::find_if(states, [key](const DatabaseStateShm &state) { return state.key == key; });
    if (found == states.end()) {
        found = std::ranges::find_if(states, [](const DatabaseStateShm &state) { return state.flags == 0; });
    }
    if (found == states.end() && states.size() == kMaxFlaggedDatabases) {
        return !on;
    }
    DatabaseStateShm &state = states.data()[found - states.begin()];
    state.key = key;
    state.flags = on ? state.flags | flags : state.flags & ~flags;
    pools().databases += found == states.end() ? 1 : 0;
    pools().database_states_generation++;
    note_change();
    return true;
}

} // namespace pgbalancer
