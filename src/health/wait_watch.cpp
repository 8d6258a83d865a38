#include "health/wait_watch.h"

#include "common/clock.h"
#include "failover/forecast.h"

#include <algorithm>
#include <fmt/format.h>
#include <set>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

constexpr auto kWaitCheckPeriod = 500ms;
// A pool is in trouble from the first wait of kLongWaitMs until its longest wait is below half of that. The trouble is
// explained when it has lasted for kLastingTroubleMs, so a burst of clients is not reported.
constexpr int64_t kLongWaitMs = 500;
constexpr int64_t kLastingTroubleMs = 900;
// A limit still counts for this long after it was seen, because a connection that is replaced leaves a short gap.
constexpr int64_t kLimitLastsMs = 1500;
constexpr int64_t kShutOutMs = 10000;     // see is_shut_out(); a successful login ends it sooner
constexpr int64_t kSilentWorkerMs = 1200; // without a tick

bool is_about_connections(QueueLimit limit) { return limit >= QueueLimit::max_pool; }

} // namespace

WaitWatch::WaitWatch(EventLoop &loop, SharedState &shared, const AddressBook &addresses, const Config &config)
    : loop_(loop), shared_(shared), addresses_(addresses), config_(config) {
    period_.arm<&WaitWatch::check>(loop_, kWaitCheckPeriod, this, true);
    now_ms_ = monotonic_now_us() / 1000;
    publish(); // replaces what an earlier health process has left
}

void WaitWatch::check() {
    now_ms_ = monotonic_now_us() / 1000;
    watch_primary();
    find_troubles();
    form_queues();
    ask_servers();
    publish();
}

bool WaitWatch::lacks_primary() const {
    NodeSnapshot node;
    return (shared_.hold() & kHoldReasons & ~uint64_t{kHoldPause}) != 0 || !accepts_writes(shared_) ||
           !shared_.read_node(shared_.primary_node(), node) || !node.is_used();
}

// Notes when the primary was lost: at its first failed health check, if it has failed any. Sleep is no loss.
void WaitWatch::watch_primary() {
    if (!lacks_primary() || (shared_.hold() & kHoldSleep) != 0) {
        primary_lost_ms_ = 0;
    } else if (primary_lost_ms_ == 0) {
        NodeObservation seen;
        const int node = forecast_failover(shared_, config_).primary;
        const bool has_failed =
            node >= 0 && shared_.read_observation(node, seen) && seen.silent_since_monotonic_us != 0;
        primary_lost_ms_ = has_failed ? seen.silent_since_monotonic_us / 1000 : now_ms_;
    }
    waiting_logins_ = 0;
    for (int worker = 0; worker < shared_.worker_count() && primary_lost_ms_ != 0; worker++) {
        waiting_logins_ += shared_.worker(worker).counters.waiting_logins;
    }
    logins_wait_ms_ = waiting_logins_ == 0 ? 0 : logins_wait_ms_ != 0 ? logins_wait_ms_ : now_ms_;
}

void WaitWatch::find_troubles() {
    std::map<int, Trouble> found;
    bool has_waiters = false;
    for (int worker = 0; worker < shared_.worker_count(); worker++) {
        has_waiters = has_waiters || shared_.worker(worker).counters.waiting > 0;
    }
    for (int row = 0; row < shared_.pool_rows(); row++) {
        int64_t since_ms = now_ms_;
        for (int worker = 0; has_waiters && worker < shared_.worker_count(); worker++) {
            const PoolCountersShm &counters = shared_.pool_counters(worker, row);
            if (const auto oldest_us = static_cast<int64_t>(counters.oldest_wait_us.load());
                oldest_us != 0 && counters.waiting > 0) {
                since_ms = std::min(since_ms, oldest_us / 1000);
            }
        }
        const bool shut_out = is_shut_out(row);
        const bool is_known = troubles_.contains(row);
        if (shut_out || now_ms_ - since_ms >= (is_known ? kLongWaitMs / 2 : kLongWaitMs)) {
            found[row] = is_known ? troubles_[row] : Trouble{.since_ms = since_ms, .noticed_ms = now_ms_};
            found[row].is_shut_out = shut_out;
        }
    }
    troubles_ = std::move(found);
    read_connections();
    for (auto &[row, trouble] : troubles_) {
        const QueueLimit limit = limit_of(row);
        if (limit != QueueLimit::unknown || now_ms_ - trouble.limit_ms >= kLimitLastsMs) {
            trouble.limit = limit;
            trouble.limit_ms = now_ms_;
        }
    }
}

