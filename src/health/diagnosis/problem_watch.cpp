#include "health/diagnosis/problem_watch.h"

#include "common/clock.h"
#include "failover/conditions.h"

#include <algorithm>
#include <functional>
#include <utility>

namespace pgbalancer {

namespace {

constexpr int64_t kProblemPeriodMs = 900;
// The long span keeps a burst of errors visible. In the short one, errors soon outweigh the earlier successes.
constexpr int64_t kLongErrorSpanMs = 30000;
constexpr int64_t kShortErrorSpanMs = 10000;
// A sample reads counters of every worker. So later rows are sampled only after an error, and miss their first second.
constexpr int kAlwaysSampledRows = 256;
constexpr size_t kMostFailingPools = 4;
constexpr int64_t kInterruptionLastsMs = 300000;
constexpr int64_t kLastingLinkProblemMs = 8000; // a WAL receiver tries again after five seconds
constexpr int64_t kPanicExplainsMs = 60000;     // a failover follows the crash within this time
constexpr int64_t kSameInterruptionMs = 3000;   // the signs of one interruption arrive within this time

} // namespace

void ProblemWatch::check(int64_t now_ms) {
    if (now_ms - now_ms_ >= kProblemPeriodMs) {
        now_ms_ = now_ms;
        problems_.clear();
        pools_with_timeouts_.clear();
        note_interruptions();
        forget_planned_interruptions();
        check_interruptions();
        check_clients();
        check_pools();
        check_standbys();
        check_other_site();
        check_former_primaries();
        check_dangers();
    }
}

void ProblemWatch::note_interruptions() {
    using enum Interruption::Kind;
    const int64_t crashed_ms = shared_.waits().crashed_ms;
    if (const int index = shared_.waits().crashed_node;
        crashed_ms - std::exchange(crashed_ms_, crashed_ms) >= kSameInterruptionMs && index >= 0) {
        NodeHistory &node = nodes_[index];
        node.latest = {.kind = crash};
        node.times_ms.push_back(crashed_ms);
        node.awaits_restart = true;
    }
    for (int index = 0; index < shared_.node_count(); index++) {
        NodeObservation seen;
        if (!shared_.read_observation(index, seen) || seen.outcome != CheckOutcome::answered || seen.many_servers) {
            continue;
        }
        NodeHistory &node = nodes_[index];
        const uint64_t before = std::exchange(node.server, seen.server);
        if (before != 0 && seen.server != 0 && before != seen.server && !node.awaits_restart &&
            node.latest.kind != failover) {
            node.latest = {.kind = restart};
            node.times_ms.push_back(now_ms_);
        }
        node.awaits_restart = node.awaits_restart && seen.asked_monotonic_us / 1000 <= crashed_ms_;
    }
    if (const int primary = shared_.primary_node(); primary >= 0) {
        if (const int former = std::exchange(primary_, primary); former >= 0 && former != primary) {
            nodes_.erase(primary);
            nodes_[former].latest = {.kind = failover,
                                     .successor = id_of_node(shared_, primary),
                                     .role = shared_.has_standby_leader() ? "standby leader" : "primary"};
            nodes_[former].times_ms = {now_ms_};
        }
    } else if (primary_ < 0) { // the primary was lost before the first check
        primary_ = shared_.former_primary();
    }
}

// pgbalancer's own operations restart servers and change the primary. A server that sleeps restarts when it wakes.
void ProblemWatch::forget_planned_interruptions() {
    if ((shared_.hold() & (kHoldSleep | kHoldSwitchover | kHoldRestart)) != 0) {
        nodes_.clear();
    }
    const int64_t since_us = wall_now_us() - kSameInterruptionMs * 1000;
    Event event;
    for (uint64_t number = shared_.last_event();
         number > 0 && shared_.read_event(number, event) && event.time_us >= since_us; number--) {
        if (event.type == EventType::restart || event.type == EventType::switchover ||
            event.type == EventType::recovery || event.type == EventType::follow || event.type == EventType::takeover) {
            nodes_.erase(event.node);
            nodes_.erase(event.old_primary);
        }
    }
}

// A node that is still down has other explanations. Clients hardly notice one restart of a standby.
void ProblemWatch::check_interruptions() {
    for (auto &[index, node] : nodes_) {
        std::erase_if(node.times_ms, [this](int64_t time_ms) { return now_ms_ - time_ms >= kInterruptionLastsMs; });
        Interruption &facts = node.latest;
        if (node.times_ms.empty()) {
            facts = {};
        } else if (facts.kind == Interruption::Kind::failover || node.times_ms.size() > 1 ||
                   (index == shared_.primary_node() && !node.awaits_restart)) {
            facts.node = id_of_node(shared_, index);
            facts.count = node.times_ms.size();
            facts.first_ms = now_ms_ - node.times_ms.front();
            facts.last_ms = now_ms_ - node.times_ms.back();
            if (const RecentError panic = shared_.waits().panic;
                panic.node == index && std::abs(shared_.waits().panic_ms - node.times_ms.back()) < kPanicExplainsMs) {
                facts.panic = panic.sqlstate.view();
            }
            problems_.push_back(explain_interruption(facts));
        }
    }
}

void ProblemWatch::check_clients() {
    LoginRefusals run;
    if (!shared_.waits().client_refusals.read(run) || run.count == 0) {
        return;
    }
    PoolName largest;
    uint64_t most = 0;
    for (int row = 0; row < shared_.pool_rows(); row++) {
        const uint64_t clients = shared_.pool_total(row, &PoolCountersShm::clients);
        if (PoolName name; clients > most && shared_.pool_row(row).name.read(name)) {
            largest = name;
            most = clients;
        }
    }
    if (const auto found = explain_refused_clients({.database = std::string(largest.database.view()),
                                                    .user = std::string(largest.user.view()),
                                                    .count = run.count,
                                                    .span_ms = now_ms_ - run.first_ms,
                                                    .quiet_ms = now_ms_ - run.last_ms,
                                                    .sqlstate = std::string(run.sqlstate.view()),
                                                    .message = std::string(run.message.view()),
                                                    .clients = most})) {
        problems_.push_back(*found);
    }
}

void ProblemWatch::check_pools() {
    std::multimap<std::pair<bool, uint64_t>, WaitExplanation, std::greater<>> worst;
    size_t refused_pools = 0;
    for (int row = 0; row < shared_.pool_rows(); row++) {
        if (const auto found = refused_pools < kMostFailingPools ? check_logins(row) : std::nullopt) {
            problems_.push_back(*found);
            refused_pools++;
        }
        if (!sample_pool(row)) {
            continue;
        }
        if (shows_timeouts(error_facts(row, false, kShortErrorSpanMs))) {
            pools_with_timeouts_.insert(row);
        }
        for (const auto &[of_server, span_ms] :
             {std::pair(true, kLongErrorSpanMs), {false, kLongErrorSpanMs}, {false, kShortErrorSpanMs}}) {
            const ErrorFacts facts = error_facts(row, of_server, span_ms);
            if (const auto found = explain_errors(facts)) {
                worst.emplace(std::pair(of_server, facts.errors), *found);
                break;
            }
        }
        if (worst.size() > kMostFailingPools) {
            worst.erase(std::prev(worst.end()));
        }
    }
    for (const auto &[rank, problem] : worst) {
        problems_.push_back(problem);
    }
}

// Returns true if the pool has had an error lately.
bool ProblemWatch::sample_pool(int row) {
    const PoolWaitShm &counts = shared_.pool_wait(row);
    PoolSample now{
        .time_ms = now_ms_, .server_faults = counts.server_faults.count, .other_errors = counts.other_errors.count};
    const uint64_t errors = now.server_faults + now.other_errors;
    if (errors == 0 && row >= kAlwaysSampledRows) {
        return false;
    }
    PoolHistory &pool = pools_[row];
    pool.error_ms = std::exchange(pool.errors, errors) != errors ? now_ms_ : pool.error_ms;
    const bool has_errors = errors != 0 && now_ms_ - pool.error_ms < kLongErrorSpanMs;
    if (!has_errors && row >= kAlwaysSampledRows) {
        pool.samples.clear();
        return false;
    }
    now.statements = shared_.pool_total(row, &PoolCountersShm::queries);
    now.transactions = shared_.pool_total(row, &PoolCountersShm::transactions);
    if (pool.samples.empty() && row >= rows_at_start_ && row < kAlwaysSampledRows) {
        pool.samples.push_back({.time_ms = now_ms_ - kProblemPeriodMs}); // the pool is new
    } else if (!pool.samples.empty() && now.statements < pool.samples.back().statements) {
        pool.samples.clear(); // another pool has taken the row
    }
    pool.samples.push_back(now);
    while (now_ms_ - pool.samples.front().time_ms > kLongErrorSpanMs + kProblemPeriodMs) {
        pool.samples.pop_front();
    }
    return has_errors;
}

ErrorFacts ProblemWatch::error_facts(int row, bool of_server, int64_t span_ms) const {
    const std::deque<PoolSample> &samples = pools_.at(row).samples;
    const auto errors = of_server ? &PoolSample::server_faults : &PoolSample::other_errors;
    const PoolSample &first =
        *std::ranges::lower_bound(samples, now_ms_ - span_ms - kProblemPeriodMs, {}, &PoolSample::time_ms);
    const PoolSample &last = samples.back();
    PoolName name;
    (void)shared_.pool_row(row).name.read(name);
    ErrorFacts facts{.database = std::string(name.database.view()),
                     .user = std::string(name.user.view()),
                     .span_ms = now_ms_ - first.time_ms,
                     .quiet_ms = now_ms_ - std::ranges::find(samples, last.*errors, errors)->time_ms,
                     .statements = last.statements - first.statements,
                     .transactions = last.transactions - first.transactions,
                     .errors = last.*errors - first.*errors};
    const RecentErrorsShm &recent =
        of_server ? shared_.pool_wait(row).server_faults : shared_.pool_wait(row).other_errors;
    int node = kPlainNode;
    for (uint64_t back = std::min<uint64_t>(facts.errors, recent.latest.size()); back > 0; back--) {
        const RecentError entry = recent.latest[(last.*errors - back) % recent.latest.size()];
        facts.latest.emplace_back(entry.sqlstate.view());
        node = entry.node;
    }
    facts.node = id_of_node(shared_, node);
    facts.has_standby_leader = node != kPlainNode && shared_.has_standby_leader();
    return facts;
}

std::optional<WaitExplanation> ProblemWatch::check_logins(int row) const {
    LoginRefusals run;
    PoolName name;
    if (!shared_.pool_wait(row).login_refusals.read(run) || run.count == 0 || !shared_.pool_row(row).name.read(name)) {
        return std::nullopt;
    }
    const std::string user(name.user.view());
    const bool is_in_catalog =
        run.node != kPlainNode && defaults_ && defaults_->has_names(std::string(run.database.view()), user);
    return explain_refusals({.database = std::string(name.database.view()),
                             .user = user,
                             .count = run.count,
                             .span_ms = now_ms_ - run.first_ms,
                             .quiet_ms = now_ms_ - run.last_ms,
                             .names_exist = run.was_ever_accepted || is_in_catalog,
                             .sqlstate = std::string(run.sqlstate.view()),
                             .message = std::string(run.message.view()),
                             .node = id_of_node(shared_, run.node)});
}

// While the primary's position is not known, the remarks stay, because a failover chooses by them.
void ProblemWatch::check_standbys() {
    const int primary = shared_.primary_node();
    const bool is_measured = config_.sr_check_period.count() != 0 && (shared_.hold() & kHoldSleep) == 0;
    if (NodePosition position;
        is_measured && (primary < 0 || !shared_.read_position(primary, position) || position.lsn == 0)) {
        return;
    }
    for (int index = 0; index < shared_.node_count(); index++) {
        const NodeReport node = read_node_report(shared_, index);
        LagFacts facts;
        if (is_measured && (node.is_up() || node.snapshot.fault == NodeFault::starved) &&
            !is_taken_out(node.snapshot.status) && node.lag_bytes.value_or(0) > 0) {
            facts = lag_facts(node);
        } else {
            replays_.erase(index);
        }
        shared_.publish_lag_remark(index, lag_remark(facts));
        if (const auto found = explain_lag(facts)) {
            problems_.push_back(*found);
        }
    }
}

void ProblemWatch::check_other_site() {
    const OtherSiteState site = shared_.other_site_state();
    SiteFacts facts{.link_problem = site_link_problem(shared_),
                    .error = std::string(site.error.view()),
                    .has_primary = site.has_primary(),
                    .lasted_ms = site_problem_ms_ != 0 ? now_ms_ - site_problem_ms_ : 0};
    for (int index = 0; index < shared_.node_count() && site.contact != OtherSiteState::Contact::unknown; index++) {
        const NodeReport node = read_node_report(shared_, index);
        if (const std::string remark = node.site_lag_remark(); !remark.empty()) {
            facts.lagging.push_back(fmt::format("Node {} {}.", node.snapshot.id, remark));
        }
    }
    const auto found = explain_site_lag(facts);
    site_problem_ms_ = found ? now_ms_ - facts.lasted_ms : 0;
    if (found && (facts.lasted_ms >= kLastingLinkProblemMs || !facts.lagging.empty())) {
        problems_.push_back(*found);
    }
}

void ProblemWatch::check_former_primaries() {
    for (int index = 0; index < shared_.node_count() && shared_.primary_node() >= 0; index++) {
        NodeSnapshot node;
        if (shared_.read_node(index, node) && node.former_primary &&
            (node.status == NodeStatus::down || node.status == NodeStatus::quarantined) &&
            !is_becoming_standby(shared_, index)) {
            problems_.push_back(explain_former_primary(node, (wall_now_us() - node.last_status_change_us) / 1000));
        }
    }
}

void ProblemWatch::check_dangers() {
    const auto before = std::exchange(dangers_since_ms_, {});
    for (const Problem &problem : find_problems(last_answers(shared_, config_))) {
        if (problem.danger) {
            const std::pair key(problem.node, problem.condition);
            const int64_t since_ms = dangers_since_ms_[key] = before.contains(key) ? before.at(key) : now_ms_;
            const BackendConfig &node = config_.backends[static_cast<size_t>(problem.node)];
            problems_.push_back(explain_danger(*problem.danger,
                                               {.id = node.id, .host = node.hostname, .port = node.port},
                                               problem.message, problem.hint, now_ms_ - since_ms));
        }
    }
}

LagFacts ProblemWatch::lag_facts(const NodeReport &node) {
    const NodePosition &position = node.position;
    const int64_t sampled_ms = position.sampled_monotonic_us / 1000;
    Replay &replay = replays_.try_emplace(node.index, Replay{.behind_since_ms = sampled_ms}).first->second;
    replay.moved_ms = std::exchange(replay.lsn, position.lsn) != position.lsn ? sampled_ms : replay.moved_ms;
    const int64_t stalled_ms = sampled_ms - replay.moved_ms;
    return {.server = {.id = node.snapshot.id,
                       .host = std::string(node.snapshot.hostname.view()),
                       .port = node.snapshot.port},
            .lag_ms = node.lag_us ? *node.lag_us / 1000 : stalled_ms,
            .behind_ms = sampled_ms - replay.behind_since_ms,
            .stalled_ms = stalled_ms,
            .apply_delay_ms = node.details.apply_delay_ms,
            .threshold_ms = config_.delay_threshold_by_time.count(),
            .is_paused = node.details.replay_paused,
            .is_blocked = position.replay_is_blocked,
            .lacks_wal = position.received_lsn <= position.lsn};
}

} // namespace pgbalancer
