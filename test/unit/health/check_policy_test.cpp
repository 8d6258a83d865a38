// When a node is looked at again.
#include "health/check_policy.h"

#include "unit/test.h"

using namespace pgbalancer;
using namespace std::chrono_literals;

constexpr CheckSettings kNoRetries{.period = 2000ms, .max_retries = 0, .retry_delay = 1000ms};
constexpr CheckSettings kRetries{.period = 2000ms, .max_retries = 2, .retry_delay = 300ms};
constexpr CheckSettings kPatient{.period = 2000ms, .max_retries = 100, .retry_delay = 300ms};
constexpr CheckSettings kHasty{.period = 100ms, .max_retries = 0, .retry_delay = 0ms};

TEST(plans) {
    const struct {
        const char *what;
        ProbeOutcome outcome;
        int retries;
        CheckSettings settings;
        bool concluded;
        std::chrono::milliseconds next_in;
        bool missed = false;
    } cases[] = {
        {"fine", ProbeOutcome::answered, 0, kNoRetries, true, 2000ms},
        {"fine after a retry", ProbeOutcome::answered, 1, kRetries, true, 2000ms},
        {"refused by a server that lives", ProbeOutcome::alive, 0, kRetries, true, 2000ms},
        {"failed", ProbeOutcome::failed, 0, kNoRetries, true, 2000ms},
        {"failed, first retry", ProbeOutcome::failed, 0, kRetries, false, 300ms},
        {"failed, second retry: later", ProbeOutcome::failed, 1, kRetries, false, 600ms},
        {"failed many times: no later than a check", ProbeOutcome::failed, 90, kPatient, false, 2000ms},
        {"failed for good", ProbeOutcome::failed, 2, kRetries, true, 2000ms},
        {"the primary failed: perhaps it restarts", ProbeOutcome::failed, 0, kNoRetries, true, 200ms, true},
        {"the primary failed, first retry", ProbeOutcome::failed, 0, kRetries, false, 300ms, true},
        {"the primary is fine", ProbeOutcome::answered, 0, kNoRetries, true, 2000ms, true},
        {"starts: it will soon be there", ProbeOutcome::starting, 0, kRetries, true, 200ms},
        {"starts, but we look more often anyway", ProbeOutcome::starting, 0, kHasty, true, 100ms},
    };
    for (const auto &c : cases) {
        const CheckPlan plan = plan_after_probe(c.outcome, c.retries, c.missed, c.settings);
        if (plan.concluded != c.concluded || plan.next_in != c.next_in) {
            fail_msg("%s: %s, next in %lld ms", c.what, plan.concluded ? "concluded" : "retry",
                     static_cast<long long>(plan.next_in.count()));
        }
    }
}

TEST(suspicions_make_one_check) {
    assert_int_equal(delay_of_suspicion(0ms).count(), 100);
    assert_int_equal(delay_of_suspicion(40ms).count(), 60);
    assert_int_equal(delay_of_suspicion(100ms).count(), 0);
    assert_int_equal(delay_of_suspicion(24h).count(), 0);
}

TEST(new_connections_are_tried) {
    const struct {
        const char *what;
        LoginRecord record;
        bool suspected;
        bool due;
        bool refuses; // with one retry
    } cases[] = {
        {"all is well", {.failures = 0, .since_last = 2s}, false, false, false},
        {"for a while", {.failures = 0, .since_last = 10s}, false, true, false},
        {"somebody was not let in", {.failures = 0, .since_last = 0s}, true, true, false},
        {"failed: at every check", {.failures = 1, .since_last = 2s}, false, true, false},
        {"failed again", {.failures = 2, .since_last = 2s}, false, true, true},
    };
    for (const auto &c : cases) {
        if (login_is_due(c.record, c.suspected) != c.due || refuses_logins(c.record, 1) != c.refuses) {
            fail_msg("%s", c.what);
        }
    }
    assert_true(outcome_of_silence(false) == ProbeOutcome::failed);
    assert_true(outcome_of_silence(true) == ProbeOutcome::alive);
}
