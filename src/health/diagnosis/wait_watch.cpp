#include "health/diagnosis/wait_watch.h"

#include "common/clock.h"
#include "config/pool_capacity.h"
#include "failover/forecast.h"
#include "failover/guard_policy.h"
#include "health/diagnosis/lock_policy.h"

#include <algorithm>
#include <set>
#include <unistd.h>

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
constexpr int64_t kShutOutMs = 10000;        // see is_shut_out(); a successful login ends it sooner
constexpr int64_t kSilentWorkerMs = 1200;    // without a tick
constexpr auto kSlowStatementPeriod = 900ms; // between questions to a server while no client is queued
constexpr size_t kMostLockQueues = 4;
constexpr const char *kNoOwnLogin = "pgbalancer has no login of its own at this server";

bool runs_statement(const HeldConnection &held) { return held.is_running && held.pin_reason != "replication"; }

bool is_about_connections(QueueLimit limit) { return limit >= QueueLimit::max_pool; }

std::vector<AwaitedStandby> awaited_standbys(const SharedState &shared) {
    using enum AwaitedStandby::State;
    std::vector<AwaitedStandby> standbys;
    for (const NodeReport &node : read_node_reports(shared)) {
        if (node.is_primary) {
            continue;
        }
        const NodeSnapshot &known = node.snapshot;
        const bool is_available = known.is_used() && node.seen.silent_since_monotonic_us == 0;
        standbys.push_back(
            {.state = !is_available                     ? unavailable
                      : node.details.replay_paused      ? paused
                      : node.position.replay_is_blocked ? blocked
                      : known.weight <= 0               ? without_weight
                      : node.lag_bytes.value_or(0) > 0  ? behind
                                                        : unconfirmed,
             .server = {.id = known.id, .host = std::string(known.hostname.view()), .port = known.port}});
    }
    return standbys;
}

std::optional<LostMajority> find_lost_majority(const SharedState &shared, const Config &config) {
    if (accepts_writes(shared)) {
        return std::nullopt;
    }
    const WatchdogReport watchdog = read_watchdog(shared, config.use_watchdog);
    LostMajority lost{.serves_reads = config.no_quorum_reads};
    for (const PeerReport &peer : watchdog.peers) {
        if (peer.view.voter && !peer.alive()) {
            lost.missing.push_back(fmt::format("{} ({})", peer.number, peer.view.hostname.view()));
        }
    }
    if (const int own = guarded_node(config);
        own >= 0 && access(pending_start_path(config.work_dir).c_str(), F_OK) == 0) {
        lost.guarded = config.backends[static_cast<size_t>(own)].id;
    }
    return watchdog.cut_off() && !lost.missing.empty() ? std::optional(lost) : std::nullopt;
}

} // namespace

WaitWatch::WaitWatch(EventLoop &loop, SharedState &shared, const AddressBook &addresses, const Config &config,
                     const std::optional<DefaultsWatch> &defaults)
    : loop_(loop), shared_(shared), addresses_(addresses), config_(config), problems_(shared, config, defaults),
      trends_(shared) {
    period_.arm<&WaitWatch::check>(loop_, kWaitCheckPeriod, this, true);
    now_ms_ = monotonic_now_us() / 1000;
    publish(); // replaces what an earlier health process has left
}

void WaitWatch::check() {
    now_ms_ = monotonic_now_us() / 1000;
    trends_.check(now_ms_);
    watch_primary();
    find_troubles();
    form_queues();
    problems_.check(now_ms_);
    ask_servers();
    publish();
}

bool WaitWatch::lacks_primary() const {
    NodeSnapshot node;
    return (shared_.hold() & kNodeHolds & ~uint64_t{kHoldPause}) != 0 || !accepts_writes(shared_) ||
           !shared_.read_node(shared_.primary_node(), node) || !node.is_used();
}

