#include "health/health.h"

#include "common/clock.h"
#include "common/event_loop.h"
#include "common/log.h"
#include "common/text.h"
#include "config/config_loader.h"
#include "health/checks/defaults_watch.h"
#include "health/checks/node_checker.h"
#include "health/checks/readiness_checks.h"
#include "health/diagnosis/wait_watch.h"
#include "health/discovery/discovery.h"
#include "health/peers/peer_channel.h"
#include "health/replication/fork_reader.h"
#include "health/replication/history_checker.h"
#include "health/replication/position_sampler.h"
#include "health/replication/synchronous_session.h"
#include "ipc/control_loop.h"
#include "pgclient/connection.h"
#include "pgclient/optional_functions.h"
#include "shm/node_report.h"

#include <algorithm>
#include <map>
#include <memory>
#include <optional>
#include <vector>

namespace pgbalancer {

namespace {

using namespace std::chrono_literals;

// The process reports that it is ready when every node has been checked once, the defaults of roles and databases have
// been read, and a standby cluster has asked the other site, or at the latest after this time.
constexpr auto kReadyTimeout = 1000ms;
// The reply to a reload waits at most this long for test logins with the new settings.
constexpr auto kReloadLoginTimeout = 2000ms;
constexpr auto kRefusalsPollInterval = 500ms;
constexpr auto kReloadPollInterval = 5ms;
constexpr size_t kMaxReloadBytes = 400; // limit for the login problems, so that they fit into the reply to a reload

// Everything that examines one node. PositionSampler, DefaultsWatch and Discovery serve all nodes together.
struct NodeMonitors {
    NodeMonitors(EventLoop &loop, SharedState &shared, AddressBook &addresses, const Config &config, int index,
                 NodeChecker::Owner &owner)
        : logins(loop, shared, addresses, config, index), conditions(loop, shared, addresses, config, index),
          checker(loop, shared, addresses, config, index, owner),
          history(loop, shared, addresses, config, index, checker), forks(loop, addresses, config, index, checker) {}

    LoginChecker logins;
    ConditionWatch conditions;
    NodeChecker checker;
    HistoryChecker history;
    ForkReader forks;
};

class Health final : public NodeChecker::Owner, private ControlLoop {
  public:
    explicit Health(HealthContext context)
        : config_(std::move(context.config)), shared_(*context.shared), wakeups_(context.wakeups),
          control_(std::move(context.control)) {}

    int run() {
        clear_libpq_environment();
        control_.queue_when_full(loop_);     // the peers' cancel requests come in bursts
        shared_.instances().peers.store(-1); // a former health process may have left its number
        ready_timer_.arm<&Health::report_ready>(loop_, kReadyTimeout, this);
        if (!shared_.lets_servers_sleep()) {
            start_monitors();
        }
        if (config_.backends.empty() && config_.backend_discovery.empty()) {
            report_ready();
        }
        discovery_.configure(config_);
        refusals_timer_.arm<&Health::log_refusals>(loop_, kRefusalsPollInterval, this, true);
        return run_loop(loop_, control_);
    }

  private:
    bool is_monitoring() const { return positions_.has_value(); }

    void start_monitors() {
        check_nodes();
        sample_positions();
        // If the send fails, the supervisor finds the proposal at its next check of the nodes.
        synchronous_.emplace(loop_, shared_, addresses_, config_,
                             [this] { (void)control_.send(ControlType::sync_report); });
        defaults_.emplace(loop_, shared_, addresses_, config_);
        configure_peers();
        if ((shared_.hold() & kHoldSleep) != 0) {
            for (const auto &[index, monitors] : nodes_) {
                monitors->checker.allow_waking(config_.startup_grace);
            }
        }
    }

    // Closes every connection to the servers, and withdraws what must not be used unless it is current.
    void stop_monitors() {
        nodes_.clear();
        positions_.reset();
        defaults_.reset();
        synchronous_.reset();
        configure_peers();
        shared_.instances().publish({});
        shared_.publish_other_site_state({});
        shared_.role_members().forget();
        for (int index = 0; index < static_cast<int>(config_.backends.size()); index++) {
            shared_.publish_position(index, {});
        }
    }

