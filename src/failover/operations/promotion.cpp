// promotion.cpp: queries the servers, chooses the standby to promote with successor.h, and promotes it.
#include "common/log.h"
#include "failover/commit_holders.h"
#include "failover/operations/steps.h"
#include "failover/synchronous_policy.h"
#include "pgclient/server_queries.h"

#include <algorithm>
#include <optional>
#include <utility>

namespace pgbalancer {

using namespace std::chrono_literals;

// ---- Choosing the standby ----

std::vector<Problem> survey_conditions(RunningOperation &op, std::span<const int> nodes) {
    const bool failover = op.operation.kind == OperationKind::failover;
    constexpr auto kConditionsTimeInFailover = 2000ms;
    const auto timeout = failover ? kConditionsTimeInFailover : kStatementTime;
    const auto statement = [&](int node, bool superuser) {
        return conditions_query(op.backend(node), {.superuser = superuser, .costly = !failover});
    };
    auto queries = op.query_nodes(nodes, [&](int node) { return statement(node, true); }, timeout);
    ClusterAnswers cluster = last_answers(op.shared, op.config);
    cluster.primary = op.operation.old_primary;
    for (size_t i = 0; i < nodes.size(); i++) {
        Result<Rows> &rows = queries[i].answer;
        if (!rows && rows.error().sqlstate == "42501") { // insufficient_privilege
            rows = op.query(nodes[i], statement(nodes[i], false), timeout);
        }
        if (rows) {
            ServerAnswers &asked = cluster.nodes[static_cast<size_t>(nodes[i])];
            asked.answers = read_answers(*rows);
            asked.role = reported_role(asked.answers);
            asked.present = asked.present || asked.role == NodeRole::standby;
        }
    }
    return find_problems(cluster);
}

namespace {

constexpr auto kSurveyTime = 2000ms; // a standby that answers more slowly is not promoted
constexpr auto kPause = 10ms;
constexpr auto kPauseForReplay = 60ms; // 3 s in total over kMaxRounds
constexpr int kMaxRounds = 50;

// Stores a standby's answer in `facts`. Returns true if its position may still advance, so it must be asked again.
bool take_answer(const Result<Rows> &answer, NodeFacts &facts) {
    const auto reported = answer && answer->size() == 1 ? parse_server_status(answer->front()) : std::nullopt;
    const uint64_t before = facts.reported.received_lsn;
    facts.answered = reported.has_value();
    if (!reported) {
        facts.query_error =
            answer ? "the server sent an invalid answer about its WAL position" : answer.error().message;
        return false;
    }
    facts.reported = *reported;
    return reported->may_have_more || (reported->receives && reported->received_lsn != before);
}

// Queries the standbys until their positions are stable. A standby that fails to answer is not queried again.
void poll_positions(RunningOperation &op, std::vector<NodeFacts> &nodes, std::vector<int> asked) {
    bool settled = false;
    for (int round = 0; round < kMaxRounds && !settled && !asked.empty(); round++) {
        const auto queries = op.query_nodes(asked, [](int) { return kServerStatusQuery; }, kSurveyTime);
        settled = round > 0;
        auto pause = kPause;
        for (size_t i = 0; i < asked.size(); i++) {
            NodeFacts &facts = nodes[static_cast<size_t>(asked[i])];
            settled = !take_answer(queries[i].answer, facts) && settled;
            pause = facts.answered && facts.reported.may_have_more ? kPauseForReplay : pause;
        }
        std::erase_if(asked, [&](int node) { return !nodes[static_cast<size_t>(node)].answered; });
        if (!settled) {
            op.pause(pause);
        }
    }
}

// Logs the problems that affect this operation, which continues despite them. Returns their messages, each preceded by
// "; ", for the operation's outcome.
std::string warn_of(RunningOperation &op, std::span<const Problem> problems, int successor, bool is_switchover) {
    const unsigned of_successor =
        is_switchover ? kHindersSwitchoverTo : kHindersFailoverTo | kHindersWritesAfterFailover;
    std::string messages;
    for (const Problem &problem : problems) {
        if ((problem.hinders & (problem.node == successor ? of_successor : kHindersSwitchoverFrom)) != 0) {
            log_at(LogLevel::warning, "{}: {}", op.name(problem.node), problem.text());
            messages += "; " + problem.message;
        }
    }
    return messages;
}

// Returns the standby that still has an earlier operation's request to promote, or -1. That standby becomes a primary
// at the end of its replay, so no other may be promoted.
int find_pending_promotion(RunningOperation &op, std::span<const NodeFacts> nodes, const AcceptedHistory &accepted) {
    const auto found = std::ranges::find_if(nodes, [&](const NodeFacts &node) {
        return node.id == accepted.successor() && node.answered && node.reported.in_recovery;
    });
    return found != nodes.end() && has_begun_promotion(op, found->node) ? found->node : -1;
}

} // namespace

Succession survey_standbys(RunningOperation &op, bool is_switchover) {
    std::vector<NodeFacts> nodes;
    std::vector<int> asked;
    for (int node = 0; node < op.node_count(); node++) {
        const NodeFacts &facts = nodes.emplace_back(facts_of(op.shared, op.config, node));
        const bool may_have_commits =
            facts.synchronous || (facts.maybe_synchronous && !is_switchover && facts.status != NodeStatus::removed);
        const bool may_be_promoting = facts.id == op.shared.accepted_history().successor() &&
                                      facts.status != NodeStatus::down && facts.status != NodeStatus::removed;
        if ((node != op.operation.old_primary || facts.wrote_last) &&
            (is_candidate(facts) || may_have_commits || may_be_promoting)) {
            asked.push_back(node);
        }
    }
    poll_positions(op, nodes, asked);
    std::vector<int> answering;
    for (const NodeFacts &node : nodes) {
        if (node.answered || (is_switchover && node.node == op.operation.old_primary)) {
            answering.push_back(node.node);
        }
    }
    const std::vector<Problem> problems = survey_conditions(op, answering);
    for (NodeFacts &node : nodes) {
        note_problems(node, problems, is_switchover);
    }
    SuccessionRules rules = rules_of(op.shared, op.config, op.operation.old_primary);
    rules.is_switchover = is_switchover;
    rules.wanted = op.operation.node;
    rules.force = op.force;
    if (const int pending = is_switchover ? -1 : find_pending_promotion(op, nodes, rules.accepted); pending >= 0) {
        if (rules.wanted < 0) {
            rules.wanted = pending;
        } else if (rules.wanted != pending && !op.force) {
            return {.obstacle = fmt::format("{} is already being promoted; stop that server first", op.name(pending))};
        }
    }
    Succession succession = decide_succession(nodes, rules);
    for (const Assessment &assessment : succession.nodes) {
        log_at(assessment.uncertain ? LogLevel::warning : LogLevel::info, "{}: {}{}", op.name(assessment.node),
               assessment.reason,
               assessment.uncertain
                   ? "; the standby may have more WAL than it reports, because it has not started streaming yet"
                   : "");
    }
    if (is_switchover && !op.force) {
        const int primary = op.operation.old_primary;
        if (const std::string obstacle = obstacle_of(problems, primary, kHindersSwitchoverFrom); !obstacle.empty()) {
            return {.obstacle = fmt::format("{} cannot become a standby: {}", op.name(primary), obstacle)};
        }
    }
    if (succession.successor >= 0) {
        succession.warnings = warn_of(op, problems, succession.successor, is_switchover);
    }
    return succession;
}

// ---- Promoting it ----

namespace {

constexpr auto kPromotionPoll = 2ms; // short polling interval, because clients are waiting
constexpr int kPollsPerWake = 10;
constexpr auto kBriefRestore = 500ms; // a working restore_command may take this long
constexpr auto kRejoinTime = 10000ms;
constexpr auto kSettleTime = 1000ms; // a promotion that ends within this time is not withdrawn
constexpr auto kSettlePoll = 100ms;
constexpr auto kAbandonedWait = 3s; // short, because the next supervisor can run no operation meanwhile
constexpr auto kClockMargin = 10ms; // subtracted from the mandate, in case a clock is adjusted meanwhile

// Whether to reload the standby while waiting. Right after the primary's crash the standby may sleep for
// wal_retrieve_retry_interval, and would see the promotion request only afterwards. A reload wakes it.
enum class Wake { no, yes };

Error leadership_lost(RunningOperation &op, int node) {
    return make_error("{} was not promoted: {}", op.name(node),
                      op.needs_permission ? "this pgbalancer is no longer the leader" : kStoppedEarly);
}

// Requests the promotion only within the leader's mandate, while no other pgbalancer can lead. The server checks the
// deadline against its own clock, because the request may be delayed in transit for any length of time.
Status promote_within_mandate(RunningOperation &op, int node) {
    while (op.leads()) {
        const auto clock = op.query_row(node, "SELECT extract(epoch FROM pg_catalog.clock_timestamp())");
        if (!clock) {
            return clock.error();
        }
        const auto left = std::chrono::duration<double>(op.mandate_left() - kClockMargin);
        const auto asked =
            op.query_row(node, "SELECT CASE WHEN extract(epoch FROM pg_catalog.clock_timestamp()) < " + clock->front() +
                                   " + " + std::to_string(left.count()) + " THEN pg_catalog.pg_promote(false) END");
        if (!asked) {
            return asked.error();
        }
        if (!asked->front().empty()) {
            return Ok{};
        }
    }
    return leadership_lost(op, node);
}

Status request_promotion(RunningOperation &op, int node) {
    const Status asked = op.needs_permission ? promote_within_mandate(op, node)
                                             : op.execute(node, "SELECT pg_catalog.pg_promote(false)");
    return asked ? asked
                 : Error{fmt::format("{} (see cluster_admin_user)", asked.error().message), asked.error().sqlstate};
}

// Waits until a standby that was asked to promote has left recovery.
class PromotionWait {
  public:
    PromotionWait(RunningOperation &op, int node, std::chrono::milliseconds timeout, Wake wake)
        : op_(op), node_(node), timeout_(timeout), wake_(wake), restore_(op, node) {}

