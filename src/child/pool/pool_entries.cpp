// pool_entries.cpp: which Pool serves a database name, and what happens when a reload changes the name's entry.
//
// A Pool always leads to the same database. If its entry gets another host or database, the Pool is *replaced*: its
// connections are closed as they become free, and each session joins a new Pool when it next needs a connection.
#include "child/base/worker_state.h"
#include "child/pool/pool.h"
#include "child/session/serving_worker.h"
#include "common/text.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

namespace {

PoolTarget target_of(const Worker &worker, const std::string &name) {
    const Config &config = worker.config();
    const DatabaseConfig *entry = config.is_console(name) ? nullptr : config.find_database(name);
    if (entry == nullptr) {
        return {.database = name};
    }
    return {.database = entry->dbname.empty() ? name : entry->dbname,
            .hosts = entry->hostnames,
            .port = entry->hostnames.empty() ? uint16_t{0} : entry->port,
            .connect_query = entry->connect_query,
            .settings = entry->settings,
            .tls_version = entry->hostnames.empty() ? 0 : worker.connectors().plain_version()};
}

} // namespace

std::string PoolTarget::qualified(std::string_view name) const {
    std::string text(name);
    for (const std::string &host : hosts) {
        text.append("@").append(host_and_port(host, port));
    }
    return text;
}

Pool::Pool(std::string name, std::string user, PoolTarget target, Database &known, SharedState &shared, int worker,
           int row)
    : name_(std::move(name)), user_(std::move(user)), target_(std::move(target)), known_(known), row_(row),
      counters_(shared.pool_counters(worker, row)), places_(shared.pool_places(worker, row)),
      is_plain_(!target_.hosts.empty()), subpools_(is_plain_ ? 1 : static_cast<size_t>(shared.node_capacity()) + 1) {
    for (size_t i = 0; i < subpools_.size(); i++) {
        subpools_[i].pool = this;
        subpools_[i].node = i + 1 < subpools_.size() ? static_cast<int>(i) : is_plain_ ? kPlainNode : -1;
    }
}

void Pool::configure(const Config &config) {
    const DatabaseConfig *entry = config.find_database(name_);
    settings_ = config.pool_settings(name_, user_);
    limits_ = {.pool = static_cast<uint32_t>(settings_.pool_size),
               .database = static_cast<uint32_t>(settings_.max_db_connections),
               .user = static_cast<uint32_t>(settings_.max_user_connections)};
    if (config.is_console(name_)) {
        limits_ = {};
        settings_.min_pool_size = 0;
    }
    refuses_blocks_ = config.pool_mode_for(name_, user_) == PoolMode::statement;
    counts_prepared_ = config.counts_prepared_statements;
    has_forced_user_ = entry != nullptr && entry->user == user_;
    rotates_hosts_ = entry == nullptr || entry->load_balance_hosts == HostOrder::round_robin;
}

// Without rotation, all workers use the same host until it fails. The mark in shared memory includes the host's name,
// so that a changed list begins at its first host.
uint64_t Pool::host_mark(size_t index) const { return SharedState::name_key(target_.hosts[index]) + index; }

size_t Pool::working_host(const SharedState &shared) const {
    size_t index = target_.hosts.size() - 1;
    while (index > 0 && host_mark(index) != shared.pool_row(row_).working_host) {
        index--;
    }
    return index;
}

const std::string &Pool::next_host(SharedState &shared) {
    return target_
        .hosts[rotates_hosts_ ? shared.pool_row(row_).next_host++ % target_.hosts.size() : working_host(shared)];
}

void Pool::note_host_failed(SharedState &shared, const std::string &host) {
    if (const size_t index = working_host(shared); !rotates_hosts_ && !is_replaced_ && host == target_.hosts[index]) {
        shared.pool_row(row_).working_host = host_mark((index + 1) % target_.hosts.size());
    }
}

bool Pool::seeks_first_host(const SharedState &shared) const {
    return !rotates_hosts_ && target_.hosts.size() > 1 && shared.pool_total(row_, &PoolCountersShm::server_bytes) == 0;
}

Pool &Pools::find_or_make(const std::string &name, const std::string &user) {
    const PoolKey key(name, user, 0);
    if (const auto at = pools_.find(key); at != pools_.end()) {
        return *at->second;
    }
    SharedState &shared = worker_.shared();
    PoolTarget target = target_of(worker_, name);
    const std::string qualified = target.qualified(target.database);
    auto &known = databases_[qualified];
    if (known == nullptr) {
        known = std::make_unique<Database>(++last_database_, target.database, qualified, shared);
    }
    const int row = shared.join_pool(worker_.index(), name, user);
    auto pool = std::make_unique<Pool>(name, user, std::move(target), *known, shared, worker_.index(), row);
    pool->note_defaults_changed(shared.defaults_changed_us(user, pool->database()));
    pool->configure(worker_.config());
    pool->flags_ = shared.database_flags({}) | shared.database_flags(name);
    if (pool->limits().any()) {
        limited_.push_back(pool.get());
    }
    return *pools_.emplace(key, std::move(pool)).first->second;
}

