// promotion.cpp: queries the servers, chooses the standby to promote with successor.h, and promotes it.
#include "common/log.h"
#include "failover/steps.h"
#include "failover/successor.h"
#include "pgclient/standing.h"

#include <algorithm>

namespace pgbalancer {

using namespace std::chrono_literals;

// ---- Choosing the standby ----

std::vector<Problem> survey_conditions(Workbench &bench, std::span<const int> nodes) {
    const bool failover = bench.operation.kind == OperationKind::failover;
    const auto timeout = failover ? 2000ms : kStatementTime;
    const auto question = [&](int node, bool superuser) {
        return conditions_question(bench.backend(node), {.superuser = superuser, .costly = !failover});
    };
    auto questions = bench.ask_nodes(
        nodes, [&](int node) { return question(node, true); }, timeout);
    AskedCluster cluster = last_answers(bench.shared, bench.config);
    cluster.primary = bench.operation.old_primary;
    for (size_t i = 0; i < nodes.size(); i++) {
        Result<Rows> &rows = questions[i].answer;
        if (!rows && rows.error().sqlstate == "42501") { // insufficient_privilege
            rows = bench.server(nodes[i]).ask(question(nodes[i], false), timeout);
        }
        if (rows) {
            AskedNode &asked = cluster.nodes[static_cast<size_t>(nodes[i])];
            asked.answers = read_answers(*rows);
            asked.role = role_in(asked.answers);
            asked.present = asked.present || asked.role == NodeRole::standby;
        }
    }
    return find_problems(cluster);
}

namespace {

constexpr auto kSurveyTime = 2000ms; // a standby that answers more slowly is not promoted
constexpr auto kPause = 10ms;
constexpr auto kPauseForReplay = 60ms; // 3 s in total over kMostRounds
constexpr int kMostRounds = 50;

// Stores a standby's answer in `facts`. Returns true if its position may still advance, so it must be asked again.
bool take_answer(const Result<Rows> &answer, NodeFacts &facts) {
    const auto standing = answer && answer->size() == 1 ? read_standing(answer->front()) : std::nullopt;
    const uint64_t before = facts.standing.received_lsn;
    facts.answered = standing.has_value();
    if (!standing) {
        facts.complaint = answer ? "the server sent an invalid answer about its WAL position" : answer.error().message;
        return false;
    }
    facts.standing = *standing;
    return standing->may_have_more || (standing->receives && standing->received_lsn != before);
}

// Queries the standbys until their positions are stable. A standby that fails to answer is not queried again.
void poll_positions(Workbench &bench, std::vector<NodeFacts> &nodes, std::vector<int> asked) {
    bool settled = false;
    for (int round = 0; round < kMostRounds && !settled && !asked.empty(); round++) {
        const auto questions = bench.ask_nodes(
            asked, [](int) { return kStandingQuestion; }, kSurveyTime);
        settled = round > 0;
        auto pause = kPause;
        for (size_t i = 0; i < asked.size(); i++) {
            NodeFacts &facts = nodes[static_cast<size_t>(asked[i])];
            settled = !take_answer(questions[i].answer, facts) && settled;
            pause = facts.answered && facts.standing.may_have_more ? kPauseForReplay : pause;
        }
        std::erase_if(asked, [&](int node) { return !nodes[static_cast<size_t>(node)].answered; });
        if (!settled) {
            std::this_thread::sleep_for(pause);
        }
    }
}

// Logs the problems that affect this operation, which continues despite them. Returns their messages, each preceded by
// "; ", for the operation's outcome.
std::string warn_of(Workbench &bench, std::span<const Problem> problems, int successor, bool orderly) {
    const unsigned of_successor = orderly ? kHindersSwitchoverTo : kHindersFailoverTo | kHindersWritesAfterFailover;
    std::string messages;
    for (const Problem &problem : problems) {
        if ((problem.hinders & (problem.node == successor ? of_successor : kHindersSwitchoverFrom)) != 0) {
            log_at(LogLevel::warning, "{}: {}", bench.name(problem.node), problem.text());
            messages += "; " + problem.message;
        }
    }
    return messages;
}

} // namespace

Succession survey_standbys(Workbench &bench, bool orderly) {
    std::vector<NodeFacts> nodes;
    std::vector<int> asked;
    for (int node = 0; node < bench.node_count(); node++) {
        const NodeFacts &facts = nodes.emplace_back(facts_of(bench.shared, bench.config, node));
        if (node != bench.operation.old_primary && (may_succeed(facts) || facts.synchronous)) {
            asked.push_back(node);
        }
    }
    poll_positions(bench, nodes, asked);
    std::vector<int> answering;
    for (const NodeFacts &node : nodes) {
        if (node.answered || (orderly && node.node == bench.operation.old_primary)) {
            answering.push_back(node.node);
        }
    }
    const std::vector<Problem> problems = survey_conditions(bench, answering);
    for (NodeFacts &node : nodes) {
        note_problems(node, problems, orderly);
    }
    SuccessionRules rules = rules_of(bench.shared, bench.config, bench.operation.old_primary);
    rules.system_identifier = bench.system_identifier;
    rules.timeline = bench.timeline;
    rules.orderly = orderly;
    rules.wanted = bench.operation.node;
    rules.force = bench.force;
    Succession succession = decide_succession(nodes, rules);
    for (const Assessment &assessment : succession.nodes) {
        log_at(assessment.uncertain ? LogLevel::warning : LogLevel::info, "{}: {}{}", bench.name(assessment.node),
               assessment.reason,
               assessment.uncertain
                   ? "; the standby may have more WAL than it reports, because it has not started streaming yet"
                   : "");
    }
    if (orderly && !bench.force) {
        const int primary = bench.operation.old_primary;
        if (const std::string obstacle = obstacle_of(problems, primary, kHindersSwitchoverFrom); !obstacle.empty()) {
            return {.obstacle = fmt::format("{} cannot become a standby: {}", bench.name(primary), obstacle)};
        }
    }
    if (succession.successor >= 0) {
        succession.warnings = warn_of(bench, problems, succession.successor, orderly);
    }
    return succession;
}

// ---- Promoting it ----

namespace {

constexpr auto kPromotionLook = 2ms; // short polling interval, because clients are waiting
constexpr int kLooksPerNudge = 10;
constexpr auto kBriefRestore = 500ms; // a working restore_command may take this long
constexpr auto kRejoinTime = 10000ms;
constexpr auto kClockMargin = 10ms; // subtracted from the lease, in case a clock is adjusted meanwhile

// Whether to reload the standby while waiting. Right after the primary's crash the standby may sleep for
// wal_retrieve_retry_interval, and would see the promotion request only afterwards. A reload wakes it.
enum class Nudge { no, yes };

Error lost_lead(Workbench &bench, int node) {
    return make_error("{} was not promoted: this pgbalancer is no longer the leader", bench.name(node));
}

// Requests the promotion only within the leader's lease, while no other pgbalancer can lead. The server checks the
// deadline against its own clock, because the request may be delayed in transit for any length of time.
Status ask_within_lease(Workbench &bench, int node) {
    while (bench.leads()) {
        const auto clock = bench.ask_row(node, "SELECT extract(epoch FROM pg_catalog.clock_timestamp())", 1);
        if (!clock) {
            return clock.error();
        }
        const auto left = std::chrono::duration<double>(bench.lease_left() - kClockMargin);
        const auto asked =
            bench.ask_row(node,
                          "SELECT CASE WHEN extract(epoch FROM pg_catalog.clock_timestamp()) < " + clock->front() +
                              " + " + std::to_string(left.count()) + " THEN pg_catalog.pg_promote(false) END",
                          1);
        if (!asked) {
            return asked.error();
        }
        if (!asked->front().empty()) {
            return Ok{};
        }
    }
    return lost_lead(bench, node);
}

Status ask_to_promote(Workbench &bench, int node) {
    const Status asked =
        bench.asks_leave ? ask_within_lease(bench, node) : bench.execute(node, "SELECT pg_catalog.pg_promote(false)");
    if (!asked) {
        return Error{.message = fmt::format("{} (see cluster_admin_user)", asked.error().message),
                     .sqlstate = asked.error().sqlstate};
    }
    return Ok{};
}

// Waits until a standby that was asked to promote has left recovery.
class PromotionWait {
  public:
    PromotionWait(Workbench &bench, int node, std::chrono::milliseconds timeout, Nudge nudge)
        : bench_(bench), node_(node), timeout_(timeout), nudge_(nudge), restore_(bench, node) {}