    Status run() { return clean_up(await_end()); }

    // Withdraws the request at the timeout, if the old primary is still back. Returns true if that has succeeded.
    bool take_back() {
        const Event event = await_event_or_timeout();
        if (event == Event::promoted || event == Event::lost || !primary_is_back()) {
            return false;
        }
        const Status ended = clean_up(withdraw());
        const bool is_withdrawn = !ended && ended.error().sqlstate == kPromotionWithdrawn;
        if (!ended && !is_withdrawn) {
            log_at(LogLevel::warning, "{}", ended.error().message);
        }
        return is_withdrawn;
    }

  private:
    enum class Event { timeout, promoted, lost, abandoned, hangs, primary_is_back };

    Status clean_up(Status promoted) {
        if (hang_handled_) {
            reenable_restore_command(op_, node_);
        }
        return promoted;
    }

    Status await_end() {
        Event event = await_event();
        if (event == Event::hangs) {
            hang_handled_ = true;
            log_at(LogLevel::warning, "{}, and cannot leave recovery", restore_.cause());
            op_.reporter.progress(restore_.cause());
            if (Status asked = bypass_command(); !asked) {
                return asked;
            }
            event = await_event();
        }
        if (event == Event::promoted) {
            return Ok{};
        }
        if (event == Event::primary_is_back || (event == Event::timeout && waits_for_command())) {
            return withdraw();
        }
        if (event == Event::abandoned) {
            return make_error("{} was asked to become the primary, but {}", op_.name(node_), kStoppedEarly);
        }
        // No withdrawal is needed for a lost standby: it has forgotten the request when it comes back.
        return make_error("{} was asked to become the primary, but {}", op_.name(node_),
                          event == Event::lost ? "stopped responding"
                                               : fmt::format("did not finish within {} ms", timeout_.count()));
    }

