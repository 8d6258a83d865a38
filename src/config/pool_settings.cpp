// pool_settings.cpp: which entries of databases and users apply to a client, and which value wins.
#include "config/config.h"

#include <algorithm>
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

} // namespace

void Config::index_entries() {
    databases_by_name = sorted_by_name(databases);
    users_by_name = sorted_by_name(users);
}

const DatabaseConfig *Config::find_database(std::string_view name) const {
    const DatabaseConfig *found = find_named(databases, databases_by_name, name);
    return found != nullptr ? found : find_named(databases, databases_by_name, kOtherDatabases);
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
            .client_idle_limit = role.client_idle_timeout.value_or(client_idle_limit)};
}

} // namespace pgbalancer
