// check_policy.h: decides when a node is checked next, and when a result is final. Pure.
#pragma once

#include "shm/layout.h"

#include <chrono>

namespace pgbalancer {

struct CheckSettings {
    std::chrono::milliseconds period{2000};
    int max_retries = 0;
    std::chrono::milliseconds retry_delay{1000};
};

struct CheckPlan {
    bool concluded = false; // the outcome is final; if false, the next probe is a retry of the same check
    std::chrono::milliseconds next_in{0};
};

// `retries` counts the attempts of this check after the first. `missed` is true if the node is the primary or there is
// no primary, so that clients may be unable to write until the node answers.
CheckPlan plan_after_probe(ProbeOutcome outcome, int retries, bool missed, const CheckSettings &settings);

// Returns how soon to check a node after a connection to it has failed elsewhere. The delay merges a burst of such
// reports into one check.
std::chrono::milliseconds delay_of_suspicion(std::chrono::nanoseconds since_last_check);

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
// connections (`answers_others`), it is alive and only accepts no new ones.
ProbeOutcome outcome_of_silence(bool answers_others);

} // namespace pgbalancer