    Status run() {
        Status promoted = await_end();
        if (noticed_hang_) {
            put_back_restore_command(bench_, node_);
        }
        return promoted;
    }

  private:
    enum class Event { timeout, promoted, lost, hangs, primary_is_back };

    Status await_end() {
        Event event = await_event();
        if (event == Event::hangs) {
            noticed_hang_ = true;
            log_at(LogLevel::warning, "{}, and cannot leave recovery", restore_.cause());
            bench_.reporter.progress(restore_.cause());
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
        // No withdrawal is needed for a lost standby: it has forgotten the request when it comes back.
        return make_error("{} was asked to become the primary, but {}", bench_.name(node_),
                          event == Event::lost ? "stopped responding"
                                               : fmt::format("did not finish within {} ms", timeout_.count()));
    }

    Event await_event() {
        Event event = Event::timeout;
        const auto happened = [&] {
            if (has_left_recovery()) {
                event = Event::promoted;
                return true;
            }
            restore_.look();
            event = bench_.is_lost(node_)                      ? Event::lost
                    : waits_for_command() && primary_is_back() ? Event::primary_is_back
                    : restore_.hangs() && !noticed_hang_       ? Event::hangs
                                                               : Event::timeout;
            return event != Event::timeout;
        };
        (void)await(happened, timeout_, kPromotionLook);
        return event;
    }

    bool has_left_recovery() {
        const bool nudges = nudge_ == Nudge::yes && looks_++ % kLooksPerNudge == 0;
        const auto row = bench_.ask_row(node_,
                                        nudges ? "SELECT pg_catalog.pg_is_in_recovery() AND pg_catalog.pg_reload_conf()"
                                               : "SELECT pg_catalog.pg_is_in_recovery()",
                                        1);
        return row && row->front() == "f";
    }

    bool waits_for_command() const { return restore_.running_for() >= kBriefRestore; }

    bool primary_is_back() const {
        const int old_primary = bench_.operation.old_primary;
        if (bench_.operation.kind != OperationKind::failover || old_primary < 0 || old_primary == node_) {
            return false;
        }
        const NodeSnapshot seen = bench_.snapshot(old_primary);
        return seen.status == NodeStatus::up && seen.role == NodeRole::primary;
    }

    // Restarts the standby without its restore_command. If that is impossible, the wait continues: the command may end.
    Status bypass_command() {
        if (!restore_.can_bypass()) {
            log_at(LogLevel::warning, "cannot restart {} to bypass its restore_command: restart_command is not set",
                   bench_.name(node_));
            return Ok{};
        }
        const Status restarted = restore_.bypass();
        if (has_left_recovery()) {
            return Ok{};
        }
        if (restarted && primary_is_back()) {
            bench_.reporter.release();
            return withdrawn(true);
        }
        if (const Status asked = ask_to_promote(bench_, node_); !asked) {
            return make_error("{}; {}", restore_.cause(), (restarted ? asked : restarted).error().message);
        }
        return Ok{};
    }

    // Withdraws the promotion request by restarting the standby. Otherwise the standby would become a primary whenever
    // its restore_command ends, perhaps while the old primary runs.
    Status withdraw() {
        noticed_hang_ = true;
        const bool back = primary_is_back();
        if (back) {
            bench_.reporter.release();
            (void)restore_.set_aside(); // lets the restarted standby connect to the primary
        }
        if (const Status restarted = restore_.restart(); !restarted) {
            return make_error("{}, and may become a primary when that command ends: {}", restore_.cause(),
                              restarted.error().message);
        }
        // If the promotion completed at the last moment while the old primary is in use, the node gets quarantined.
        return !back && has_left_recovery() ? Status(Ok{}) : withdrawn(back);
    }

    Error withdrawn(bool primary_is_back) {
        if (primary_is_back) {
            const auto receives = [this] { return receives_from(bench_, node_, bench_.operation.old_primary); };
            (void)await(receives, kRejoinTime, kPromotionLook);
        }
        return {.message = fmt::format("{}, and was not promoted{}", restore_.cause(),
                                       primary_is_back ? "; the primary is back" : ""),
                .sqlstate = std::string(kPromotionWithdrawn)};
    }

    Workbench &bench_;
    int node_;
    std::chrono::milliseconds timeout_;
    Nudge nudge_;
    RestoreWatch restore_;
    int looks_ = 0;
    bool noticed_hang_ = false;
};

Status promote_by_command(Workbench &bench, int node) {
    if (bench.asks_leave && (!bench.reporter.await_leave(node) || !bench.leads())) {
        return lost_lead(bench, node);
    }
    const int old_primary = bench.operation.old_primary;
    const BackendConfig *old = old_primary < 0 ? nullptr : &bench.backend(old_primary);
    const auto timeout = bench.config.failover_command_timeout;
    RestoreWatch restore(bench, node);
    const auto ended = bench.run({.parameter = "failover_command",
                                  .text = bench.config.failover_command,
                                  .nodes = {.node = old, .new_primary = &bench.backend(node), .old_primary = old},
                                  .timeout = timeout,
                                  .meanwhile = [&] { restore.look(); }});
    // A command such as pg_ctl promote waits for the promotion, and fails when it gives up.
    if (!ended && !restore.hangs()) {
        return ended.error();
    }
    return PromotionWait(bench, node, timeout, Nudge::no).run();
}

} // namespace

Status promote_over_sql(Workbench &bench, int node, std::chrono::milliseconds timeout) {
    if (bench.asks_leave && !bench.reporter.await_leave(node)) {
        return lost_lead(bench, node);
    }
    if (Status asked = ask_to_promote(bench, node); !asked) {
        return asked;
    }
    return PromotionWait(bench, node, timeout, Nudge::yes).run();
}

Status promote(Workbench &bench, int node) {
    return bench.config.failover_command.empty() ? promote_over_sql(bench, node, bench.config.failover_command_timeout)
                                                 : promote_by_command(bench, node);
}

} // namespace pgbalancer