    void after_turn() override {
        if (shared_.lets_servers_sleep() == is_monitoring()) {
            is_monitoring() ? stop_monitors() : start_monitors();
        }
        if (!ready_reported_ && are_nodes_checked_ && !(defaults_ && defaults_->awaits_first_answer()) &&
            !(positions_ && positions_->awaits_other_site())) {
            report_ready();
        }
    }

    bool report(int node) override {
        // If another node has become the primary during the sleep, the former primary is not worth waiting for.
        const NodeObservation &seen = nodes_.at(node)->checker.observation();
        NodeSnapshot before;
        if (const int primary = shared_.primary_node(); seen.outcome == CheckOutcome::answered && !seen.in_recovery &&
                                                        nodes_.contains(primary) && shared_.read_node(node, before) &&
                                                        before.role != NodeRole::primary) {
            nodes_.at(primary)->checker.allow_waking(0ms);
        }
        discovery_.check_soon();
        nodes_.at(node)->forks.check_soon();
        for (const auto &[index, monitors] : nodes_) {
            monitors->history.check_soon();
            if (seen.outcome != CheckOutcome::answered) {
                addresses_.resolve_again(index); // when one name moves, the others often move with it
            }
        }
        return control_.send_body(ControlType::node_report, NodeBody{.node = node});
    }

    void on_check_concluded() override {
        are_nodes_checked_ |=
            std::ranges::all_of(nodes_, [](const auto &node) { return node.second->checker.concluded(); });
    }

    void report_ready() {
        if (!ready_reported_ && control_.send(ControlType::ready)) {
            ready_reported_ = true;
            ready_timer_.disarm();
        }
    }

    bool on_message(const ControlMessage &message) override {
        if (message.type == ControlType::wake_up) {
            return true; // after_turn() reads the change
        }
        if (message.type == ControlType::remote_cancel || message.type == ControlType::ddl_for_peers) {
            return !peers_ || pass_to_peers(*peers_, message);
        }
        const auto body = message.body_as<NodeBody>();
        if (message.type != ControlType::node_suspect || !body || body->node < 0 ||
            body->node >= shared_.node_count()) {
            return false;
        }
        // Ignore a node without a checker. It was removed, or it is new and gets checked after this process reloads.
        if (nodes_.contains(body->node)) {
            addresses_.resolve_again(body->node);
            nodes_.at(body->node)->checker.suspect();
        }
        return true;
    }

    void configure_peers() {
        if (!config_.peers_via_database || !is_monitoring()) {
            peers_.reset();
            shared_.instances().peers.store(-1);
        } else if (peers_) {
            peers_->configure();
        } else {
            peers_.emplace(loop_, shared_, addresses_, config_, [this](const RemoteCancelBody &request) {
                (void)control_.send_body(ControlType::remote_cancel, request);
            });
        }
    }

    static bool pass_to_peers(PeerChannel &peers, const ControlMessage &message) {
        if (message.type == ControlType::remote_cancel) {
            return message.with_body<RemoteCancelBody>([&](const RemoteCancelBody &body) { peers.send_cancel(body); });
        }
        return message.with_body<PeerDdlBody>([&](const PeerDdlBody &body) { peers.send_ddl(body); });
    }

    // Logs one remark for each node that refuses functions, and another if it refuses more.
    void log_refusals() {
        for (const auto &[index, monitors] : nodes_) {
            const NodeReport node = read_node_report(shared_, index);
            FunctionSet &logged = logged_refusals_[node.snapshot.id];
            if ((node.refused_functions() & ~logged) != 0) {
                logged |= node.refused_functions();
                log_at(LogLevel::warning, "node {}: {}", node.snapshot.id, refusal_remark(node.refused_functions()));
            }
        }
    }

    void sample_positions() {
        // If the send fails, the supervisor saves the synchronous standbys with the next change.
        positions_.emplace(
            loop_, shared_, addresses_, config_, [this] { (void)control_.send(ControlType::sync_report); }, wakeups_);
    }

    // Creates, reconfigures or removes each node's checkers to match the configuration.
    void check_nodes() {
        addresses_.configure(config_);
        for (int index = 0; index < static_cast<int>(config_.backends.size()); index++) {
            if (config_.backends[static_cast<size_t>(index)].removed) {
                nodes_.erase(index);
            } else if (nodes_.contains(index)) {
                NodeMonitors &monitors = *nodes_.at(index);
                monitors.checker.configure(config_);
                monitors.history.configure();
                monitors.forks.configure();
                monitors.logins.configure(config_);
                monitors.conditions.query_again();
            } else {
                nodes_.emplace(index,
                               std::make_unique<NodeMonitors>(loop_, shared_, addresses_, config_, index, *this));
            }
        }
    }