// Whether a full server has refused the pool's first connection. New clients then get an error instead of waiting.
// CONNECTION LIMIT 0 does not count, because it is meant to keep clients out.
bool WaitWatch::is_shut_out(int row) const {
    const PoolWaitShm &refusal = shared_.pool_wait(row);
    if (refusal.refused_ms == 0 || now_ms_ - refusal.refused_ms >= kShutOutMs ||
        (refusal.refusing_node != kPlainNode && refusal.refusing_node != shared_.primary_node())) {
        return false;
    }
    const auto lists = [](const NameKeysShm &keys, uint64_t wanted) {
        return std::ranges::any_of(keys, [wanted](const auto &key) { return key == wanted; });
    };
    const PoolRowShm &pool = shared_.pool_row(row);
    const bool is_closed =
        lists(shared_.closed_roles(), pool.user_key) || lists(shared_.closed_databases(), pool.database_key);
    return !is_closed && (shared_.places_of(row) == 0 || (troubles_.contains(row) && troubles_.at(row).is_shut_out));
}

void WaitWatch::read_connections() {
    connections_.clear();
    workers_.assign(static_cast<size_t>(shared_.worker_count()), {});
    for (int worker = 0; worker < shared_.worker_count() && !troubles_.empty(); worker++) {
        WorkerSlots &slots = workers_[static_cast<size_t>(worker)];
        int64_t last_tick_ms = 0;
        for (int slot = 0; slot < static_cast<int>(shared_.max_pool()); slot++) {
            const ConnectionSlotShm &published = shared_.connection(worker, slot);
            ConnectionInfo info;
            ConnectionLease lease;
            if (!published.read(info, lease) || lease.state == ConnectionState::connecting) {
                continue;
            }
            slots.open++;
            HeldConnection &held = connections_.emplace_back();
            held = {.worker = worker,
                    .node = info.node,
                    .row = info.pool,
                    .pid = info.server_pid,
                    .database = std::string(info.database.view()),
                    .user = std::string(info.user.view())};
            const bool is_leased = lease.state == ConnectionState::active || lease.state == ConnectionState::pinned;
            if (ConnectionUse use; is_leased && published.read(use)) {
                last_tick_ms = std::max(last_tick_ms, use.seen_ms);
                slots.leased++;
                held.session = use.session;
                held.application = info.application_name.view();
                held.address = info.client_address.view();
                held.pin_reason = lease.state == ConnectionState::pinned ? info.pinned_reason.view() : "";
                held.is_running = use.is_running;
                held.in_transaction = use.in_transaction;
                held.held_ms = now_ms_ - use.leased_ms;
                held.state_ms = now_ms_ - use.since_ms;
            }
        }
        slots.is_silent = last_tick_ms != 0 && now_ms_ - last_tick_ms >= kSilentWorkerMs;
    }
}

PoolName WaitWatch::name_of_pool(int row) const {
    PoolName name;
    (void)shared_.pool_row(row).name.read(name);
    return name;
}

bool WaitWatch::is_plain(const std::string &database) const {
    const DatabaseConfig *entry = config_.find_database(database);
    return entry != nullptr && !entry->hostnames.empty();
}

// Returns what stops the pool's clients now.
QueueLimit WaitWatch::limit_of(int row) const {
    const std::string database(name_of_pool(row).database.view());
    const uint64_t hold = shared_.hold() & kHoldReasons;
    const int primary = is_plain(database) ? kPlainNode : shared_.primary_node();
    if ((hold & kHoldPause) != 0) {
        return QueueLimit::pause;
    }
    if (((shared_.database_flags(database) | shared_.database_flags({})) & (kDatabasePaused | kDatabaseSuspended)) !=
        0) {
        return QueueLimit::database_pause;
    }
    if (primary != kPlainNode && lacks_primary()) {
        return QueueLimit::primary;
    }
    const PoolWaitShm &refusal = shared_.pool_wait(row);
    if (troubles_.at(row).is_shut_out ||
        (now_ms_ - refusal.refused_ms < kLimitLastsMs && refusal.refusing_node == primary)) {
        return QueueLimit::server;
    }
    QueueLimit found = QueueLimit::unknown;
    for (int worker = 0; worker < shared_.worker_count(); worker++) {
        const WorkerSlots &slots = workers_[static_cast<size_t>(worker)];
        const PlaceLimit lacks = shared_.pool_places(worker, row).lacks;
        if (shared_.pool_counters(worker, row).waiting == 0) {
            continue;
        }
        if (slots.is_silent) {
            return QueueLimit::silent_worker;
        }
        found = std::max(found, lacks == PlaceLimit::pool          ? QueueLimit::pool_size
                                : lacks == PlaceLimit::database    ? QueueLimit::database_connections
                                : lacks == PlaceLimit::user        ? QueueLimit::user_connections
                                : slots.open >= shared_.max_pool() ? QueueLimit::max_pool
                                                                   : QueueLimit::unknown);
    }
    return found;
}

