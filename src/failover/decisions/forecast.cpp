#include "failover/forecast.h"

#include "common/clock.h"
#include "common/result.h"
#include "config/discovery.h"
#include "config/other_site.h"
#include "failover/commit_holders.h"
#include "failover/failover_policy.h"
#include "failover/guard_policy.h"
#include "pgclient/logins.h"
#include "pgclient/server_text.h"
#include "shm/names.h"

#include <algorithm>
#include <unistd.h>

namespace pgbalancer {

namespace {

using namespace std::chrono_literals;

// A standby counts as keeping up if it had all WAL at most this long before the primary's last sample.
constexpr int64_t kCaughtUpUs = 1000000;
constexpr auto kUsualPromotion = 500ms;
constexpr uint64_t kReplayBytesPerMs = 64 << 10; // 64 MB/s
constexpr int kMaxMeasuredFailovers = 5;

class Forecaster {
  public:
    Forecaster(const SharedState &shared, const Config &config) : shared_(shared), config_(config) {}

    Forecast forecast() {
        // A node that a reload has just added may not be in this process's configuration yet.
        const int count = std::min(shared_.node_count(), static_cast<int>(config_.backends.size()));
        const int primary = shared_.primary_node();
        result_.lost = primary < 0;
        result_.primary = primary < 0 ? shared_.former_primary() : primary;
        const AcceptedHistory accepted = shared_.accepted_history();
        const bool has_no_leader = is_standby_cluster(config_) ? accepted.followed_site == 0 : accepted.is_standby_site;
        result_.primary = result_.primary < count && !(result_.lost && has_no_leader) ? result_.primary : -1;
        const std::vector<Problem> problems = find_problems(last_answers(shared_, config_));
        for (int node = 0; node < count; node++) {
            note_problems(nodes_.emplace_back(last_seen(node)), problems, false);
        }
        const SuccessionRules rules = rules_of(shared_, config_, result_.primary);
        result_.succession = decide_succession(nodes_, rules);
        result_.obstacle = why_not_started();
        if (result_.obstacle.empty()) {
            result_.obstacle = result_.succession.obstacle;
        }
        if (result_.obstacle.empty()) {
            result_.obstacle = obstacle_of(problems, result_.primary, kHindersEveryFailover);
        }
        if (result_.obstacle.empty()) {
            result_.obstacle = missing_program();
        }
        if (shared_.in_maintenance()) {
            // Other obstacles are listed first, because ending maintenance mode would not remove them.
            const std::string maintenance = fmt::format("maintenance mode is on: {}", kMaintenanceMeaning);
            result_.obstacle += (result_.obstacle.empty() ? "" : "; ") + maintenance;
        }
        if (!result_.obstacle.empty()) {
            result_.succession.successor = -1;
        } else if (!is_standby_cluster(config_)) {
            result_.obstacle = why_no_writes();
        }
        for (const Problem &problem : problems) {
            // A problem that prevents a failover is already reported, with its standby or as the obstacle.
            if (!problem.prevents(failover_bars(config_) | kHindersEveryFailover) &&
                (problem.hinders & ~(kHindersRecovery | kHindersRestart | kHindersKeepingWal)) != 0) {
                add_remark(problem.node, problem.text());
            }
        }
        if (const std::string_view doubt = warning_of(rules.doubt); !doubt.empty()) {
            result_.remarks.emplace_back(doubt);
        }
        for (const NodeFacts &node : nodes_) {
            NodeLogins logins;
            const bool known = node.status != NodeStatus::removed && shared_.read_logins(node.node, logins);
            add_remark(node.node, known ? login_remark(logins) : "");
            add_remark(node.node, synchronous_remark(shared_, config_, node.node));
            add_remark(node.node, shared_.lag_remark(node.node));
        }
        Operation last;
        if (shared_.read_operation(shared_.last_operation(), last) && last.kind == OperationKind::failover &&
            last.state == OperationState::failed) {
            result_.remarks.push_back(fmt::format("the last failover failed: {}", last.message.view()));
        }
        estimate_wait();
        return std::move(result_);
    }

  private:
    void add_remark(int node, const std::string &text) {
        if (!text.empty()) {
            result_.remarks.push_back(fmt::format("{}: {}", nodes_[static_cast<size_t>(node)].name, text));
        }
    }

