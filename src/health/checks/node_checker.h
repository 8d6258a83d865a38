// node_checker.h: the health check of one node.
//
// A check consists of one attempt and its retries. CheckAttempt (check_attempt.h) performs an attempt. NodeChecker
// schedules the attempts, evaluates their results, and publishes the outcome and the statistics in shared memory. The
// pure functions at the top decide when a node is checked next, and when a result is final.
#pragma once

#include "common/clock.h"
#include "common/event_loop.h"
#include "config/config.h"
#include "health/checks/address_book.h"
#include "health/checks/check_attempt.h"
#include "pgclient/node_connection.h"
#include "shm/layout.h"
#include "shm/shared_state.h"

#include <chrono>
#include <optional>
#include <string>
#include <vector>

namespace pgbalancer {

struct CheckSettings {
    std::chrono::milliseconds period{2000};
    int max_retries = 0;
    std::chrono::milliseconds retry_delay{1000};
};

struct CheckPlan {
    bool concluded = false; // the outcome is final; if false, the next attempt is a retry of the same check
    std::chrono::milliseconds next_in{0};
};

// `retries` counts the attempts of this check after the first. `writes_wait` is true if the node is the primary or
// there is no primary, so that clients may be unable to write until the node answers.
CheckPlan plan_after_attempt(CheckOutcome outcome, int retries, bool writes_wait, const CheckSettings &settings);

// Returns how soon to check a node after a connection to it has failed elsewhere. The delay merges a burst of such
// reports into one check.
std::chrono::milliseconds delay_after_failure_report(std::chrono::nanoseconds since_last_check);

// The results of test logins over new connections, made while the persistent connection still works.
struct LoginRecord {
    int failures = 0;                       // consecutive failed test logins
    std::chrono::nanoseconds since_last{0}; // time since the last test login
};
// Returns true if the next check must also try a new login. `suspected` means that another login may have failed.
bool login_is_due(const LoginRecord &record, bool suspected);
// Returns true if the server counts as refusing new connections: more than `max_retries` test logins have failed.
bool refuses_logins(const LoginRecord &record, int max_retries);

// Classifies an unanswered login when the check has no open connection. If the server still answers on other
// connections (`answers_other_connections`), it is alive and only accepts no new ones.
CheckOutcome outcome_of_unanswered_login(bool answers_other_connections);

class NodeChecker {
  public:
    class Owner {
      public:
        // Called when the node's observation in shared memory has changed in a relevant way. Returns false if the
        // supervisor could not be notified. The call is then repeated after the next check.
        virtual bool report(int node) = 0;
        // Called when a check has ended, whatever its outcome.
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
    // Like suspect(), but does not wait for a running attempt, which may hang at the former address.
    void check_new_address();
    // For this time from now, or until the server answers, a failed check is repeated instead of counted.
    void allow_waking(std::chrono::milliseconds time) { waking_until_ = monotonic_now() + time; }
    // Returns true if at least one check has ended, and ForkReader has had its turn.
    bool concluded() const {
        return observation_.outcome != CheckOutcome::none && checked_ && !observation_.awaits_forks;
    }
    const NodeObservation &observation() const { return observation_; }
    // Publishes `history` with the observation. It is cleared when the server may have been restarted.
    void note_history(const StandbyHistory &history);
    // Publishes `forks`, which are empty if they could not be read. They are cleared whenever history_changes() grows.
    void note_forks(const Forks &forks);
    // Counts how often the server may have got another history.
    uint64_t history_changes() const { return history_changes_; }

    // After a reload: tries a login soon, if the reload may have changed whether logins work.
    void try_new_settings();
    bool tries_new_settings() const { return reload_attempt_pending_ && (!reload_attempt_done_ || login_.is_busy()); }
    // Returns why the server accepts none of the logins. Empty if it accepts one, or was down before the reload.
    std::string login_problem() const;

  private:
    bool has_name_moved() const;
    void begin_attempt();
    void check_again();
    bool try_next_login(const AttemptResult &result);
    void on_attempt_result(const AttemptResult &result);
    void try_login(bool suspected);
    void on_slow_attempt();
    void identify_server();
    void on_other_server(uint64_t server, bool in_recovery);
    void note_server(const AttemptResult &result);
    void note_wal(const AttemptResult &result);
    void forget_forks();
    void on_login_failure(const NodeConnection::Failure &failure);
    void on_login_tried(const std::string &refusal, bool is_full = false);
    bool names_may_be_moving() const;
    bool try_another_address(const AttemptResult &result);
    void use_found_address();
    bool answers_other_connections() const;
    AttemptResult apply_login_state(AttemptResult result);
    void count(const AttemptResult &result, std::chrono::microseconds duration);
    void conclude(const AttemptResult &result);
    void publish();

    EventLoop &loop_;
    SharedState &shared_;
    AddressBook &addresses_;
    Owner &owner_;
    int index_;
    NodeNumber node_number_{0};
    bool is_flagged_many_ = false; // backend_flag MANY_SERVERS
    bool allows_failover_ = true;
    bool is_in_standby_cluster_ = false;
    CheckSettings settings_;
    std::chrono::milliseconds timeout_{0};
    // One target for each distinct login. If a login is refused, the next is tried. A login that works stays in use.
    std::vector<NodeTarget> targets_;
    size_t target_ = 0;
    std::optional<AttemptResult> refused_; // a refusal in this attempt; that of targets_[0] takes precedence
    size_t refusals_ = 0;                  // number of logins refused in the current attempt

    NodeObservation observation_;
    NodeObservation reported_;
    ServerIds former_standbys_;               // standbys that the host name has led to before
    std::chrono::nanoseconds returned_at_{0}; // when the host name last returned to one of them
    uint64_t history_changes_ = 0;
    bool expects_forks_ = true; // ForkReader would read the forks, and has not tried yet
    bool checked_ = false;
    int receiver_pid_ = 0;         // process ID of the standby's WAL receiver at the last answer
    int retries_ = 0;              // retries so far in the current check
    bool suspected_ = false;       // suspect() was called since the last attempt began
    bool must_report_ = false;     // the current attempt follows suspect(), so its result is reported even if unchanged
    bool suspected_again_ = false; // suspect() was called during an attempt, which may have begun before the failure
    std::chrono::nanoseconds attempt_began_{0};
    std::chrono::nanoseconds check_ended_{0};
    std::chrono::nanoseconds waking_until_{0};
    uint64_t answers_before_ = 0; // SharedState::answers() when the last attempt began
    int failed_logins_ = 0;       // consecutive failed test logins
    std::chrono::nanoseconds login_tried_{0};
    std::chrono::nanoseconds check_began_{0}; // when the current check's first attempt began
    bool other_address_ = false;              // the current attempt was restarted at another address
    bool new_targets_ = false;                // targets_ has changed since the last try_new_settings()
    bool is_new_ = false;                     // the last reload has added the node
    bool reload_attempt_pending_ = false;     // try_new_settings() has asked for an attempt; still true while it runs
    bool reload_attempt_started_ = false;     // the attempt for try_new_settings() has begun
    bool reload_attempt_done_ = false;        // the attempt for try_new_settings() has ended
    TimerEvent next_;
    TimerEvent slow_attempt_timer_;
    TimerEvent address_switch_timer_;
    AddressSearch search_;       // accompanies the attempt
    AddressSearch login_search_; // accompanies the test login, and goes on if that fails
    CheckAttempt attempt_;
    NodeConnection login_; // open only during a test login
};

} // namespace pgbalancer