// Groups the pools that are stopped by the same limit, and keeps the longest queues.
void WaitWatch::form_queues() {
    std::map<std::tuple<QueueLimit, uint64_t, uint64_t>, std::vector<std::pair<uint64_t, int>>> groups;
    for (const auto &[row, trouble] : troubles_) {
        if (now_ms_ - trouble.noticed_ms < kLastingTroubleMs) {
            continue;
        }
        const QueueLimit limit = trouble.limit;
        const bool is_own = limit == QueueLimit::pool_size || limit == QueueLimit::unknown;
        const bool at_server = limit == QueueLimit::server;
        const PoolWaitShm &refusal = shared_.pool_wait(row);
        const bool by_database =
            is_own || limit == QueueLimit::database_connections || limit == QueueLimit::database_pause ||
            (at_server && (refusal.limit == ServerLimit::database || refusal.refusing_node == kPlainNode));
        const bool by_user =
            is_own || limit == QueueLimit::user_connections || (at_server && refusal.limit == ServerLimit::role);
        const PoolRowShm &pool = shared_.pool_row(row);
        groups[{limit, by_database ? pool.database_key.load() : 0, by_user ? pool.user_key.load() : 0}].emplace_back(
            waiting_in(row), row);
    }
    queues_.clear();
    for (auto &[key, pools] : groups) {
        std::ranges::sort(pools, std::greater());
        Queue &queue = queues_.emplace_back();
        queue.limit = std::get<QueueLimit>(key);
        for (const auto &[queued, row] : pools) {
            queue.queued += queued;
            queue.rows.push_back(row);
        }
    }
    std::ranges::stable_sort(queues_, std::greater(), &Queue::queued);
    queues_.resize(std::min(queues_.size(), shared_.waits().explanations.size()));
}

void WaitWatch::ask_servers() {
    const bool has_queue = std::ranges::any_of(queues_, [](const Queue &queue) {
        return is_about_connections(queue.limit) || queue.limit == QueueLimit::unknown;
    });
    std::set<int> nodes;
    if (has_queue) {
        nodes.insert(shared_.primary_node());
        for (const HeldConnection &held : connections_) {
            nodes.insert(held.node);
        }
    }
    // A node that a reload has added may not be in this process's configuration yet.
    std::erase_if(nodes, [this](int node) { return node < 0 || node >= std::ssize(config_.backends); });
    std::erase_if(servers_, [&nodes](const auto &server) { return !nodes.contains(server.first); });
    for (const int node : nodes) {
        const auto on_done = [this] { answered_.arm<&WaitWatch::publish>(loop_, 0ms, this); };
        ActivityQuery &query = servers_.try_emplace(node, loop_, on_done).first->second;
        const BackendConfig &backend = config_.backends[static_cast<size_t>(node)];
        query.activity.id = backend.id;
        query.activity.host = backend.hostname;
        query.activity.port = backend.port;
        if (NodeLogins logins; shared_.read_logins(node, logins) && !config_.cluster_admin_user.empty() &&
                               logins.of(LoginPurpose::operations).state == LoginVerdict::accepted) {
            query.ask(addresses_.target(node, backend, admin_login(config_))); // a superuser gets into a full server
        } else if (const auto target = addresses_.monitoring_target(node, config_)) {
            query.ask(*target);
        } else {
            query.activity.is_silent = false;
            query.activity.unknown = "health_check_user is not set";
        }
        if (NodeObservation seen; !query.activity.unknown.empty() && shared_.read_observation(node, seen) &&
                                  seen.silent_since_monotonic_us != 0) {
            query.activity.is_silent = true;
        }
    }
}

