// pool_settings.cpp: which entries of databases and users apply to a client, and which value wins.
#include "config/config.h"
#include "config/pool_capacity.h"

#include <algorithm>
#include <fmt/core.h>
#include <numeric>

namespace pgbalancer {

namespace {

int first_limit(int own, int general) { return own != 0 ? own : general; }

template <class Entry> std::vector<uint32_t> sorted_by_name(const std::vector<Entry> &entries) {
    std::vector<uint32_t> index(entries.size());
    std::iota(index.begin(), index.end(), 0);
    std::ranges::stable_sort(index, {}, [&](uint32_t i) { return std::string_view(entries[i].name); });
    return index;
}

template <class Entry>
const Entry *find_named(const std::vector<Entry> &entries, const std::vector<uint32_t> &index, std::string_view name) {
    if (index.size() != entries.size()) { // a Config that was not loaded
        const auto found = std::ranges::find(entries, name, &Entry::name);
        return found != entries.end() ? &*found : nullptr;
    }
    const auto found =
        std::ranges::lower_bound(index, name, {}, [&](uint32_t i) { return std::string_view(entries[i].name); });
    return found != index.end() && entries[*found].name == name ? &entries[*found] : nullptr;
}

// The server connections that an entry's pools can have together; 0 = any number. With `assumes_one_pool`, the result
// is an estimate for an entry that can have a pool for each of any number of users or names.
int64_t connections_of(const Config &config, const DatabaseConfig &entry, bool assumes_one_pool) {
    const PoolSettings limits = config.pool_settings(entry.name, entry.user);
    if (entry.name == kOtherDatabases && !assumes_one_pool) {
        return 0;
    }
    const bool has_size = limits.pool_size != 0 && (assumes_one_pool || !entry.user.empty());
    const int size = has_size ? limits.pool_size + limits.reserve_pool_size : limits.max_db_connections;
    return limits.max_db_connections == 0 ? size : std::min(size, limits.max_db_connections);
}

} // namespace

void Config::index_entries() {
    databases_by_name = sorted_by_name(databases);
    users_by_name = sorted_by_name(users);
}

const DatabaseConfig *Config::find_database(std::string_view name) const {
    const DatabaseConfig *found = find_named(databases, databases_by_name, name);
    return found != nullptr ? found : find_named(databases, databases_by_name, kOtherDatabases);
}

const DatabaseConfig *Config::entry_that_hides_others() const {
    if (pgbouncer_pools || find_database(kOtherDatabases) != nullptr) {
        return nullptr;
    }
    const auto found = std::ranges::find_if(databases, [](const DatabaseConfig &entry) {
        return !entry.name.empty() && entry.hostnames.empty() && entry.dbname.empty() &&
               (entry.pool_size || entry.min_pool_size || entry.reserve_pool_size || entry.pool_mode ||
                entry.session_state || entry.query_wait_timeout || entry.server_lifetime ||
                entry.max_connections != 0 || entry.max_client_connections != 0 || entry.read_your_writes ||
                entry.target);
    });
    return found != databases.end() ? &*found : nullptr;
}

const UserConfig *Config::find_user(std::string_view name) const { return find_named(users, users_by_name, name); }

PoolMode Config::pool_mode_for(const std::string &database, const std::string &user) const {
    if (const UserConfig *entry = find_user(user); entry != nullptr && entry->pool_mode) {
        return *entry->pool_mode;
    }
    for (const auto &[name, mode] : user_pool_mode) {
        if (name == user) {
            return mode;
        }
    }
    if (const DatabaseConfig *entry = find_database(database); entry != nullptr && entry->pool_mode) {
        return *entry->pool_mode;
    }
    for (const auto &[name, mode] : database_pool_mode) {
        if (name == database) {
            return mode;
        }
    }
    return pool_mode;
}

SessionState Config::session_state_for(const std::string &database, const std::string &user) const {
    if (const UserConfig *entry = find_user(user); entry != nullptr && entry->session_state) {
        return *entry->session_state;
    }
    const DatabaseConfig *entry = find_database(database);
    return entry != nullptr ? entry->session_state.value_or(session_state) : session_state;
}

const std::string &Config::server_user_for(const std::string &database, const std::string &user) const {
    if (const DatabaseConfig *entry = find_database(database); entry != nullptr && !entry->user.empty()) {
        return entry->user;
    }
    for (const ServerUserEntry &entry : server_user_map) {
        if ((entry.database.empty() || entry.database == database) && (entry.user.empty() || entry.user == user)) {
            return entry.server_user;
        }
    }
    return user;
}

PoolSettings Config::pool_settings(const std::string &database, const std::string &user) const {
    const DatabaseConfig no_database;
    const UserConfig no_user;
    const DatabaseConfig *found_database = find_database(database);
    const UserConfig *found_user = find_user(user);
    const DatabaseConfig &entry = found_database != nullptr ? *found_database : no_database;
    const UserConfig &role = found_user != nullptr ? *found_user : no_user;
    const ReadYourWrites freshness = role.read_your_writes.value_or(entry.read_your_writes.value_or(read_your_writes));
    return {.pool_size = role.pool_size.value_or(entry.pool_size.value_or(default_pool_size)),
            .min_pool_size = entry.min_pool_size.value_or(min_pool_size),
            .reserve_pool_size = role.reserve_pool_size.value_or(entry.reserve_pool_size.value_or(reserve_pool_size)),
            .max_db_connections = first_limit(entry.max_connections, max_db_connections),
            .max_user_connections = first_limit(role.max_connections, max_user_connections),
            .max_db_client_connections = first_limit(entry.max_client_connections, max_db_client_connections),
            .max_user_client_connections = first_limit(role.max_client_connections, max_user_client_connections),
            .connection_max_age = entry.server_lifetime.value_or(connection_max_age),
            .query_wait_timeout =
                role.query_wait_timeout.value_or(entry.query_wait_timeout.value_or(query_wait_timeout)),
            .query_timeout = role.query_timeout.value_or(query_timeout),
            .transaction_timeout = role.transaction_timeout.value_or(transaction_timeout),
            .idle_transaction_timeout = role.idle_transaction_timeout.value_or(idle_transaction_timeout),
            .client_idle_limit = role.client_idle_timeout.value_or(client_idle_limit),
            .strict_reads = freshness == ReadYourWrites::strict,
            .stale_reads = freshness == ReadYourWrites::off,
            .target = role.target.value_or(entry.target.value_or(SessionTarget::primary))};
}

// A worker with only a few server connections waits for them most of the time.
// Without pgbouncer_pools, fewer workers also mean fewer connections (max_pool), so only certain limits count.
int Config::useful_workers(int cores) const {
    constexpr int64_t kConnectionsPerWorker = 4;
    const int64_t clients = max_client_conn;
    const auto or_any = [clients](int64_t limit) { return limit == 0 ? clients : limit; };
    int64_t connections = databases.empty() ? or_any(pgbouncer_pools ? default_pool_size : 0) : 0;
    for (const DatabaseConfig &entry : databases) {
        connections += or_any(connections_of(*this, entry, pgbouncer_pools));
    }
    for (const UserConfig &user : users) {
        connections += pgbouncer_pools && user.pool_size ? or_any(*user.pool_size) : 0;
    }
    const int64_t per_worker = std::min<int64_t>(kConnectionsPerWorker, max_pool);
    return static_cast<int>(
        std::clamp<int64_t>((std::min(connections, clients) + per_worker - 1) / per_worker, 1, cores));
}

LimitParameters limit_parameters(const Config &config, const DatabaseConfig *database, const UserConfig *user,
                                 std::string_view ini_prefix) {
    const auto of_entry = [&](const char *name, int id, const char *in_ini) {
        return config.is_ini ? fmt::format("{}{}", ini_prefix, in_ini) : fmt::format("{}{}", name, id);
    };
    LimitParameters names{"default_pool_size", "max_db_connections", "max_user_connections"};
    if (user != nullptr && user->pool_size) {
        names.pool_size = of_entry("user_pool_size", user->id, "pool_size");
    } else if (database != nullptr && database->pool_size) {
        names.pool_size = of_entry("database_pool_size", database->id, "pool_size");
    }
    if (database != nullptr && database->max_connections != 0) {
        names.max_db_connections = of_entry("database_max_connections", database->id, "max_db_connections");
    }
    if (user != nullptr && user->max_connections != 0) {
        names.max_user_connections = of_entry("user_max_connections", user->id, "max_user_connections");
    }
    return names;
}

int64_t pool_capacity(const Config &config) {
    const int64_t of_workers = int64_t{config.num_init_children} * config.max_pool;
    const std::vector<DatabaseConfig> any_database(1);
    int64_t total = 0;
    for (const DatabaseConfig &entry : config.databases.empty() ? any_database : config.databases) {
        const int64_t size = connections_of(config, entry, true);
        total += !entry.hostnames.empty() ? 0 : size == 0 ? of_workers : size;
    }
    return std::min({total, of_workers, int64_t{config.max_client_conn}});
}

int pool_share(int max_connections, size_t others) {
    const int share = (max_connections - kConnectionsKeptFree) / static_cast<int>(others + 1);
    return std::max(share - (others == 0 ? 0 : kMonitoringConnections), 1);
}

std::optional<PoolExcess> find_pool_excess(const Config &config, int max_connections, std::span<const int64_t> others) {
    const int room = pool_share(max_connections, others.size());
    const int64_t beside = others.empty() ? 0
                                          : std::accumulate(others.begin(), others.end(),
                                                            int64_t{kMonitoringConnections} * (std::ssize(others) + 1));
    const auto excess = [&](int64_t connections, const std::string &parameter, int value) {
        value = std::max(value, 1);
        std::string text =
            parameter.empty()
                ? fmt::format("the pools fit, and max_connections is {}", max_connections)
                : fmt::format("the pools are set to {} server connections, but max_connections is {}; set {} "
                              "to {}, or raise max_connections",
                              connections, max_connections, parameter, value);
        if (!others.empty()) {
            text = fmt::format("{} pgbalancers together can open {} server connections, so give each at most {} "
                               "pooled ones; here, {}",
                               others.size() + 1, connections + beside, room, text);
        }
        return PoolExcess{connections + beside, parameter, value, std::move(text)};
    };
    const std::vector<DatabaseConfig> any_database(1);
    std::optional<PoolExcess> of_one_pool;
    int entries = 0;
    for (const DatabaseConfig &entry : config.databases.empty() ? any_database : config.databases) {
        if (entry.hostnames.empty()) {
            const int64_t size = connections_of(config, entry, true);
            entries++;
            if (size > max_connections) {
                const int reserve = config.pool_settings(entry.name, entry.user).reserve_pool_size;
                of_one_pool = excess(size, limit_parameters(config, &entry, config.find_user(entry.user)).pool_size,
                                     room - reserve);
            }
        }
    }
    for (const UserConfig &user : config.users) {
        if (const int size = user.pool_size.value_or(0); size > max_connections && entries > 0) {
            of_one_pool = excess(size, limit_parameters(config, nullptr, &user).pool_size, room);
        }
    }
    const int64_t total = pool_capacity(config);
    if (of_one_pool || total + beside <= max_connections) {
        return of_one_pool;
    }
    return total <= room                      ? excess(total, "", 0)
           : config.pgbouncer_pools           ? excess(total, "max_db_connections", room / entries)
           : config.num_init_children <= room ? excess(total, "max_pool", room / config.num_init_children)
                                              : excess(total, "num_init_children", room / config.max_pool);
}

} // namespace pgbalancer
