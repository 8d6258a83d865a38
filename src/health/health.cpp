#include "health/health.h"

#include "common/clock.h"
#include "common/event_loop.h"
#include "common/log.h"
#include "common/words.h"
#include "config/config_loader.h"
#include "config/config_text.h"
#include "health/condition_watch.h"
#include "health/defaults_watch.h"
#include "health/discovery.h"
#include "health/history_checker.h"
#include "health/login_checker.h"
#include "health/node_checker.h"
#include "health/position_sampler.h"
#include "ipc/control_loop.h"
#include "pgclient/connection.h"

#include <algorithm>
#include <memory>
#include <optional>
#include <vector>

namespace pgbalancer {

namespace {

using namespace std::chrono_literals;

// The process reports that it is ready when every node has been checked once, or at the latest after this time.
constexpr auto kFirstLook = 1000ms;
// The reply to a reload waits at most this long for test logins with the new settings.
constexpr auto kReloadLogins = 2000ms;
constexpr auto kReloadLook = 5ms;
constexpr size_t kMostReloadBytes = 400; // limit for the login problems, so that they fit into the reply to a reload

class Health final : public NodeChecker::Owner,
                     private ControlLoop,
                     private AddressBook::Owner,
                     private PositionSampler::Owner,
                     private Discovery::Owner {
  public:
    explicit Health(HealthContext context)
        : ControlLoop(context.config.source_path), config_(std::move(context.config)), shared_(*context.shared),
          control_(std::move(context.control)) {}

    int run() {
        forget_libpq_environment();
        first_look_.arm<&Health::say_ready>(loop_, kFirstLook, this);
        check_nodes();
        sample_positions();
        defaults_.emplace(loop_, shared_, addresses_, config_);
        discovery_.configure(config_);
        return run_loop(loop_, control_);
    }

  private:
    bool report(int node) override {
        NodeObservation seen;
        if (shared_.read_observation(node, seen) && seen.outcome == ProbeOutcome::failed) {
            addresses_.look_again(node);
        }
        discovery_.hurry();
        for (const auto &history : histories_) {
            if (history) {
                history->hurry();
            }
        }
        return control_.send_body(ControlType::node_report, NodeBody{.node = node});
    }

    void on_check_concluded() override {
        if (std::ranges::all_of(checkers_, [](const auto &checker) { return !checker || checker->concluded(); })) {
            say_ready();
        }
    }

    void say_ready() {
        if (!ready_said_ && control_.send(ControlType::ready)) {
            ready_said_ = true;
            first_look_.disarm();
        }
    }

    bool on_message(const ControlMessage &message) override {
        const auto body = message.body_as<NodeBody>();
        if (message.type != ControlType::node_suspect || !body || body->node < 0 ||
            body->node >= shared_.node_count()) {
            return false;
        }
        // Ignore a node without a checker. It was removed, or it is new and gets checked after this process reloads.
        const auto node = static_cast<size_t>(body->node);
        if (node < checkers_.size() && checkers_[node]) {
            checkers_[node]->suspect();
        }
        return true;
    }

    void sample_positions() {
        positions_.emplace(loop_, shared_, addresses_, config_, static_cast<PositionSampler::Owner &>(*this));
    }

    // If the send fails, the supervisor saves the synchronous standbys with the next change.
    void on_synchronous_changed() override { (void)control_.send(ControlType::sync_report); }

    bool on_members(const MembersBody &members) override { return control_.send_body(ControlType::members, members); }

    // Creates, reconfigures or removes each node's checkers to match the configuration.
    void check_nodes() {
        addresses_.configure(config_);
        checkers_.resize(config_.backends.size());
        logins_.resize(config_.backends.size());
        conditions_.resize(config_.backends.size());
        histories_.resize(config_.backends.size());
        for (size_t i = 0; i < checkers_.size(); i++) {
            if (config_.backends[i].removed) {
                histories_[i].reset();
                checkers_[i].reset();
                logins_[i].reset();
                conditions_[i].reset();
            } else if (checkers_[i]) {
                checkers_[i]->configure(config_);
                histories_[i]->configure();
                logins_[i]->configure(config_);
                conditions_[i]->ask_again();
            } else {
                logins_[i] = std::make_unique<LoginChecker>(loop_, shared_, addresses_, config_, static_cast<int>(i));
                conditions_[i] =
                    std::make_unique<ConditionWatch>(loop_, shared_, addresses_, config_, static_cast<int>(i));
                checkers_[i] =
                    std::make_unique<NodeChecker>(loop_, shared_, addresses_, config_, static_cast<int>(i), *this);
                histories_[i] = std::make_unique<HistoryChecker>(loop_, shared_, addresses_, config_,
                                                                 static_cast<int>(i), *checkers_[i]);
            }
        }
    }

    void on_addresses_changed(int node) override {
        const auto place = static_cast<size_t>(node);
        if (place < checkers_.size() && checkers_[place]) {
            checkers_[place]->configure(config_);
            checkers_[place]->suspect();
            logins_[place]->configure(config_);
            conditions_[place]->ask_again();
        }
        if (positions_) {
            positions_->configure(config_);
        }
    }

    void on_reload(ConfigLoad load) override {
        const std::vector<int> places = places_of(config_);
        config_ = reloadable_part(config_, *load.config);
        reconfigure_log(config_);
        discovery_.configure(config_);
        check_nodes();
        for (const auto &checker : checkers_) {
            if (checker) {
                checker->try_new_settings();
            }
        }
        if (places == places_of(config_)) {
            positions_->configure(config_);
        } else {
            sample_positions();
        }
        reloads_++;
        reloaded_at_ = monotonic_now();
        answer_reloads();
    }

    void answer_reloads() {
        const auto tries = [](const auto &checker) { return checker && checker->tries_new_settings(); };
        if (std::ranges::any_of(checkers_, tries) && monotonic_now() - reloaded_at_ < kReloadLogins) {
            reload_look_.arm<&Health::answer_reloads>(loop_, kReloadLook, this);
            return;
        }
        const std::string problems = login_problems();
        for (; reloads_ > 0; reloads_--) {
            if (!control_.send(ControlType::reload_done,
                               std::as_bytes(std::span(problems.data(), reloads_ == 1 ? problems.size() : 0)))) {
                log_at(LogLevel::warning, "reload: finished, but could not notify the supervisor");
            }
        }
    }

    // Returns a message that names all nodes where no login works, with the first node's reason. Empty if there is
    // none.
    std::string login_problems() const {
        std::string nodes;
        std::string reason;
        for (size_t i = 0; i < checkers_.size(); i++) {
            if (const std::string problem = checkers_[i] ? checkers_[i]->login_problem() : ""; !problem.empty()) {
                nodes += (nodes.empty() ? "node " : ", node ") + std::to_string(config_.backends[i].id);
                reason = reason.empty() ? problem : reason;
            }
        }
        return nodes.empty()
                   ? nodes
                   : std::string(shortened("pgbalancer cannot log in to " + nodes + ": " + reason, kMostReloadBytes));
    }

    Config config_;
    SharedState &shared_;
    EventLoop loop_;
    ControlChannel control_;
    TimerEvent first_look_;
    AddressBook addresses_{loop_, *this};
    std::vector<std::unique_ptr<NodeChecker>> checkers_;      // by node index; null for a removed node
    std::vector<std::unique_ptr<LoginChecker>> logins_;       // indexed like checkers_
    std::vector<std::unique_ptr<ConditionWatch>> conditions_; // indexed like checkers_
    std::vector<std::unique_ptr<HistoryChecker>> histories_;  // indexed like checkers_
    std::optional<PositionSampler> positions_;
    std::optional<DefaultsWatch> defaults_;
    Discovery discovery_{loop_, shared_, *this};
    int reloads_ = 0; // number of reload requests not yet answered
    std::chrono::nanoseconds reloaded_at_{0};
    TimerEvent reload_look_;
    bool ready_said_ = false;
};

} // namespace

int run_health(HealthContext context) { return Health(std::move(context)).run(); }

} // namespace pgbalancer
