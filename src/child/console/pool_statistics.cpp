#include "child/console/pool_statistics.h"

#include "child/base/worker_state.h"
#include "common/clock.h"
#include "common/log.h"
#include "common/text.h"
#include "shm/node_report.h"

#include <algorithm>
#include <map>
#include <tuple>

namespace pgbalancer {

namespace {

using PoolCounter = CounterShm PoolCountersShm::*;

constexpr PoolFigure kPoolFigures[] = {
    {"server_assignment_count", &PoolCountersShm::assignments},
    {"xact_count", &PoolCountersShm::transactions},
    {"query_count", &PoolCountersShm::queries},
    {"client_bytes", &PoolCountersShm::client_bytes},
    {"server_bytes", &PoolCountersShm::server_bytes},
    {"xact_time", &PoolCountersShm::transaction_ms, &PoolCountersShm::transactions},
    {"query_time", &PoolCountersShm::query_ms, &PoolCountersShm::queries},
    {"wait_time", &PoolCountersShm::wait_ms, &PoolCountersShm::assignments},
    {"ps_client_parse_count", &PoolCountersShm::client_parses},
    {"ps_server_parse_count", &PoolCountersShm::server_parses},
    {"ps_bind_count", &PoolCountersShm::binds},
    {"client_login_count", &PoolCountersShm::logins}, // from console_version 1.26 on
};

uint64_t value_in(const PoolTotals &totals, PoolCounter counter) {
    return totals[static_cast<size_t>(std::ranges::find(kPoolTotals, counter) - std::begin(kPoolTotals))];
}

void count_servers(const SharedState &shared, std::vector<PoolState> &by_row) {
    for (int worker = 0; worker < shared.worker_count(); worker++) {
        for (int slot = 0; slot < static_cast<int>(shared.used_slots(worker)); slot++) {
            ConnectionInfo info;
            ConnectionLease lease;
            if (shared.connection(worker, slot).read(info, lease) && static_cast<size_t>(info.pool) < by_row.size()) {
                PoolState &pool = by_row[static_cast<size_t>(info.pool)];
                pool.active_servers += lease.state == ConnectionState::active || lease.state == ConnectionState::pinned;
                pool.idle_servers += lease.state == ConnectionState::idle;
                pool.opening_servers += lease.state == ConnectionState::connecting;
            }
        }
    }
}

} // namespace

std::span<const PoolFigure> pool_figures(int console_version) {
    return std::span(kPoolFigures).first(std::size(kPoolFigures) - (console_version < 126 ? 1 : 0));
}

void PoolSums::add(const SharedState &shared, int row) {
    for (size_t i = 0; i < totals_.size(); i++) {
        const uint64_t older = shared.pool_row(row).older_totals[i];
        const uint64_t total = shared.pool_total(row, kPoolTotals[i]);
        totals_[i] += total;
        recent_[i] += total - std::min(older, total);
    }
}

uint64_t PoolSums::total(const PoolFigure &figure) const {
    return value_in(totals_, figure.counter) * (figure.per != nullptr ? 1000 : 1);
}

uint64_t PoolSums::average(const PoolFigure &figure, const SharedState &shared, int64_t now_ms) const {
    const auto passed_ms = static_cast<uint64_t>(std::max<int64_t>(now_ms - shared.pools().older_period_ms, 1000));
    const uint64_t divisor = figure.per != nullptr ? value_in(recent_, figure.per) : passed_ms;
    return divisor == 0 ? 0 : value_in(recent_, figure.counter) * 1000 / divisor;
}

std::vector<PoolState> read_pool_states(Worker &worker) {
    const SharedState &shared = worker.shared();
    const int64_t now_us = monotonic_now_us();
    std::vector<PoolState> pools(static_cast<size_t>(shared.pool_rows()));
    for (int row = 0; PoolState &pool : pools) {
        PoolName name;
        const bool has_name = shared.pool_row(row).name.read(name);
        pool.database = name.database.view();
        pool.user = name.user.view();
        pool.is_listed = has_name && shared.pool_row(row).listed &&
                         (shared.is_pool_used(row) || worker.config().has_database(pool.database));
        pool.clients = shared.pool_total(row, &PoolCountersShm::clients);
        pool.waiting = std::min(waiting_clients_of(shared, row), pool.clients);
        for (int each = 0; each < shared.worker_count() && pool.waiting > 0; each++) {
            const auto since_us = static_cast<int64_t>(shared.pool_counters(each, row).oldest_wait_us.load());
            pool.longest_wait_us = std::max(pool.longest_wait_us, since_us == 0 ? 0 : now_us - since_us);
        }
        pool.row = row++;
    }
    count_servers(shared, pools);
    std::ranges::sort(pools, {}, [](const PoolState &pool) { return std::tie(pool.database, pool.user); });
    return pools;
}

void PoolBookkeeper::tick() {
    PoolsShm &pools = worker_.shared().pools();
    if (pools.newer_period_ms == 0) {
        pools.older_period_ms = pools.newer_period_ms = worker_.now_ms();
    } else if (worker_.now_ms() - pools.newer_period_ms >= worker_.config().stats_period.count()) {
        end_period();
    }
    const int64_t autodb_ms = worker_.config().autodb_idle_timeout.count();
    if (worker_.config().pool_idle_timeout.count() > 0) {
        unlist_idle_pools();
    }
    if (autodb_ms > 0 && worker_.now_ms() - looked_ms_ >= autodb_ms / 100) {
        looked_ms_ = worker_.now_ms();
        unlist_idle_databases();
    }
}

void PoolBookkeeper::end_period() {
    const SharedState &shared = worker_.shared();
    PoolSums all;
    for (int row = 0; row < shared.pool_rows(); row++) {
        PoolRowShm &pool = shared.pool_row(row);
        for (size_t i = 0; i < std::size(kPoolTotals); i++) {
            pool.older_totals[i] = pool.newer_totals[i].exchange(shared.pool_total(row, kPoolTotals[i]));
        }
        all.add(shared, row);
    }
    shared.pools().older_period_ms = shared.pools().newer_period_ms.exchange(worker_.now_ms());
    if (worker_.config().log_stats) {
        const auto average = [&](PoolCounter counter) {
            return all.average(*std::ranges::find(kPoolFigures, counter, &PoolFigure::counter), shared,
                               worker_.now_ms());
        };
        using C = PoolCountersShm;
        const bool has_logins = pool_figures(worker_.config().console_version).size() == std::size(kPoolFigures);
        log_at(LogLevel::log,
               "stats: {} xacts/s, {} queries/s, {} client parses/s, {} server parses/s, {} binds/s, {}in {} B/s, "
               "out {} B/s, xact {} us, query {} us, wait {} us",
               average(&C::transactions), average(&C::queries), average(&C::client_parses), average(&C::server_parses),
               average(&C::binds), has_logins ? fmt::format("{} client logins/s, ", average(&C::logins)) : "",
               average(&C::client_bytes), average(&C::server_bytes), average(&C::transaction_ms), average(&C::query_ms),
               average(&C::wait_ms));
    }
}

void PoolBookkeeper::note_uses() {
    const SharedState &shared = worker_.shared();
    last_uses_.resize(static_cast<size_t>(shared.pool_rows()));
    for (size_t i = 0; i < last_uses_.size(); i++) {
        const auto row = static_cast<int>(i);
        const uint64_t logins = shared.pool_total(row, &PoolCountersShm::logins);
        LastUse &use = last_uses_[i];
        if (use.time_ms == 0 || use.logins != logins || !shared.pool_row(row).listed || shared.is_pool_used(row)) {
            use = {worker_.now_ms(), logins};
        }
    }
}

// For autodb_idle_timeout. As in pgbouncer, all pools of the database must be unused, and a paused database stays.
void PoolBookkeeper::unlist_idle_databases() {
    const SharedState &shared = worker_.shared();
    const Config &config = worker_.config();
    note_uses();
    std::map<uint64_t, int64_t> used_ms; // by database
    for (size_t row = 0; row < last_uses_.size(); row++) {
        if (const PoolRowShm &pool = shared.pool_row(static_cast<int>(row)); pool.listed) {
            int64_t &latest_ms = used_ms[pool.database_key];
            latest_ms = std::max(latest_ms, last_uses_[row].time_ms);
        }
    }
    for (int row = 0; row < std::ssize(last_uses_); row++) {
        const auto used = used_ms.find(shared.pool_row(row).database_key);
        PoolName name;
        if (used == used_ms.end() || worker_.now_ms() - used->second < config.autodb_idle_timeout.count() ||
            !shared.pool_row(row).name.read(name)) {
            continue;
        }
        const std::string_view database = name.database.view();
        const DatabaseConfig *entry = config.find_database(database);
        if ((entry == nullptr || entry->name == kOtherDatabases) && !config.is_console(database) &&
            shared.hold(database) == 0) {
            shared.unlist_pool(row);
        }
    }
}

void PoolBookkeeper::unlist_idle_pools() {
    const SharedState &shared = worker_.shared();
    const Config &config = worker_.config();
    note_uses();
    for (int row = 0; row < std::ssize(last_uses_); row++) {
        LastUse &use = last_uses_[static_cast<size_t>(row)];
        const int64_t age_ms = worker_.now_ms() - use.time_ms;
        PoolName name;
        if (age_ms < config.pool_idle_timeout.count() || !shared.pool_row(row).name.read(name)) {
            continue;
        }
        const std::string database(name.database.view());
        const std::string user(name.user.view());
        const DatabaseConfig *entry = config.find_database(database);
        const bool keeps_minimum =
            entry != nullptr && !entry->user.empty() && config.pool_settings(database, user).min_pool_size > 0;
        if (keeps_minimum || config.is_console(database)) {
            use.time_ms = worker_.now_ms();
        } else if (shared.unlist_pool(row)) {
            log_at(LogLevel::log, "cleaning up idle pool for user {} on db {} because: pool idle timeout (age= {}s)",
                   printable(user), printable(database), age_ms / 1000);
        }
    }
}

} // namespace pgbalancer