    // Returns the node's facts from its last answer about its WAL, updated with newer WAL positions.
    NodeFacts last_seen(int node) {
        NodeFacts facts = facts_of(shared_, config_, node);
        NodeLogins logins;
        if (!shared_.read_logins(node, logins)) {
            facts.query_error = "the node has not been checked yet";
            return facts;
        }
        NodeSnapshot snapshot;
        if (shared_.read_node(node, snapshot) && snapshot.refuses_logins) {
            facts.query_error = snapshot.last_error.view();
            return facts;
        }
        const LoginResult &login = logins.of(LoginPurpose::operations);
        facts.answered =
            logins.status_monotonic_us != 0 && login.state != LoginVerdict::refused &&
            (facts.status == NodeStatus::up || facts.status == NodeStatus::quarantined || is_taken_out(facts.status));
        if (!facts.answered &&
            !needs_login(LoginPurpose::operations, config_, config_.backends[static_cast<size_t>(node)])) {
            facts.query_error = "automatic failover is off";
            return facts;
        }
        if (!facts.answered) {
            facts.query_error = login.is_bad() ? std::string(login.error.view()) : "the node has not been checked yet";
            return facts;
        }
        facts.reported = logins.server_status;
        if (facts.role != NodeRole::unknown) { // the role may have changed since the server's answer
            facts.reported.in_recovery = facts.role == NodeRole::standby;
        }
        NodePosition position;
        if (shared_.read_position(node, position) && position.lsn != 0 &&
            position.sampled_monotonic_us > logins.status_monotonic_us) {
            facts.reported.replayed_lsn = position.lsn;
            facts.reported.received_lsn = std::max(position.received_lsn, position.lsn);
            facts.reported.may_have_more = facts.reported.may_have_more && position.received_lsn == 0;
        }
        facts.caught_up = is_caught_up(position);
        return facts;
    }

    bool is_caught_up(const NodePosition &standby) const {
        NodePosition primary;
        return !result_.lost && result_.primary >= 0 && standby.received_until_us != 0 &&
               shared_.read_position(result_.primary, primary) && standby.epoch == primary.epoch &&
               primary.sampled_monotonic_us - standby.received_until_us <= kCaughtUpUs;
    }

    // Returns why a failover would not even be started, or an empty text if it would be.
    std::string why_not_started() const {
        if (!config_.backend_discovery.empty()) {
            return managed_elsewhere(config_);
        }
        std::vector<NodeSnapshot> snapshots(nodes_.size());
        for (size_t i = 0; i < nodes_.size(); i++) {
            const BackendConfig &backend = config_.backends[i];
            snapshots[i].status = nodes_[i].status;
            snapshots[i].role = nodes_[i].role;
            const NodeSnapshot now = current_snapshot(shared_, static_cast<int>(i));
            snapshots[i].fault = now.fault;
            const bool is_in_the_way = result_.primary < 0 || result_.primary == static_cast<int>(i);
            if (awaits_operator(now) || (now.fault == NodeFault::writable && is_in_the_way)) {
                return fmt::format("{}: {}", nodes_[i].name, now.last_error.view());
            }
            if (backend.always_primary && !backend.removed) {
                return fmt::format("{} is never replaced as the primary: its flag is ALWAYS_PRIMARY", nodes_[i].name);
            }
        }
        if (std::string problem = shared_.state_file_problem(); !problem.empty() && !config_.use_watchdog) {
            return problem;
        }
        if (result_.lost && !is_standby_cluster(config_) &&
            !has_known_primary(shared_.accepted_history(), shared_.former_primary())) {
            return explain_unknown_primary(shared_.accepted_history());
        }
        if (!result_.lost && result_.primary >= 0) {
            snapshots[static_cast<size_t>(result_.primary)].status = NodeStatus::down;
        }
        const PrimaryView view =
            view_primary(snapshots, config_.backends,
                         {.former = result_.primary, .is_standby_cluster = is_standby_cluster(config_)});
        if (result_.primary >= 0 && !is_standby_cluster(config_) &&
            !config_.backends[static_cast<size_t>(result_.primary)].allow_to_failover) {
            return nodes_[static_cast<size_t>(result_.primary)].name +
                   " would not be replaced: its flag is DISALLOW_TO_FAILOVER";
        }
        if (view.condition == PrimaryCondition::no_failover) {
            return "the primary was detached by an operator, or its role is unknown";
        }
        if (!view.standby) {
            return fmt::format("no standby is available for promotion{}", rejections());
        }
        return lacks_majority() ? "the failover waits until a majority of the pgbalancers has lost the primary" : "";
    }

    // Returns true if this pgbalancer has lost the primary, but too few of the others have.
    bool lacks_majority() const {
        WatchdogView view;
        if (!result_.lost || !config_.use_watchdog || (shared_.hold() & kHoldFailover) != 0 ||
            !shared_.watchdog().view.read(view)) {
            return false;
        }
        std::vector<PeerVote> others;
        for (size_t peer = 0; peer < kPeerSlots; peer++) {
            if (view.peers[peer].voter && static_cast<int>(peer) != config_.pgbalancer_node_id) {
                const PeerVotesShm &vote = shared_.watchdog().votes[peer];
                others.push_back({.voted = vote.counts(), .lost = !vote.sees_primary});
            }
        }
        return !is_lost_by_majority(others, config_.failover_require_consensus);
    }

