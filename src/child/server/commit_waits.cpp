#include "child/server/commit_waits.h"

#include "child/base/worker_state.h"
#include "child/pool/pool.h"
#include "child/server/server_connection.h"
#include "common/clock.h"
#include "pgclient/logins.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

namespace {

// A running statement must stay cancellable if the primary does not answer the health process.
constexpr int64_t kAnswerUs = 500'000;
// Longer than synchronous_mode needs to replace a standby.
constexpr int64_t kConfirmationUs = 10'000'000;
constexpr int64_t kUsualConfirmationUs = 50'000;
constexpr std::chrono::milliseconds kSlowPoll{50};

} // namespace

bool CommitWaits::may_wait(int node) const {
    const SharedState &shared = pools_.worker().shared();
    NodeObservation seen;
    return node >= 0 && node == shared.primary_node() &&
           (shared.synchronous().record.read().promise.is_managed || shared.synchronous().sampled.read().num_sync > 0 ||
            (shared.read_observation(node, seen) && seen.replication == ReplicationMode::synchronous));
}

CommitWaits::Process CommitWaits::find(int node, uint32_t pid, int64_t since_us) {
    const CommitWaitSample sample = pools_.worker().shared().synchronous().commit_waits.read();
    if (sample.node == node && sample.asked_us >= since_us) {
        return std::ranges::contains(sample.waiting, pid) ? Process::waits : Process::may_be_cancelled;
    }
    if (!can_ask() || monotonic_now_us() - since_us >= kAnswerUs) {
        return Process::may_be_cancelled;
    }
    ask();
    return Process::not_known_yet;
}

CommitWaits::Verdict CommitWaits::judge(const ServerConnection &server, CommitDoubt &doubt) {
    const CommitWaitSample sample = pools_.worker().shared().synchronous().commit_waits.read();
    const bool is_answer = sample.node == server.node() && sample.asked_us >= doubt.input_us;
    const bool is_confirmed = is_answer && sample.confirmed_us >= doubt.input_us;
    if (is_confirmed || !can_ask() || (is_answer && sample.is_hidden)) {
        doubt.withheld_us = 0;
        return is_confirmed || doubt.cause != CommitDoubt::Cause::warning ? Verdict::forward : Verdict::unknown_outcome;
    }
    const int64_t now_us = monotonic_now_us();
    doubt.withheld_us = doubt.withheld_us == 0 ? now_us : doubt.withheld_us;
    if (now_us - doubt.withheld_us >= kConfirmationUs) {
        return Verdict::unknown_outcome;
    }
    ask();
    if (!std::ranges::contains(withheld_, server.slot())) {
        withheld_.push_back(server.slot());
    }
    if (!timer_.pending()) {
        const bool is_late = now_us - doubt.withheld_us >= kUsualConfirmationUs;
        timer_.arm<&CommitWaits::resume>(pools_.worker().loop(), is_late ? kSlowPoll : kPoll, this);
    }
    return Verdict::withhold;
}

bool CommitWaits::can_ask() const {
    const Config &config = pools_.worker().config();
    return std::ranges::any_of(config.backends, [&config](const BackendConfig &backend) {
        return needs_login(LoginPurpose::positions, config, backend);
    });
}

void CommitWaits::ask() { pools_.worker().demand_commit_waits(); }

void CommitWaits::resume() {
    for (const int slot : std::exchange(withheld_, {})) {
        if (ServerConnection *server = pools_.at(slot)) {
            server->resume(); // harmless if another connection has taken the slot by now
        }
    }
}

} // namespace pgbalancer