// Waits for the servers' answers, so that they and the connections are of the same moment. A silent server is not
// awaited.
void WaitWatch::publish() {
    if (std::ranges::any_of(servers_, [](const auto &server) {
            return server.second.is_busy() && !server.second.activity.is_silent;
        })) {
        return;
    }
    if (!servers_.empty()) {
        now_ms_ = monotonic_now_us() / 1000;
        read_connections();
    }
    WaitsShm &waits = shared_.waits();
    std::vector<int> rows;
    uint8_t count = 0;
    if (logins_wait_ms_ != 0 && now_ms_ - logins_wait_ms_ >= kLastingTroubleMs &&
        std::ranges::count(queues_, QueueLimit::primary, &Queue::limit) == 0) {
        waits.explanations[count++].write(explain_logins());
    }
    for (const Queue &queue : queues_) {
        if (count == waits.explanations.size()) {
            break;
        }
        const WaitExplanation explanation = explain(queue);
        if (explanation.queued == 0 &&
            (queue.limit != QueueLimit::server || !troubles_.at(queue.rows.front()).is_shut_out)) {
            continue; // the clients were served while the server was asked
        }
        waits.explanations[count].write(explanation);
        for (const int row : queue.rows) {
            shared_.pool_wait(row).explanation = count;
            shared_.pool_wait(row).explained_ms = now_ms_;
            rows.push_back(row);
        }
        count++;
    }
    for (const int row : std::exchange(explained_rows_, rows)) {
        if (shared_.pool_wait(row).explained_ms != now_ms_) {
            shared_.pool_wait(row).explained_ms = 0;
        }
    }
    waits.count = count;
    waits.checked_ms = now_ms_;
}

bool WaitWatch::counts_against(const Queue &queue, const HeldConnection &held) const {
    const int row = queue.rows.front();
    const PoolWaitShm &refusal = shared_.pool_wait(row);
    const auto shares = [&](PlaceLimit limit) { return shared_.shares_limit(row, held.row, limit); };
    switch (queue.limit) {
    case QueueLimit::max_pool:
        return std::ranges::all_of(workers_,
                                   [this](const WorkerSlots &slots) { return slots.leased >= shared_.max_pool(); }) ||
               std::ranges::any_of(queue.rows,
                                   [&](int each) { return shared_.pool_counters(held.worker, each).waiting > 0; });
    case QueueLimit::pool_size: return shares(PlaceLimit::pool);
    case QueueLimit::database_connections: return shares(PlaceLimit::database);
    case QueueLimit::user_connections: return shares(PlaceLimit::user);
    case QueueLimit::server:
        return held.node == refusal.refusing_node && (refusal.limit != ServerLimit::role || shares(PlaceLimit::user)) &&
               ((refusal.limit != ServerLimit::database && held.node != kPlainNode) || shares(PlaceLimit::database));
    default: return false;
    }
}

WaitExplanation WaitWatch::explain(const Queue &queue) const {
    const int first = queue.rows.front();
    QueueFacts facts{.limit = queue.limit,
                     .all_connections = connections_,
                     .workers = shared_.worker_count(),
                     .max_pool = static_cast<int>(shared_.max_pool()),
                     .highest_max_pool = static_cast<int>(shared_.sizes().slot_capacity()),
                     .server_limit = shared_.pool_wait(first).limit};
    for (const int row : queue.rows) {
        const PoolName name = name_of_pool(row);
        facts.pools.push_back({std::string(name.database.view()), std::string(name.user.view()), waiting_in(row)});
        facts.waited_ms = std::max(facts.waited_ms, now_ms_ - troubles_.at(row).since_ms);
        for (int worker = 0; worker < shared_.worker_count(); worker++) {
            facts.queued_by_worker[worker] += shared_.pool_counters(worker, row).waiting;
        }
    }
    const std::string &database = facts.pools.front().database;
    const DatabaseConfig *entry = config_.find_database(database);
    facts.server_database = entry != nullptr && !entry->dbname.empty() ? entry->dbname : database;
    ServerActivity unasked{.unknown = "pgbalancer has no login of its own at this server"};
    facts.node = shared_.primary_node();
    if (is_plain(database)) {
        facts.node = kPlainNode;
        unasked.host = entry->hostnames.front();
        unasked.port = entry->port;
    }
    const auto add_server = [&](int node) {
        facts.servers[node] = servers_.contains(node) ? &servers_.at(node).activity : &unasked;
    };
    add_server(facts.node);
    for (const HeldConnection &held : connections_) {
        if (counts_against(queue, held)) {
            facts.connections.push_back(&held);
            add_server(held.node);
        } else if (queue.limit == QueueLimit::unknown && facts.node != kPlainNode) {
            add_server(held.node);
        }
    }
    facts.is_one_pool =
        std::ranges::all_of(facts.connections, [first](const auto *held) { return held->row == first; });
    name_parameter(facts);
    if (queue.limit == QueueLimit::primary) {
        facts.primary = missing_primary(facts.waited_ms);
        facts.pools.front().queued += waiting_logins_;
    }
    return explain_wait(facts);
}

