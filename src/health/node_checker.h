// node_checker.h: one node's checks: when, how often again, what came of them.
//
// Publishes each check's outcome and the node's statistics in shared memory. Health process only; one per node.
#pragma once

#include "common/event_loop.h"
#include "config/config.h"
#include "health/address_book.h"
#include "health/address_search.h"
#include "health/check_policy.h"
#include "health/login_trial.h"
#include "health/node_probe.h"
#include "shm/shared_state.h"

#include <chrono>
#include <optional>
#include <vector>

namespace pgbalancer {

class NodeChecker final : private NodeProbe::Owner, private LoginTrial::Owner, private AddressSearch::Owner {
  public:
    class Owner {
      public:
        // The node's observation in shared memory differs in something that matters from the last one reported. False:
        // could not be passed on; it is offered again after the next check.
        virtual bool report(int node) = 0;
        // A check has ended.
        virtual void on_check_concluded() = 0;

      protected:
        ~Owner() = default;
    };

    // `index` is the node's place in `config.backends` and in shared memory. Starts the first check at once, or when
    // its host name has been looked up.
    NodeChecker(EventLoop &loop, SharedState &shared, AddressBook &addresses, const Config &config, int index,
                Owner &owner);

    // After a change of the configuration or of the node's addresses. Takes effect with the next check.
    void configure(const Config &config);
    // Somebody could not reach the node: looks soon, instead of when the period is over.
    void suspect();
    // At least one check has ended.
    bool concluded() const { return observation_.outcome != ProbeOutcome::none && checked_; }
    const NodeObservation &observation() const { return observation_; }
    // Published with the observation, until the server may have been restarted.
    void note_history(const StandbyHistory &history);

    // After a reload: tries a login soon, if the reload may have changed whether logins work.
    void try_new_settings();
    bool tries_new_settings() const { return untried_ && (!tried_ || login_.running()); }
    // Why the server accepts none of the logins; empty = it accepts one, or it was down before the reload.
    std::string login_problem() const;

  private:
    void begin_probe();
    bool try_next_login(const NodeProbeResult &result);
    void on_probe_result(const NodeProbeResult &result) override;
    void on_probe_connection_lost() override;
    void try_login(bool suspected);
    void on_login_tried(const std::string &refusal, bool is_full) override;
    bool try_another_address(const NodeProbeResult &result);
    void on_address_found() override;
    void use_found_address();
    bool answers_others() const;
    NodeProbeResult weigh(NodeProbeResult result);
    void count(const NodeProbeResult &result, std::chrono::microseconds duration);
    void conclude(const NodeProbeResult &result);
    void publish();

    EventLoop &loop_;
    SharedState &shared_;
    AddressBook &addresses_;
    Owner &owner_;
    int index_;
    int node_number_ = 0;
    CheckSettings settings_;
    std::chrono::milliseconds timeout_{0};
    // Each with another login. What the first is refused, the next may learn; the one that did goes on.
    std::vector<NodeTarget> targets_;
    size_t target_ = 0;
    std::optional<NodeProbeResult> refused_; // the present probe, to the first login that it was tried with
    size_t refusals_ = 0;                    // of the present probe

    NodeObservation observation_;
    NodeObservation reported_;
    bool checked_ = false;
    int receiver_pid_ = 0;         // at the last answer
    int retries_ = 0;              // of the check that is going on
    bool suspected_ = false;       // since the last probe began
    bool awaited_ = false;         // the present probe's answer: told also if it is nothing new
    bool suspected_again_ = false; // while a probe was running that may have begun before
    std::chrono::nanoseconds probe_began_{0};
    std::chrono::nanoseconds check_ended_{0};
    uint64_t answers_before_ = 0; // SharedState::answers() when the last probe began
    int failed_logins_ = 0;       // without a success since
    std::chrono::nanoseconds login_tried_{0};
    std::chrono::nanoseconds check_began_{0}; // its first attempt
    bool other_address_ = false;              // the present probe was begun anew at another address
    bool new_targets_ = false;                // since the last try_new_settings()
    bool is_new_ = false;                     // the last reload has added the node
    bool untried_ = false;                    // try_new_settings() wants a probe
    bool trying_ = false;                     // that probe has begun
    bool tried_ = false;                      // and has ended
    TimerEvent next_;
    TimerEvent move_;
    AddressSearch search_;
    NodeProbe probe_;
    LoginTrial login_;
};

} // namespace pgbalancer