bool WaitWatch::is_primary_full() const {
    NodeObservation seen;
    const int primary = shared_.primary_node();
    return primary >= 0 && shared_.read_observation(primary, seen) && seen.is_full;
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
        // A queue that clients leave without a connection has not ended, although no wait in it gets long.
        const bool loses_clients = now_ms_ - shared_.pool_wait(row).gave_up_ms < kLimitLastsMs;
        if (shut_out || loses_clients || held_clients_of(shared_, row) > 0 ||
            now_ms_ - since_ms >= (is_known ? kLongWaitMs / 2 : kLongWaitMs)) {
            found[row] = is_known ? troubles_[row] : Trouble{.since_ms = since_ms, .noticed_ms = now_ms_};
            found[row].is_shut_out = shut_out;
        }
    }
    troubles_ = std::move(found);
    read_connections();
    for (auto &[row, trouble] : troubles_) {
        const QueueLimit limit = limit_of(row);
        if (limit == QueueLimit::standby && trouble.limit != limit) {
            trouble.noticed_ms = now_ms_; // a hold that has just ended looks the same until the workers' next tick
        }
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

// Whether any statement or transaction has lasted long. This is much cheaper than read_connections().
bool WaitWatch::has_long_use() const {
    for (int worker = 0; worker < shared_.worker_count(); worker++) {
        const bool has_leases = shared_.worker(worker).counters.active_connections > 0;
        for (int slot = 0; has_leases && slot < static_cast<int>(shared_.used_slots(worker)); slot++) {
            if (ConnectionUse use; shared_.connection(worker, slot).read(use) &&
                                   (use.is_running || use.in_transaction) &&
                                   use.seen_ms - (use.block_ms != 0 ? use.block_ms : use.since_ms) >= kStuckMs) {
                return true;
            }
        }
    }
    return false;
}

void WaitWatch::read_connections() {
    const bool is_needed = !troubles_.empty() || !problems_.pools_with_timeouts().empty() ||
                           trends_.has_changed_load() || has_long_use() || is_primary_full();
    connections_.clear();
    workers_.assign(static_cast<size_t>(shared_.worker_count()), {});
    for (int worker = 0; worker < shared_.worker_count() && is_needed; worker++) {
        WorkerSlots &slots = workers_[static_cast<size_t>(worker)];
        int64_t last_tick_ms = 0;
        for (int slot = 0; slot < static_cast<int>(shared_.used_slots(worker)); slot++) {
            const ConnectionSlotShm &published = shared_.connection(worker, slot);
            ConnectionInfo info;
            ConnectionLease lease;
            if (!published.read(info, lease) || lease.state == ConnectionState::connecting) {
                continue;
            }
            slots.open++;
            slots.leased += info.listeners > 0 ? 1 : 0;
            HeldConnection &held = connections_.emplace_back();
            held = {.worker = worker,
                    .node = info.node,
                    .row = info.pool,
                    .pid = info.server_pid,
                    .database = std::string(info.database.view()),
                    .user = std::string(info.user.view()),
                    .listeners = info.listeners,
                    .pool_times_out = problems_.pools_with_timeouts().contains(info.pool)};
            held.client_database = info.pool < 0 ? held.database : name_of_pool(info.pool).database.view();
            const bool is_leased = lease.state == ConnectionState::active || lease.state == ConnectionState::pinned;
            // A new connection's use is empty until the worker's next tick.
            if (ConnectionUse use; is_leased && published.read(use) && use.session != 0) {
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
                held.block_ms = use.block_ms == 0 ? 0 : now_ms_ - use.block_ms;
                trends_.describe(held, use.statement);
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
    const uint64_t hold = shared_.hold_of(database);
    const int primary = is_plain(database) ? kPlainNode : shared_.primary_node();
    if ((hold & kHoldPause) != 0) {
        return QueueLimit::pause;
    }
    if ((hold & kConsoleHolds) != 0) {
        return QueueLimit::database_pause;
    }
    if (primary != kPlainNode && lacks_primary()) {
        return QueueLimit::primary;
    }
    // Without a hold, only standby sessions wait outside the queue.
    if (const uint64_t held = held_clients_of(shared_, row); held > 0 && 2 * held >= waiting_in(row)) {
        return QueueLimit::standby;
    }
    const PoolWaitShm &refusal = shared_.pool_wait(row);
    if (troubles_.at(row).is_shut_out ||
        (now_ms_ - refusal.refused_ms < kLimitLastsMs && refusal.refusing_node == primary)) {
        return QueueLimit::server;
    }
    QueueLimit found = QueueLimit::unknown;
    for (int worker = 0; worker < shared_.worker_count(); worker++) {
        const WorkerSlots &slots = workers_[static_cast<size_t>(worker)];
        if (shared_.pool_counters(worker, row).waiting == 0) {
            continue;
        }
        if (slots.is_silent) {
            return QueueLimit::silent_worker;
        }
        PlaceLimit lacks = PlaceLimit::none;
        for (const TakerShm &taker : shared_.takers(worker)) {
            lacks =
                taker.row() == row && taker.waiting_since_ms != 0 && !taker.is_optional ? taker.lacks.load() : lacks;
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
    if (has_queue || is_primary_full()) {
        nodes.insert(shared_.primary_node());
    }
    for (const HeldConnection &held : connections_) {
        if (has_queue || trends_.has_changed_load() || held.pool_times_out ||
            (runs_statement(held) && held.state_ms >= kSlowStatementMs)) {
            nodes.insert(held.node);
        }
    }
    // A transaction on any standby can slow the primary's statements down, even if no session uses that standby.
    for (int node = 0; (has_queue || trends_.has_changed_load()) && node < shared_.node_count(); node++) {
        if (const NodeReport report = read_node_report(shared_, node);
            report.is_up() && report.seen.silent_since_monotonic_us == 0) {
            nodes.insert(node);
        }
    }
    const auto period = has_queue ? 0ms : kSlowStatementPeriod;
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
        query.activity.is_standby = node != shared_.primary_node();
        if (NodeLogins logins; shared_.read_logins(node, logins) && !config_.cluster_admin_user.empty() &&
                               logins.of(LoginPurpose::operations).state == LoginVerdict::accepted) {
            // A superuser gets into a full server.
            query.ask(addresses_.target(node, backend, admin_login(config_)), period);
        } else if (const auto target = addresses_.monitoring_target(node, config_)) {
            query.ask(*target, period);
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
    publish_server_waits();
    WaitsShm &waits = shared_.waits();
    std::map<int, size_t> slots; // in `causes`, by row
    std::vector<WaitExplanation> causes;
    std::vector<const Queue *> lock_queues;
    const bool logins_wait = logins_wait_ms_ != 0 && now_ms_ - logins_wait_ms_ >= kLastingTroubleMs;
    const bool hold_lasts = shared_.lasting_hold_us() != 0 && !shared_.hold_owner().text.view().empty();
    const auto is_queued = [this](const Queue &queue) {
        return queue.limit == QueueLimit::primary && explain(queue).queued != 0;
    };
    if ((logins_wait || hold_lasts || find_lost_majority(shared_, config_)) &&
        std::ranges::none_of(queues_, is_queued)) {
        causes.push_back(explain_without_pool());
    }
    for (const Queue &queue : queues_) {
        if (causes.size() == waits.explanations.size()) {
            break;
        }
        const WaitExplanation explanation = explain(queue);
        if (explanation.queued == 0 &&
            (queue.limit != QueueLimit::server || !troubles_.at(queue.rows.front()).is_shut_out)) {
            continue; // the clients were served while the server was asked
        }
        for (const int row : queue.rows) {
            slots[row] = causes.size();
        }
        causes.push_back(explanation);
        if (explanation.cause == WaitCause::lock_holder) {
            lock_queues.push_back(&queue);
        }
    }
    for (const auto &[node, query] : servers_) {
        if (const auto found = explain_waiting_commits(node, query.activity, connections_, awaited_standbys(shared_))) {
            causes.push_back(*found);
        }
    }
    add_lock_queues(causes, lock_queues);
    add_problems(causes);
    const auto roots = static_cast<size_t>(std::ranges::count_if(causes, is_root_cause)); // no queue is among them
    std::stable_partition(causes.begin(), causes.end(), is_root_cause);
    causes.resize(std::min(causes.size(), waits.explanations.size()));
    for (size_t i = 0; i < causes.size(); i++) {
        waits.explanations[i].write(causes[i]);
    }
    std::vector<int> rows;
    for (const auto &[row, slot] : slots) {
        if (roots + slot < causes.size()) {
            shared_.pool_wait(row).explanation = static_cast<uint8_t>(roots + slot);
            shared_.pool_wait(row).explained_ms = now_ms_;
            rows.push_back(row);
        }
    }
    for (const int row : std::exchange(explained_rows_, rows)) {
        if (shared_.pool_wait(row).explained_ms != now_ms_) {
            shared_.pool_wait(row).explained_ms = 0;
        }
    }
    waits.count = static_cast<uint32_t>(causes.size());
    waits.checked_ms = now_ms_;
}

void WaitWatch::publish_server_waits() {
    WaitsShm &waits = shared_.waits();
    uint32_t count = 0;
    for (auto &[node, query] : servers_) {
        query.update_age();
        for (const ServerWait &wait : find_server_waits(node, query.activity, connections_)) {
            if (count < waits.server_waits.size()) {
                waits.server_waits[count++].write(wait);
            }
        }
    }
    waits.server_wait_count = count;
}

// Adds the waits for locks that are not the cause of a queue in `explained`.
void WaitWatch::add_lock_queues(std::vector<WaitExplanation> &causes,
                                const std::vector<const Queue *> &explained) const {
    std::map<std::pair<int, std::string_view>, HeldList> running; // by node and database
    for (const HeldConnection &held : connections_) {
        if (runs_statement(held)) {
            running[{held.node, held.client_database}].push_back(&held);
        }
    }
    const auto is_explained = [&](const HeldConnection *held) {
        return std::ranges::any_of(explained, [&](const Queue *queue) { return counts_against(*queue, *held); });
    };
    const auto is_slow = [](const HeldConnection *held) {
        return held->pool_times_out || held->state_ms >= kSlowStatementMs;
    };
    const ServerActivity unasked{.unknown = kNoOwnLogin};
    const size_t most = causes.size() + kMostLockQueues;
    for (const auto &[key, statements] : running) {
        if (causes.size() == most || std::ranges::none_of(statements, is_slow) ||
            std::ranges::any_of(statements, is_explained)) {
            continue;
        }
        const int node = key.first;
        const QueueFacts facts{.connections = statements,
                               .all_connections = connections_,
                               .servers = {{node, servers_.contains(node) ? &servers_.at(node).activity : &unasked}},
                               .node = node};
        if (const auto found = explain_lock_queue(facts)) {
            causes.push_back(*found);
        }
    }
}

PresentFacts WaitWatch::present() const {
    PresentFacts facts{.connections = connections_};
    for (const auto &[node, query] : servers_) {
        facts.servers[node] = &query.activity;
    }
    return facts;
}

// Adds the causes other than queues, locks and commits. Those already explain why their database is slow.
void WaitWatch::add_problems(std::vector<WaitExplanation> &causes) const {
    const auto waits = std::ssize(causes);
    const auto is_explained = [&](const WaitExplanation &why) {
        return std::any_of(causes.begin(), causes.begin() + waits, [&](const WaitExplanation &wait) {
            return wait.database == why.database || wait.database.view().empty();
        });
    };
    add_open_transactions(causes);
    for (const auto &found : {explain_long_statements(present()), explain_changed_load(trends_.changes(), present())}) {
        if (found && !is_explained(*found)) {
            causes.push_back(*found);
        }
    }
    if (const int node = shared_.primary_node();
        is_primary_full() && servers_.contains(node) &&
        std::ranges::count(causes, WaitCause::server_full, &WaitExplanation::cause) == 0) {
        if (const auto found = explain_crowded_server(node, servers_.at(node).activity, connections_)) {
            causes.push_back(*found);
        }
    }
    add_errors(causes);
    std::ranges::copy(trends_.logins(), std::back_inserter(causes));
    std::ranges::stable_sort(causes.begin() + waits, causes.end(), {}, problem_rank);
}

// Adds the failing statements and the problems, and names the same errors only once.
void WaitWatch::add_errors(std::vector<WaitExplanation> &causes) const {
    std::vector<WaitExplanation> problems = problems_.problems();
    for (const WaitExplanation &statement : trends_.failing_statements()) {
        const auto fails_with = [&](std::string_view code) {
            return statement.sentence.view().contains(error_text(code));
        };
        const auto is_same = [&](const WaitExplanation &pool, WaitCause cause, int32_t subject) {
            return pool.cause == cause && pool.subject == subject && pool.database == statement.database &&
                   pool.user == statement.user;
        };
        if ((!troubles_.empty() && (fails_with("53300") || fails_with("57P03"))) ||
            std::ranges::any_of(problems, [&](const auto &pool) {
                return is_same(pool, WaitCause::server_errors, statement.subject);
            })) {
            continue;
        }
        // A pool counts a server's fault as P0001 if a function has only raised it.
        const std::string_view error_class = kErrorClasses.at(static_cast<size_t>(statement.subject));
        const bool may_be_raised = error_class == "53" || error_class == "58" || error_class == "XX";
        std::erase_if(problems, [&](const WaitExplanation &pool) {
            return is_same(pool, WaitCause::failing_statements, statement.subject) ||
                   (may_be_raised && is_same(pool, statement.cause, static_cast<int32_t>(error_class_of("P0001"))));
        });
        causes.push_back(statement);
    }
    std::ranges::copy(problems, std::back_inserter(causes));
}

// Adds old transactions, unless another cause already stops the same sessions.
void WaitWatch::add_open_transactions(std::vector<WaitExplanation> &causes) const {
    const auto found = explain_open_transactions(connections_, [this](const HeldConnection &held) {
        const PoolSettings settings = config_.pool_settings(held.client_database, held.user);
        int limit = shared_.worker_count() * static_cast<int>(shared_.max_pool());
        for (const int other : {settings.pool_size, settings.max_db_connections, settings.max_user_connections}) {
            limit = other == 0 ? limit : std::min(limit, other);
        }
        return limit;
    });
    const auto sessions_of = [](const WaitExplanation &why) {
        return std::span(why.sessions).first(why.session_count);
    };
    if (found && std::ranges::none_of(causes, [&](const WaitExplanation &why) {
            return std::ranges::includes(sessions_of(why), sessions_of(*found));
        })) {
        causes.push_back(*found);
    }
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
    ServerActivity unasked{.unknown = kNoOwnLogin};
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
    } else if (queue.limit == QueueLimit::standby) {
        facts.standbys = awaited_standbys(shared_);
    } else {
        facts.load = find_filling_load(trends_.changes(), facts.connections, present());
    }
    return explain_wait(facts);
}

// For clients that have no pool because they have not authenticated, and for a lasting hold or a lost majority without
// any client.
WaitExplanation WaitWatch::explain_without_pool() const {
    const int64_t waited_ms = logins_wait_ms_ != 0 ? now_ms_ - logins_wait_ms_ : shared_.lasting_hold_us() / 1000;
    return explain_wait({.limit = QueueLimit::primary,
                         .waited_ms = waited_ms,
                         .pools = {{"", "", waiting_logins_}},
                         .primary = missing_primary(waited_ms)});
}

// Finds the parameter and the value of the limit that stops the queue.
void WaitWatch::name_parameter(QueueFacts &facts) const {
    const WaitingPool &pool = facts.pools.front();
    const PoolSettings settings = config_.pool_settings(pool.database, pool.user);
    const LimitParameters names =
        limit_parameters(config_, config_.find_database(pool.database), config_.find_user(pool.user));
    switch (facts.limit) {
    case QueueLimit::pool_size:
        facts.value = settings.pool_size;
        facts.parameter = names.pool_size;
        break;
    case QueueLimit::database_connections:
        facts.value = settings.max_db_connections;
        facts.parameter = names.max_db_connections;
        break;
    case QueueLimit::user_connections:
        facts.value = settings.max_user_connections;
        facts.parameter = names.max_user_connections;
        break;
    default: facts.value = facts.max_pool; facts.parameter = "max_pool";
    }
    facts.can_set = config_.advises_config_set();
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
                           .hold = shared_.lasting_hold_us() != 0 ? shared_.hold_owner() : HoldOwner(),
                           .is_isolated = !accepts_writes(shared_),
                           .lost_majority = find_lost_majority(shared_, config_),
                           .fails_over = forecast.succession.successor >= 0,
                           .can_restart = !config_.restart_command.empty()};
    NodeSnapshot node;
    if (shared_.read_node(forecast.primary, node)) {
        missing.node = node.id;
        missing.status = node.status;
        constexpr int64_t kLossNoticedMs = 15000;
        const WaitsShm &waits = shared_.waits();
        const int64_t since_ms = std::max<int64_t>(now_ms_ - missing.missing_ms - kLossNoticedMs, 0);
        if (const RecentError panic = waits.panic; panic.node == forecast.primary && waits.panic_ms > since_ms) {
            missing.panic = panic.sqlstate.view();
        }
        missing.has_crashed =
            !missing.panic.empty() || (waits.crashed_node == forecast.primary && waits.crashed_ms > since_ms);
        if (NodeObservation seen; shared_.read_observation(forecast.primary, seen) && seen.shut_down) {
            missing.grace_ms = config_.shutdown_grace.count();
        }
        for (int peer = 0; node.status != NodeStatus::starting && peer < static_cast<int>(kPeerSlots); peer++) {
            const PeerVotesShm &vote = shared_.watchdog().votes[peer];
            if (peer != config_.pgbalancer_node_id && vote.counts() && vote.sees_primary) {
                missing.reached_by = peer;
            }
        }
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