    // A standby that still replays keeps the request, and becomes a primary at the end of its WAL. So the timeout must
    // not let another server take the writes.
    Event await_event() {
        Event event = await_event_or_timeout();
        while (event == Event::timeout && !waits_for_command() && op_.leads() && !op_.reporter.is_abandoned() &&
               has_begun_promotion(op_, node_)) {
            if (primary_is_back()) {
                return Event::primary_is_back;
            }
            log_at(LogLevel::warning,
                   "{}; end any query that blocks the replay, or stop that server to give up its promotion", cause());
            op_.reporter.progress(cause());
            event = await_event_or_timeout();
        }
        return event;
    }

    std::string cause() const {
        return hang_handled_ ? restore_.cause() : fmt::format("{} is still replaying WAL", op_.name(node_));
    }

    Event await_event_or_timeout() {
        Event event = Event::timeout;
        const auto happened = [&] {
            if (has_left_recovery()) {
                event = Event::promoted;
                return true;
            }
            restore_.poll();
            event = op_.is_lost(node_)                         ? Event::lost
                    : is_left_to_next_supervisor()             ? Event::abandoned
                    : waits_for_command() && primary_is_back() ? Event::primary_is_back
                    : restore_.hangs() && !hang_handled_       ? Event::hangs
                                                               : Event::timeout;
            return event != Event::timeout;
        };
        (void)op_.await(happened, timeout_, kPromotionPoll);
        return event;
    }

    bool is_left_to_next_supervisor() const {
        return op_.operation.kind == OperationKind::failover && monotonic_now() - began_ >= kAbandonedWait &&
               op_.reporter.is_abandoned();
    }

