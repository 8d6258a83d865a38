#include "child/reads/replay_waits.h"

#include "child/reads/site_lag_limit.h"
#include "child/session/serving_worker.h"
#include "common/clock.h"

#include <algorithm>
#include <chrono>
#include <utility>

namespace pgbalancer {

namespace {

// A wait is charged with this multiple of its time. A session that has not waited lately has a credit.
constexpr int64_t kWaitTimeShare = 4;
constexpr int64_t kWaitCreditUs = 100'000;
constexpr int64_t kShortestPauseUs = 5000;
constexpr int64_t kLongestPauseUs = 5'000'000;
// How long a strict read waits for its chosen standby when another one could serve it.
constexpr int64_t kChosenStandbyWaitUs = 1000;

} // namespace

bool ReplayWaits::begin_wait(Session &session, const Route &route, Read read) {
    const int64_t now_us = monotonic_now_us();
    if (read.awaits == Read::Awaits::nothing) {
        read.arrival_us = now_us;
        read.deadline_us = now_us + worker_.routing().balancing().max_wait_us;
    }
    if (wakeup_ < 0 || !(awaits_confirmation(route, read, now_us) || awaits_mark(session, route, read, now_us))) {
        return false;
    }
    add(session, read, now_us);
    return true;
}

bool ReplayWaits::awaits_confirmation(const Route &route, Read &read, int64_t now_us) {
    const bool has_standby = route.node != worker_.topology().primary();
    const bool is_useful = route.may_improve && now_us < read.deadline_us;
    if (read.awaits == Read::Awaits::nothing && is_useful && now_us >= confirmation_pause_.until_us) {
        read.awaits = Read::Awaits::confirmation;
        worker_.demand_sample();
    }
    if (read.awaits != Read::Awaits::confirmation) {
        return false;
    }
    if (has_standby) {
        read.deadline_us = std::min(read.deadline_us, now_us + kChosenStandbyWaitUs);
    }
    if (!is_useful) {
        confirmation_pause_.note_end(read, !has_standby && now_us >= read.deadline_us, now_us);
    }
    return is_useful;
}

bool ReplayWaits::awaits_mark(Session &session, const Route &route, Read &read, int64_t now_us) {
    const Topology &nodes = worker_.topology();
    RouteSession &memory = session.node_choice.memory();
    const bool has_waited = read.awaits == Read::Awaits::mark;
    const bool may_begin = now_us >= std::max(mark_pause_.until_us, memory.next_wait_us) &&
                           (!memory.strict || read.awaits == Read::Awaits::confirmation);
    if ((has_waited || may_begin) && route.table != kNoTable && now_us < read.deadline_us && nodes.has_primary() &&
        nodes[nodes.primary()].weight <= 0) {
        read.awaits = Read::Awaits::mark;
        return true;
    }
    if (has_waited) {
        memory.next_wait_us = std::max(memory.next_wait_us, read.arrival_us - kWaitCreditUs) +
                              kWaitTimeShare * (now_us - read.arrival_us);
        mark_pause_.note_end(read, route.node == nodes.primary(), now_us);
    }
    return false;
}

void ReplayWaits::add(Session &session, const Read &read, int64_t now_us) {
    if (waiters_.empty() || read.deadline_us < timer_us_) {
        timer_us_ = read.deadline_us;
        timer_.arm<&ReplayWaits::resume_all>(worker_.loop(), std::chrono::microseconds(timer_us_ - now_us), this);
    }
    if (!wakeup_event_.armed() && wakeup_ >= 0) {
        wakeup_event_.arm<&ReplayWaits::on_wakeup>(worker_.loop(), wakeup_, EV_READ | EV_ET, this);
    }
    waiters_.push_back({session.id(), read});
    session.await(Wait::replay);
}

void ReplayWaits::Pause::note_end(const Read &read, bool is_in_vain, int64_t now_us) {
    if (!is_in_vain) {
        length_us = 0;
    } else if (read.arrival_us >= until_us) { // reads that have waited together count once
        length_us = std::clamp(2 * length_us, kShortestPauseUs, kLongestPauseUs);
        until_us = now_us + length_us;
    }
}

void ReplayWaits::withdraw(const Session &session) {
    std::erase_if(waiters_, [&session](const Waiter &waiter) { return waiter.session == session.id(); });
}

bool ReplayWaits::has(const Session &session) const {
    return timer_.pending() && std::ranges::count(waiters_, session.id(), &Waiter::session) > 0;
}

void ReplayWaits::resume_all() {
    if (waiters_.empty()) {
        wakeup_event_.disarm();
    }
    timer_.disarm();
    worker_.catch_up();
    for (const Waiter &waiter : std::exchange(waiters_, {})) {
        Session *session = worker_.find(waiter.session);
        if (session != nullptr && waiter.read.awaits == Read::Awaits::standby) {
            resume_standby_session(*session, waiter.read.deadline_us);
        } else if (session != nullptr && waiter.read.awaits == Read::Awaits::site_lag_error) {
            fail_for_site_lag(*session);
        } else if (session != nullptr) {
            resumed_ = session;
            resumed_read_ = waiter.read;
            session->resume(Wait::replay);
        }
    }
    resumed_ = nullptr;
}

} // namespace pgbalancer
