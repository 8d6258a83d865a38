#include "health/check_policy.h"

#include <algorithm>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

// The short check interval for a starting server and for a missing primary, which may be restarting. Clients are
// waiting for such a server.
constexpr auto kAwaitedPeriod = 200ms;
constexpr int kMostDoublings = 16;
constexpr auto kSuspicionSpacing = 100ms;
constexpr auto kLoginPeriod = 10s;

} // namespace

CheckPlan plan_after_probe(ProbeOutcome outcome, int retries, bool missed, const CheckSettings &settings) {
    if (outcome == ProbeOutcome::failed && retries < settings.max_retries) {
        const auto longest = std::max(settings.period, settings.retry_delay);
        return {.concluded = false,
                .next_in = std::min(settings.retry_delay * (1 << std::min(retries, kMostDoublings)), longest)};
    }
    if (outcome == ProbeOutcome::starting || (outcome == ProbeOutcome::failed && missed)) {
        return {.concluded = true, .next_in = std::min<std::chrono::milliseconds>(settings.period, kAwaitedPeriod)};
    }
    return {.concluded = true, .next_in = settings.period};
}

std::chrono::milliseconds delay_of_suspicion(std::chrono::nanoseconds since_last_check) {
    const auto passed = std::chrono::duration_cast<std::chrono::milliseconds>(since_last_check);
    return std::max<std::chrono::milliseconds>(kSuspicionSpacing - passed, 0ms);
}

bool login_is_due(const LoginRecord &record, bool suspected) {
    return suspected || record.failures > 0 || record.since_last >= kLoginPeriod;
}

bool refuses_logins(const LoginRecord &record, int max_retries) { return record.failures > max_retries; }

ProbeOutcome outcome_of_silence(bool answers_others) {
    return answers_others ? ProbeOutcome::alive : ProbeOutcome::failed;
}

} // namespace pgbalancer
