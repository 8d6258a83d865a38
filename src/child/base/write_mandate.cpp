#include "child/base/write_mandate.h"

#include "child/base/worker_state.h"
#include "common/clock.h"
#include "common/descriptors.h"
#include "common/log.h"

#include <algorithm>
#include <chrono>

namespace pgbalancer {

namespace {

// For this long after startup, a missing quorum is not logged, because the other pgbalancers may start a little later.
constexpr int64_t kStartupGraceUs = 10'000'000;

// While sessions wait for the right to write, a lost majority is noticed after this time.
constexpr int64_t kMajorityCheckUs = 250'000;

// wanted_us is updated at most this often, because all workers write to the same memory.
constexpr int64_t kUpdateIntervalUs = 10'000;

} // namespace

WriteMandate::WriteMandate(Worker &worker)
    : worker_(worker), watched_(worker.config().use_watchdog), began_us_(monotonic_now_us()) {}

void WriteMandate::refresh() {
    const WatchdogShm &watchdog = worker_.shared().watchdog();
    const WriteRightFacts facts{.until_us = watchdog.writes_until_us.load(std::memory_order_acquire),
                                .began_us = began_us_,
                                .majority = watchdog.majority.load(std::memory_order_relaxed)};
    const int64_t now_us = monotonic_now_us();
    const WriteRight right = decide_write_right(facts, now_us);
    if (right != WriteRight::lost && facts.until_us != kForEver) {
        const int64_t until_us = right == WriteRight::held
                                     ? facts.until_us
                                     : std::min(write_right_grace_end_us(facts), now_us + kMajorityCheckUs);
        if (until_us < end_us_ || !end_.pending()) {
            // Check again at the deadline. Usually the mandate has been extended by then.
            end_us_ = until_us;
            const auto left =
                std::chrono::ceil<std::chrono::milliseconds>(std::chrono::microseconds(until_us - now_us));
            end_.arm<&WriteMandate::refresh>(worker_.loop(), left, this);
        }
    }
    const bool changes = right != right_;
    right_ = right;
    if (worker_.index() == 0 && loss_logged_ != (right == WriteRight::lost)) {
        log_change(facts, now_us);
    }
    if (changes) {
        worker_.on_write_mandate();
    }
}

void WriteMandate::log_change(const WriteRightFacts &facts, int64_t now_us) {
    if (right_ == WriteRight::lost && (facts.until_us != 0 || now_us >= began_us_ + kStartupGraceUs)) {
        loss_logged_ = true;
        const ClientError why = mandate_over_error();
        log_at(LogLevel::warning, "{}; the primary is not used until this pgbalancer is part of a quorum", why.message);
    } else if (right_ == WriteRight::held) {
        loss_logged_ = false;
        log_at(LogLevel::log, "this pgbalancer is part of a quorum and uses the primary again");
    }
}

ClientError WriteMandate::mandate_over_error() const {
    constexpr const char *kHint = "Try again in a moment, or connect to another pgbalancer.";
    if (worker_.shared().watchdog().writes_until_us.load(std::memory_order_relaxed) == 0) {
        return {"57P03", "this pgbalancer has not joined the other pgbalancers yet",
                "This pgbalancer has not received the cluster state since it started.", kHint};
    }
    if (right_ == WriteRight::awaited) {
        return {"57P03", "the pgbalancers are electing a leader", {}, kHint};
    }
    return {"57P03", "this pgbalancer has lost contact with the majority of pgbalancers",
            "The other pgbalancers may have promoted another node to primary.", "Connect to another pgbalancer."};
}

void Announcement::make() {
    CommitNoticeShm &commit_notice = shared_.watchdog().commit_notice;
    const int64_t now_us = monotonic_now_us();
    if (now_us - commit_notice.wanted_us.load(std::memory_order_relaxed) > kUpdateIntervalUs) {
        commit_notice.wanted_us.store(now_us, std::memory_order_release);
    }
    if (now_us >= commit_notice.may_acknowledge_until_us.load(std::memory_order_acquire)) {
        send_wakeup(watchdog_);
    }
}

bool Announcement::is_valid() {
    const int64_t until_us = shared_.watchdog().commit_notice.may_acknowledge_until_us.load(std::memory_order_acquire);
    if (monotonic_now_us() < until_us) {
        return true;
    }
    make();
    return false;
}

int64_t Announcement::newest_change_us() const {
    const CommitNoticeShm &commit_notice = shared_.watchdog().commit_notice;
    const WatchdogShm &watchdog = shared_.watchdog();
    const int64_t now_us = monotonic_now_us();
    if (now_us >= watchdog.writes_until_us.load(std::memory_order_acquire) &&
        !watchdog.majority.load(std::memory_order_relaxed)) {
        return 0; // without a quorum, Config::no_quorum_reads decides whether reads are allowed
    }
    const int64_t quiet_until_us = commit_notice.quiet_until_us.load(std::memory_order_acquire);
    if (now_us >= quiet_until_us) {
        return kForEver;
    }
    return std::max(shared_.last_write_us(), commit_notice.quiet_since_us.load(std::memory_order_acquire));
}

} // namespace pgbalancer