    void on_addresses_changed(int index) {
        if (nodes_.contains(index)) {
            NodeMonitors &monitors = *nodes_.at(index);
            monitors.checker.configure(config_);
            monitors.checker.check_new_address();
            monitors.logins.configure(config_);
            monitors.conditions.query_again();
        }
        if (positions_) {
            positions_->configure(config_);
        }
    }

    void on_reload(ConfigLoad load) override {
        const std::vector<NodeNumber> old_slots = slots_of(config_);
        config_ = config_after_reload(config_, *load.config);
        reconfigure_log(config_);
        discovery_.configure(config_);
        if (is_monitoring()) {
            reconfigure_monitors(old_slots == slots_of(config_));
        }
        reloads_++;
        reloaded_at_ = monotonic_now();
        answer_reloads();
    }

    void reconfigure_monitors(bool has_same_nodes) {
        check_nodes();
        configure_peers();
        for (const auto &[index, monitors] : nodes_) {
            monitors->checker.try_new_settings();
        }
        synchronous_->poll();
        if (has_same_nodes) {
            positions_->retry_refused_functions();
            positions_->configure(config_);
        } else {
            sample_positions();
        }
    }

    void answer_reloads() {
        const auto tries = [](const auto &node) { return node.second->checker.tries_new_settings(); };
        if (std::ranges::any_of(nodes_, tries) && monotonic_now() - reloaded_at_ < kReloadLoginTimeout) {
            reload_timer_.arm<&Health::answer_reloads>(loop_, kReloadPollInterval, this);
            return;
        }
        const std::string problems = login_problems();
        for (; reloads_ > 0; reloads_--) {
            if (!control_.send(ControlType::reload_done,
                               std::as_bytes(std::span(problems.data(), reloads_ == 1 ? problems.size() : 0)))) {
                reload_timer_.arm<&Health::answer_reloads>(loop_, kReloadPollInterval, this); // the channel is full
                return;
            }
        }
    }

    // Returns a message that names all nodes where no login works, with the first node's reason. Empty if there is
    // none.
    std::string login_problems() const {
        std::string nodes;
        std::string reason;
        for (const auto &[index, monitors] : nodes_) {
            if (const std::string problem = monitors->checker.login_problem(); !problem.empty()) {
                nodes += fmt::format("{}node {}", nodes.empty() ? "" : ", ",
                                     config_.backends[static_cast<size_t>(index)].id);
                reason = reason.empty() ? problem : reason;
            }
        }
        return nodes.empty()
                   ? nodes
                   : shortened(fmt::format("pgbalancer cannot log in to {}: {}", nodes, reason), kMaxReloadBytes);
    }

    Config config_;
    SharedState &shared_;
    PositionWakeups wakeups_;
    EventLoop loop_{{.precise_timers = true}}; // for CommitSampler
    ControlChannel control_;
    TimerEvent ready_timer_;
    AddressBook addresses_{loop_, [this](int index) { on_addresses_changed(index); }};
    std::map<int, std::unique_ptr<NodeMonitors>> nodes_; // by index in config_.backends; lacks removed nodes
    std::optional<PositionSampler> positions_;
    std::optional<DefaultsWatch> defaults_;
    std::optional<SynchronousSession> synchronous_;
    std::optional<PeerChannel> peers_;
    Discovery discovery_{loop_, shared_, [this](const MembersBody &members) {
                             return control_.send_body(ControlType::members, members);
                         }};
    WaitWatch waits_{loop_, shared_, addresses_, config_, defaults_};
    std::map<NodeNumber, FunctionSet> logged_refusals_;
    TimerEvent refusals_timer_;
    int reloads_ = 0; // number of reload requests not yet answered
    std::chrono::nanoseconds reloaded_at_{0};
    TimerEvent reload_timer_;
    bool are_nodes_checked_ = false;
    bool ready_reported_ = false;
};

} // namespace

int run_health(HealthContext context) { return Health(std::move(context)).run(); }

} // namespace pgbalancer