// Removes unused pools and databases. Clients choose the names, so keeping all of them would take unlimited memory.
void Pools::forget_unused() {
    std::vector<int> left_rows;
    std::erase_if(pools_, [&](const auto &item) {
        const bool is_unused = item.second->unused() && !keeps_minimum(*item.second);
        if (is_unused) {
            left_rows.push_back(item.second->row());
            std::erase(limited_, item.second.get());
        }
        return is_unused;
    });
    if (left_rows.empty()) {
        return;
    }
    std::set<const Database *> used;
    for (const auto &[key, pool] : pools_) {
        used.insert(&pool->database_state());
        std::erase(left_rows, pool->row()); // a replaced pool shares its row with its successor
    }
    for (const int row : left_rows) {
        PoolPlacesShm &places = worker_.shared().pool_places(worker_.index(), row);
        places.lacks = PlaceLimit::none;
        places.has_pool = places.granted = false;
    }
    std::erase_if(databases_, [&used](const auto &item) { return !used.contains(item.second.get()); });
}

void Pools::apply_configuration() {
    const Config &config = worker_.config();
    check_after_ms_ = config.server_check_query ? config.server_check_delay.count() : INT64_MAX;
    std::vector<PoolKey> changed;
    limited_.clear();
    // A statement is counted when a connection first gets it, so the counting must begin with new connections.
    for_each_connection([&](ServerConnection &server) {
        if (config.counts_prepared_statements && !server.pool().counts_prepared_) {
            expire(server, "max_prepared_statements changed");
        }
    });
    for (const auto &[key, pool] : pools_) {
        pool->configure(config);
        const bool exists = config.has_database(pool->name()) || config.is_console(pool->name());
        if (!pool->is_replaced() && (!exists || target_of(worker_, pool->name()) != pool->target())) {
            changed.push_back(key);
        } else if (!pool->is_replaced() && pool->limits().any()) {
            limited_.push_back(pool.get());
        }
    }
    for (const PoolKey &key : changed) {
        auto moved = pools_.extract(key);
        moved.mapped()->is_replaced_ = true;
        std::get<2>(moved.key()) = ++replaced_pools_;
        pools_.insert(std::move(moved));
    }
    if (std::ranges::any_of(pools_, [](const auto &item) { return item.second->is_replaced(); })) {
        leave_replaced_pools();
    }
    for (const DatabaseConfig &entry : config.databases) {
        if (worker_.index() == 0 && !entry.user.empty() && entry.name != kOtherDatabases &&
            entry.min_pool_size.value_or(config.min_pool_size) > 0) {
            (void)find_or_make(entry.name, entry.user);
        }
    }
    for_each_subpool([this](Subpool &subpool) {
        subpool.place_retry_ms = 0;
        open_for(subpool);
    });
}

void Pools::leave_replaced_pools() {
    static_cast<ServingWorker &>(worker_).for_each_session([this](Session &session) {
        const Pool *pool = session.pool();
        if (pool != nullptr && pool->is_replaced() && !worker_.config().has_database(pool->name())) {
            session.end({"57P01", "terminating connection because the database was removed from the configuration"},
                        "database removed");
        }
    });
    for_each_connection([this](ServerConnection &server) {
        if (server.pool().is_replaced()) {
            replace(server);
        }
    });
    move_waiters_of_replaced_pools();
}

void Pools::move_waiters_of_replaced_pools() {
    has_misplaced_waiters_ = false;
    std::vector<Session *> waiters = take_waiters([](const Subpool &subpool) { return subpool.pool->is_replaced(); });
    for (Session *waiter : waiters) {
        waiter->change_pool(find_or_make(waiter->pool()->name(), waiter->pool()->user()));
    }
    reroute(waiters);
}

// -- PAUSE and SUSPEND of the console.

void Pools::refresh_database_flags() {
    SharedState &shared = worker_.shared();
    const uint64_t generation = shared.pools().database_states_generation;
    if (std::exchange(database_states_generation_, generation) == generation) {
        return;
    }
    const uint32_t of_all = shared.database_flags({});
    for (const auto &[key, pool] : pools_) {
        pool->flags_ = of_all | shared.database_flags(pool->name());
    }
    for_each_connection([this](ServerConnection &server) {
        if ((server.pool().flags_ & kDatabasePaused) != 0 && server.is_free()) {
            retire(server, "pause mode");
        }
    });
    release();
}

} // namespace pgbalancer