    bool has_left_recovery() {
        const bool wakes = wake_ == Wake::yes && polls_++ % kPollsPerWake == 0;
        const auto row =
            op_.query_row(node_, wakes ? "SELECT pg_catalog.pg_is_in_recovery() AND pg_catalog.pg_reload_conf()"
                                       : "SELECT pg_catalog.pg_is_in_recovery()");
        return row && row->front() == "f";
    }

    bool waits_for_command() const { return restore_.running_for() >= kBriefRestore; }

    // The operation has no old primary if that server has been down since pgbalancer started.
    int old_primary() const {
        return op_.operation.old_primary >= 0 ? op_.operation.old_primary : op_.shared.former_primary();
    }

    bool primary_is_back() const {
        const int old = old_primary();
        if (op_.operation.kind != OperationKind::failover || old < 0 || old >= op_.node_count() || old == node_) {
            return false;
        }
        const NodeSnapshot seen = op_.snapshot(old);
        return seen.status == NodeStatus::up && seen.role == NodeRole::primary;
    }

    // Restarts the standby without its restore_command. If that is impossible, the wait continues: the command may end.
    Status bypass_command() {
        if (!restore_.can_bypass()) {
            log_at(LogLevel::warning, "cannot restart {} to bypass its restore_command: restart_command is not set",
                   op_.name(node_));
            return Ok{};
        }
        const Status restarted = restore_.bypass();
        if (has_left_recovery()) {
            return Ok{};
        }
        if (restarted && primary_is_back()) {
            op_.reporter.release();
            return withdrawn(true);
        }
        if (const Status asked = request_promotion(op_, node_); !asked) {
            return make_error("{}; {}", restore_.cause(), (restarted ? asked : restarted).error().message);
        }
        return Ok{};
    }

    // Withdraws the promotion request by restarting the standby. Otherwise the standby would become a primary whenever
    // its replay ends, perhaps while the old primary runs. So writes stay held until the restart.
    Status withdraw() {
        hang_handled_ = hang_handled_ || waits_for_command();
        const bool back = primary_is_back();
        if (back && hang_handled_) {
            (void)restore_.set_aside(); // lets the restarted standby connect to the primary
        }
        const auto release = [&] {
            if (back) {
                op_.reporter.release();
            }
        };
        if (const Status restarted = restore_.restart(release); !restarted) {
            return make_error("{}, and may become a primary later: {}", cause(), restarted.error().message);
        }
        // If the promotion completed at the last moment while the old primary is in use, the node gets quarantined.
        return !back && has_left_recovery() ? Status(Ok{}) : withdrawn(back);
    }

    Error withdrawn(bool primary_is_back) {
        if (primary_is_back) {
            const auto receives = [this] { return receives_from(op_, node_, old_primary()); };
            (void)op_.await(receives, kRejoinTime, kPromotionPoll);
        }
        return {.message =
                    fmt::format("{}, and was not promoted{}", cause(), primary_is_back ? "; the primary is back" : ""),
                .sqlstate = std::string(kPromotionWithdrawn)};
    }