// These clients have no pool, because they have not authenticated.
WaitExplanation WaitWatch::explain_logins() const {
    return explain_wait({.limit = QueueLimit::primary,
                         .waited_ms = now_ms_ - logins_wait_ms_,
                         .pools = {{"", "", waiting_logins_}},
                         .primary = missing_primary(now_ms_ - logins_wait_ms_)});
}

// Finds the parameter whose value is in force, as Config::pool_settings() does.
void WaitWatch::name_parameter(QueueFacts &facts) const {
    const WaitingPool &pool = facts.pools.front();
    const DatabaseConfig *database = config_.find_database(pool.database);
    const UserConfig *user = config_.find_user(pool.user);
    const PoolSettings settings = config_.pool_settings(pool.database, pool.user);
    // A pgbouncer.ini has no numbered parameters: the setting stands in the entry's line.
    const auto of_entry = [this](const char *name, int id, const char *in_ini) {
        return config_.as_pgbouncer ? std::string(in_ini) : fmt::format("{}{}", name, id);
    };
    switch (facts.limit) {
    case QueueLimit::pool_size:
        facts.value = settings.pool_size;
        facts.parameter = user != nullptr && user->pool_size ? of_entry("user_pool_size", user->id, "pool_size")
                          : database != nullptr && database->pool_size
                              ? of_entry("database_pool_size", database->id, "pool_size")
                              : "default_pool_size";
        break;
    case QueueLimit::database_connections:
        facts.value = settings.max_db_connections;
        facts.parameter = database != nullptr && database->max_connections != 0
                              ? of_entry("database_max_connections", database->id, "max_db_connections")
                              : "max_db_connections";
        break;
    case QueueLimit::user_connections:
        facts.value = settings.max_user_connections;
        facts.parameter = user != nullptr && user->max_connections != 0
                              ? of_entry("user_max_connections", user->id, "max_user_connections")
                              : "max_user_connections";
        break;
    default: facts.value = facts.max_pool; facts.parameter = "max_pool";
    }
    facts.can_set = !config_.work_dir.empty() && !config_.as_pgbouncer;
    for (size_t i = 0; is_about_connections(facts.limit) && i < config_.users.size(); i++) {
        facts.users.push_back({config_.users[i].name, config_.users[i].id, config_.users[i].max_connections});
    }
}

MissingPrimary WaitWatch::missing_primary(int64_t waited_ms) const {
    const uint64_t hold = shared_.hold();
    const Forecast forecast = forecast_failover(shared_, config_);
    MissingPrimary missing{.missing_ms = primary_lost_ms_ != 0 ? now_ms_ - primary_lost_ms_ : waited_ms,
                           .activity = (hold & kHoldFailover) != 0     ? "a failover is running"
                                       : (hold & kHoldSwitchover) != 0 ? "a switchover is running"
                                       : (hold & kHoldRestart) != 0    ? "the primary is being restarted"
                                       : (hold & kHoldSleep) != 0      ? "the servers are waking up"
                                                                       : "",
                           .is_isolated = !accepts_writes(shared_),
                           .fails_over = forecast.succession.successor >= 0,
                           .can_restart = !config_.restart_command.empty()};
    NodeSnapshot node;
    if (shared_.read_node(forecast.primary, node)) {
        missing.node = node.id;
        missing.status = node.status;
    }
    // The forecast names no successor if only an operator may promote, as in maintenance mode.
    const auto best = std::ranges::min_element(forecast.succession.nodes, {}, [](const Assessment &standby) {
        return std::pair(!standby.eligible, standby.lost_bytes);
    });
    if (forecast.succession.obstacle.empty() && best != forecast.succession.nodes.end() && best->eligible &&
        shared_.read_node(best->node, node)) {
        missing.successor = node.id;
    }
    return missing;
}

} // namespace pgbalancer
