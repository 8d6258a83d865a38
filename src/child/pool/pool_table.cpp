#include "child/pool/pool_table.h"

#include "child/base/worker_state.h"

#include <algorithm>
#include <set>
#include <utility>

namespace pgbalancer {

namespace {

PoolTarget entry_target_of(const Worker &worker, const std::string &name) {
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

PoolTarget target_of(const Worker &worker, const std::string &name, SessionTarget sessions) {
    PoolTarget target = entry_target_of(worker, name);
    if (sessions != SessionTarget::primary && target.hosts.empty()) {
        target.sessions = sessions;
        // For the primary, and for a standby that is promoted. A startup setting survives RESET ALL.
        target.settings.emplace_back("default_transaction_read_only", "on");
    }
    return target;
}

// Plain servers and the console have no standbys.
SessionTarget sessions_of(const Config &config, const std::string &name, const std::string &user,
                          std::optional<SessionTarget> wanted) {
    const DatabaseConfig *entry = config.find_database(name);
    if (config.is_console(name) || (entry != nullptr && !entry->hostnames.empty())) {
        return SessionTarget::primary;
    }
    return wanted ? *wanted : config.pool_settings(name, user).target;
}

// As in pgbouncer, open sessions follow their entry to another server user. The former user's password is gone.
const std::string &current_user_of(const Config &config, const std::string &name, const std::string &user) {
    const DatabaseConfig *entry =
        config.pgbouncer_pools && !config.is_console(name) ? config.find_database(name) : nullptr;
    return entry != nullptr && !entry->user.empty() ? entry->user : user;
}

} // namespace

Pool &PoolTable::find_or_make(const std::string &name, const std::string &user, std::optional<SessionTarget> sessions) {
    if (const std::string &current = current_user_of(worker_.config(), name, user); current != user) {
        return find_or_make(name, current, sessions);
    }
    sessions = sessions_of(worker_.config(), name, user, sessions);
    const PoolKey key(name, user, 0, *sessions);
    if (const auto at = pools_.find(key); at != pools_.end()) {
        return *at->second;
    }
    SharedState &shared = worker_.shared();
    PoolTarget target = target_of(worker_, name, *sessions);
    // Standby sessions read the catalog at their own servers. That may lag, so it must not route other sessions' reads.
    const std::string qualified =
        target.qualified(target.database) + (sessions == SessionTarget::primary ? "" : "@standbys");
    auto &known = databases_[qualified];
    if (known == nullptr) {
        known = std::make_unique<Database>(++last_database_, target.database, qualified, shared);
    }
    const int row = shared.join_pool(worker_.index(), name, user);
    auto pool = std::make_unique<Pool>(name, user, std::move(target), *known, shared, worker_.index(), row);
    pool->note_defaults_changed(shared.defaults_changed_us(user, pool->database()));
    pool->configure(worker_.config());
    pool->database_hold_ = shared.hold_of(name) & kConsoleHolds;
    return *pools_.emplace(key, std::move(pool)).first->second;
}

// Removes unused pools and databases. Clients choose the names, so keeping all of them would take unlimited memory.
void PoolTable::forget_unused(const std::function<bool(Pool &)> &must_stay) {
    std::set<int> left_rows;
    std::erase_if(pools_, [&](const auto &item) {
        const bool is_unused = item.second->unused() && !must_stay(*item.second);
        if (is_unused) {
            left_rows.insert(item.second->row());
        }
        return is_unused;
    });
    if (left_rows.empty()) {
        return;
    }
    std::set<const Database *> used;
    for (const auto &[key, pool] : pools_) {
        used.insert(&pool->database_state());
        left_rows.erase(pool->row()); // a replaced pool shares its row with its successor
    }
    for (const int row : left_rows) {
        worker_.shared().pool_places(worker_.index(), row).has_pool = false;
    }
    std::erase_if(databases_, [&used](const auto &item) { return !used.contains(item.second.get()); });
}

void PoolTable::apply_configuration() {
    const Config &config = worker_.config();
    std::vector<PoolKey> changed;
    minimum_entries_.clear();
    for (const auto &[key, pool] : pools_) {
        pool->configure(config);
        const bool exists = config.has_database(pool->name()) || config.is_console(pool->name());
        if (!pool->is_replaced() &&
            (!exists || target_of(worker_, pool->name(), pool->target().sessions) != pool->target() ||
             current_user_of(config, pool->name(), pool->user()) != pool->user())) {
            changed.push_back(key);
        }
    }
    for (const PoolKey &key : changed) {
        auto moved = pools_.extract(key);
        moved.mapped()->is_replaced_ = true;
        std::get<2>(moved.key()) = ++replaced_pools_;
        pools_.insert(std::move(moved));
    }
    for (const DatabaseConfig &entry : config.databases) {
        if (worker_.index() == 0 && !entry.user.empty() && entry.name != kOtherDatabases &&
            entry.min_pool_size.value_or(config.min_pool_size) > 0) {
            minimum_entries_.emplace_back(entry.name, entry.user);
        }
    }
}

bool PoolTable::keeps_minimum(const Pool &pool) const {
    return pool.settings().min_pool_size > 0 && !pool.is_replaced() &&
           (pool.sessions_ > 0 || (worker_.index() == 0 && pool.has_forced_user()));
}

// The first worker keeps the minimum of the entries with a forced user. It looks at some of them in each tick, and
// makes a Pool only if that can get a connection. So entries without a connection cost neither time nor memory.
void PoolTable::make_minimum_pools(Places &places) {
    constexpr size_t kEntriesPerTick = 100;
    const Config &config = worker_.config();
    for (size_t left = std::min(minimum_entries_.size(), kEntriesPerTick);
         left > 0 && pools_.size() < kSparePoolRows / 2; left--) {
        const auto &[name, user] = minimum_entries_[next_minimum_++ % minimum_entries_.size()];
        const auto most = static_cast<uint32_t>(config.pool_settings(name, user).max_user_connections);
        if (most == 0 || places.recent_count(PlaceLimit::user, SharedState::name_key(user)) < most) {
            (void)find_or_make(name, user);
        }
    }
}

} // namespace pgbalancer