    RunningOperation &op_;
    int node_;
    std::chrono::milliseconds timeout_;
    Wake wake_;
    RestoreWatch restore_;
    std::chrono::nanoseconds began_ = monotonic_now();
    int polls_ = 0;
    bool hang_handled_ = false;
};

// Tells the supervisor which node is promoted next. Returns false if the promotion is not permitted. A single
// pgbalancer's switchover may return to the old primary even without a supervisor.
bool announce_promotion(RunningOperation &op, int node) {
    const bool goes_back = node == op.operation.old_primary && op.operation.kind != OperationKind::takeover;
    return op.reporter.await_permission(node) || (!op.needs_permission && goes_back);
}

// Returns whether the standby has a request to promote, or nullopt if it does not say. A standby removes the file
// `promote` when it takes up the request. From then on, it refuses to resume its replay.
std::optional<bool> has_request(RunningOperation &op, int node) {
    const auto file = op.query_row(node, "SELECT (pg_catalog.pg_stat_file('promote', true)).size IS NOT NULL");
    if (!file || file->front() == "t") {
        return file ? std::optional(true) : std::nullopt;
    }
    const Status resumed =
        op.execute(node, "SELECT pg_catalog.pg_wal_replay_resume() WHERE NOT pg_catalog.pg_is_wal_replay_paused()");
    if (!resumed && resumed.error().sqlstate != "55000") { // 55000: the promotion is ongoing, or recovery has ended
        return std::nullopt;
    }
    return !resumed;
}

Status promote_by_command(RunningOperation &op, int node) {
    if (!announce_promotion(op, node) || (op.needs_permission && !op.leads())) {
        return leadership_lost(op, node);
    }
    const int old_primary = op.operation.old_primary;
    const BackendConfig *old = old_primary < 0 ? nullptr : &op.backend(old_primary);
    const auto timeout = op.config.failover_command_timeout;
    RestoreWatch restore(op, node);
    const auto ended = op.run({.parameter = "failover_command",
                               .text = op.config.failover_command,
                               .nodes = {.node = old, .new_primary = &op.backend(node), .old_primary = old},
                               .timeout = timeout,
                               .on_tick = [&] { restore.poll(); }});
    // A command such as pg_ctl promote waits for the promotion, and fails when it gives up.
    if (!ended && !restore.hangs()) {
        if (!has_begun_promotion(op, node)) {
            return ended.error();
        }
        log_at(LogLevel::warning, "{}; the promotion has begun nevertheless", ended.error().message);
    }
    return PromotionWait(op, node, timeout, Wake::no).run();
}

} // namespace

bool has_begun_promotion(RunningOperation &op, int node) { return has_request(op, node).value_or(false); }

Status settle_promotion(RunningOperation &op, int node) {
    // A standby with the request stops its WAL receiver as soon as it has replayed all WAL. Any user can see that.
    constexpr const char *kStateQuery =
        "SELECT pg_catalog.pg_is_in_recovery(), pg_catalog.pg_last_wal_replay_lsn() >= "
        "pg_catalog.pg_last_wal_receive_lsn() AND EXISTS (SELECT FROM pg_catalog.pg_stat_wal_receiver)";
    op.reporter.progress(30, fmt::format("the primary is back, but {} may still be promoting", op.name(node)));
    bool was_idle = false;
    bool has_tried = false;
    for (; !op.reporter.is_abandoned() && op.shared.primary_node() >= 0; op.pause(kSettlePoll)) {
        const auto state = op.query_row(node, kStateQuery, 2);
        if (state && state->front() == "f") {
            return Ok{};
        }
        std::optional<bool> is_pending;
        if (state) {
            is_pending = has_request(op, node);
        }
        const bool is_idle = state && state->back() == "t";
        const bool stays_idle = std::exchange(was_idle, is_idle) && is_idle;
        NodeObservation seen;
        const bool is_lost = !state && op.shared.read_observation(node, seen) &&
                             (seen.outcome == CheckOutcome::failed || seen.outcome == CheckOutcome::starting);
        if (!is_pending.value_or(!stays_idle) || is_lost || op.reporter.must_stop()) {
            if (!op.reporter.is_abandoned()) {
                op.reporter.release();
            }
            return Error{"the primary is back"};
        }
        if (is_pending.has_value() && !std::exchange(has_tried, true) &&
            PromotionWait(op, node, kSettleTime, Wake::yes).take_back()) {
            return make_error("{} was not promoted; the primary is back", op.name(node));
        }
    }
    return Error{op.reporter.is_abandoned() ? kStoppedEarly : "the primary is lost again"};
}

Status await_promotion(RunningOperation &op, int node, std::chrono::milliseconds timeout) {
    return PromotionWait(op, node, timeout, Wake::yes).run();
}

Status promote_over_sql(RunningOperation &op, int node, std::chrono::milliseconds timeout) {
    if (!announce_promotion(op, node)) {
        return leadership_lost(op, node);
    }
    if (Status asked = request_promotion(op, node); !asked) {
        return asked;
    }
    return await_promotion(op, node, timeout);
}

Status promote(RunningOperation &op, int node) {
    (void)end_read_only(op, node); // the next round tries again, and logs the error
    // The new primary commits nothing until the record names it. If this statement arrives late, commits only wait.
    if (commit_holders(op.shared).needs_proof) {
        const Status set = alter_setting(op, node, "synchronous_standby_names", std::string(kAwaitNoStandby));
        if (Status loaded = set ? reload_server(op, node) : set; !loaded && (!op.force || op.resumes)) {
            return loaded;
        }
    } else if (op.config.synchronous_mode == SynchronousMode::automatic) {
        // The standby may have inherited another pgbalancer's list, which this one would leave alone.
        const auto list = op.query_row(node, "SHOW synchronous_standby_names");
        if (list && parse_synchronous_names(list->front()).is_managed() &&
            alter_setting(op, node, "synchronous_standby_names", std::nullopt)) {
            (void)reload_server(op, node);
        }
    }
    return op.config.failover_command.empty() ? promote_over_sql(op, node, op.config.failover_command_timeout)
                                              : promote_by_command(op, node);
}

} // namespace pgbalancer