    // Any eligible standby is promoted if it turns out to have the most WAL, so each of them must be able to take
    // writes.
    std::string why_no_writes() const {
        const NodeFacts &successor = nodes_[static_cast<size_t>(result_.succession.successor)];
        if (!successor.no_writes.empty()) {
            return fmt::format("{} would be promoted, but {}", successor.name, successor.no_writes);
        }
        for (const Assessment &assessment : result_.succession.nodes) {
            const NodeFacts &node = nodes_[static_cast<size_t>(assessment.node)];
            if (assessment.eligible && !node.no_writes.empty()) {
                return fmt::format("{} would be promoted if it had the most WAL, but {}", node.name, node.no_writes);
            }
        }
        return {};
    }

    // Returns an error text if failover_command starts with an absolute path that is not executable. Does not run it.
    std::string missing_program() const {
        const std::string &command = config_.failover_command;
        const std::string program = command.substr(0, command.find_first_of(" \t"));
        const bool path = program.starts_with('/') && program.find_first_of("'\"\\$%;&|<>()`") == std::string::npos;
        return path && access(program.c_str(), X_OK) != 0 ? system_error("failover_command cannot run", program).message
                                                          : std::string();
    }

    std::string rejections() const {
        std::string text;
        for (const Assessment &assessment : result_.succession.nodes) {
            text += fmt::format("; {}: {}", nodes_[static_cast<size_t>(assessment.node)].name, assessment.reason);
        }
        return text;
    }

    void estimate_wait() {
        ForecastWait &wait = result_.wait;
        NodeObservation seen;
        const bool is_known = result_.primary >= 0 && shared_.read_observation(result_.primary, seen);
        wait.confirmation = is_known ? confirm_time_of(config_, seen) : config_.failover_confirm_time;
        if (result_.primary >= 0) {
            const BackendConfig &backend = config_.backends[static_cast<size_t>(result_.primary)];
            auto delay = backend.health_check_retry_delay;
            for (int retry = 0; retry < backend.health_check_max_retries; retry++) {
                wait.detection += delay;
                delay = std::min(2 * delay, std::max(backend.health_check_period, backend.health_check_retry_delay));
            }
            wait.silent_detection = wait.detection + backend.health_check_period +
                                    backend.health_check_timeout * (backend.health_check_max_retries + 1);
        }
        std::chrono::microseconds held{0};
        const uint64_t last = shared_.last_operation();
        for (uint64_t id = last; id > 0 && id + kOperationEntries > last && wait.measured < kMaxMeasuredFailovers;
             id--) {
            Operation operation;
            if (shared_.read_operation(id, operation) && operation.kind == OperationKind::failover &&
                operation.state == OperationState::succeeded) {
                held += std::chrono::microseconds(operation.hold_us);
                wait.measured++;
            }
        }
        wait.promotion = wait.measured == 0
                             ? kUsualPromotion
                             : std::chrono::duration_cast<std::chrono::milliseconds>(held / wait.measured);
        if (config_.guard_primary && config_.use_watchdog && result_.primary >= 0 && !is_standby_cluster(config_) &&
            config_.backends[static_cast<size_t>(result_.primary)].member >= 0) {
            // This time runs from the loss, like the other phases. A measured promotion may include a part of it.
            const auto fenced = std::chrono::milliseconds(kFencedAfterUs / 1000);
            wait.guard = std::max(fenced + kUsualPromotion - wait.total(), 0ms);
        }
        if (const Assessment *successor = result_.succession.find(result_.succession.successor)) {
            wait.replay = std::chrono::milliseconds(successor->replay_bytes / kReplayBytesPerMs);
        }
    }

    const SharedState &shared_;
    const Config &config_;
    std::vector<NodeFacts> nodes_;
    Forecast result_;
};

} // namespace

Forecast forecast_failover(const SharedState &shared, const Config &config) {
    return Forecaster(shared, config).forecast();
}

std::string synchronous_remark(const SharedState &shared, const Config &config, int node) {
    const auto slot = static_cast<size_t>(node);
    const bool contradicts = slot < config.backends.size() && config.backends[slot].tags.nosync() &&
                             !config.backends[slot].removed && is_reported_as_synchronous(shared, node);
    return contradicts ? "commits wait for this standby although it has the tag nosync; check synchronous_standby_names"
                       : "";
}

std::string login_remark(const NodeLogins &logins, bool details) {
    std::string text;
    for (const LoginPurpose purpose : kLoginPurposes) {
        const LoginResult &result = logins.of(purpose);
        if (result.is_bad()) {
            const std::string user(name_of(purpose));
            text += text.empty() ? "" : "; ";
            text += result.state == LoginVerdict::refused
                        ? fmt::format("the server refuses the login of {}", user)
                        : fmt::format("the server rejects a query that {} needs", user);
            text += details ? ": " + plain_refusal(result.error.view()) : "";
        }
    }
    return text;
}

} // namespace pgbalancer
