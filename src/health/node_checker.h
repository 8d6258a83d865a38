// node_checker.h: schedules one node's health checks and their retries, and evaluates the results.
//
// Publishes each check's outcome and the node's statistics in shared memory. Health process only; one per node.
#pragma once

#include "common/event_loop.h"
#include "config/config.h"
#include "health/address_book.h"
#include "health/address_search.h"
#include "health/check_policy.h"
#include "health/node_probe.h"
#include "shm/shared_state.h"

#include <chrono>
#include <optional>
#include <vector>

namespace pgbalancer {

class NodeChecker final : private NodeProbe::Owner {
  public:
    class Owner {
      public:
        // Called when the node's observation in shared memory has changed in a relevant way. Returns false if the
        // supervisor could not be notified. The call is then repeated after the next check.
        virtual bool report(int node) = 0;
        // A check has ended.
        virtual void on_check_concluded() = 0;

      protected:
        ~Owner() = default;
    };

    // `index` is the node's index in `config.backends` and in shared memory. Starts the first check at once, or when
    // the node's host name has been resolved.
    NodeChecker(EventLoop &loop, SharedState &shared, AddressBook &addresses, const Config &config, int index,
                Owner &owner);

    // Call this after the configuration or the node's addresses have changed. Takes effect with the next check.
    void configure(const Config &config);
    // Checks the node soon, without waiting for the period. Called when a connection to the node has failed.
    void suspect();
    // Returns true if at least one check has ended.
    bool concluded() const { return observation_.outcome != ProbeOutcome::none && checked_; }
    const NodeObservation &observation() const { return observation_; }
    // Publishes `history` with the observation. It is cleared when the server may have been restarted.
    void note_history(const StandbyHistory &history);

    // After a reload: tries a login soon, if the reload may have changed whether logins work.
    void try_new_settings();
    bool tries_new_settings() const { return untried_ && (!tried_ || login_.is_busy()); }
    // Returns why the server accepts none of the logins. Empty if it accepts one, or was down before the reload.
    std::string login_problem() const;

  private:
    void begin_probe();
    bool try_next_login(const NodeProbeResult &result);
    void on_probe_result(const NodeProbeResult &result) override;
    void on_probe_connection_lost() override;
    void try_login(bool suspected);
    void on_login_failure(const NodeConnection::Failure &failure);
    void on_login_tried(const std::string &refusal, bool is_full = false);
    bool try_another_address(const NodeProbeResult &result);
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
    // One target for each distinct login. If a login is refused, the next is tried. A login that works stays in use.
    std::vector<NodeTarget> targets_;
    size_t target_ = 0;
    std::optional<NodeProbeResult> refused_; // a refusal in this probe; that of targets_[0] takes precedence
    size_t refusals_ = 0;                    // number of logins refused in the current probe

    NodeObservation observation_;
    NodeObservation reported_;
    bool checked_ = false;
    int receiver_pid_ = 0;         // process ID of the standby's WAL receiver at the last answer
    int retries_ = 0;              // retries so far in the current check
    bool suspected_ = false;       // suspect() was called since the last probe began
    bool awaited_ = false;         // the current probe follows suspect(), so its result is reported even if unchanged
    bool suspected_again_ = false; // suspect() was called during a probe, which may have begun before the failure
    std::chrono::nanoseconds probe_began_{0};
    std::chrono::nanoseconds check_ended_{0};
    uint64_t answers_before_ = 0; // SharedState::answers() when the last probe began
    int failed_logins_ = 0;       // consecutive failed test logins
    std::chrono::nanoseconds login_tried_{0};
    std::chrono::nanoseconds check_began_{0}; // when the current check's first probe began
    bool other_address_ = false;              // the current probe was restarted at another address
    bool new_targets_ = false;                // targets_ has changed since the last try_new_settings()
    bool is_new_ = false;                     // the last reload has added the node
    bool untried_ = false;                    // try_new_settings() has asked for a probe; still true while it runs
    bool trying_ = false;                     // the probe for try_new_settings() has begun
    bool tried_ = false;                      // the probe for try_new_settings() has ended
    TimerEvent next_;
    TimerEvent move_;
    AddressSearch search_;
    NodeProbe probe_;
    NodeConnection login_; // open only during a test login
};

} // namespace pgbalancer
