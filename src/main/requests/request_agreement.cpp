// request_agreement.cpp: requests with several pgbalancers: which ones go to the leader, and when they are answered.
#include "common/clock.h"
#include "common/log.h"
#include "main/requests/request_handler.h"

#include <algorithm>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

// How long an answer waits for all pgbalancers to apply the change. A lost peer delays it by two seconds at most, but a
// live peer may have trouble applying the change.
constexpr std::chrono::microseconds kEverywherePatience = 15s;

} // namespace

bool RequestHandler::is_for_leader(RequestKind kind) const {
    if (council_ == nullptr || service_.stopping()) {
        return false;
    }
    switch (kind) {
    case RequestKind::stop:
    case RequestKind::reload:
    case RequestKind::reopen_logs:
    case RequestKind::reconnect:
    case RequestKind::show_maintenance: return false;
    default: return is_about_peers(kind) || !council_->leads();
    }
}

void RequestHandler::conclude(Requester &who, uint64_t tag, const Outcome &outcome, bool configures) {
    const bool changes =
        outcome.code == AnswerCode::done || outcome.code == AnswerCode::begun || outcome.code == AnswerCode::incomplete;
    if (council_ == nullptr || !council_->leads() || !changes || service_.stopping()) {
        answer(who, tag, outcome);
        return;
    }
    agreeing_.push_back({.who = &who,
                         .tag = tag,
                         .outcome = outcome,
                         .change = council_->note_change(),
                         .deadline = monotonic_now() + kEverywherePatience,
                         .configures = configures});
    if (!agreeing_timer_.pending()) {
        agreeing_timer_.arm<&RequestHandler::on_settled>(loop_, kEverywherePatience, this);
    }
}

void RequestHandler::on_settled() {
    std::vector<Agreeing> settled;
    std::erase_if(agreeing_, [&](Agreeing &agreeing) {
        const Agreement::Fate fate = council_->fate(agreeing.change);
        if (fate == Agreement::Fate::lost) {
            agreeing.outcome = {.code = AnswerCode::unavailable,
                                .message =
                                    "this pgbalancer is no longer the leader; check whether the request took effect"};
        } else if (fate == Agreement::Fate::open) {
            if (monotonic_now() < agreeing.deadline) {
                return false;
            }
            agreeing.outcome.code = AnswerCode::unavailable;
            agreeing.outcome.message += "; but not every pgbalancer has applied the change yet";
        } else if (const std::string gaps = agreeing.configures ? council_->gaps() : ""; !gaps.empty()) {
            agreeing.outcome.code = AnswerCode::unavailable;
            agreeing.outcome.message = "the change was accepted, but " + gaps;
        }
        settled.push_back(agreeing);
        return true;
    });
    if (!agreeing_.empty() && !agreeing_timer_.pending()) {
        agreeing_timer_.arm<&RequestHandler::on_settled>(loop_, kEverywherePatience, this);
    }
    for (const Agreeing &agreeing : settled) {
        answer(*agreeing.who, agreeing.tag, agreeing.outcome);
    }
}

void RequestHandler::take_over(int64_t paused_since_us, int64_t maintenance_since_us) {
    const bool paused = paused_since_us != 0;
    if (paused != ((shared_.hold() & kHoldPause) != 0)) {
        shared_.set_hold(kHoldPause, paused);
        paused_at_ = monotonic_now();
        log_at(LogLevel::notice, "{}", paused ? "paused: new transactions wait" : "resumed");
    }
    paused_since_us_ = paused_since_us;
    maintenance_.take_over(maintenance_since_us);
}

bool RequestHandler::awaits_others() const {
    return std::ranges::any_of(waiting_, [](const Waiting &waiting) {
        return waiting.kind == RequestKind::pause || waiting.kind == RequestKind::detach;
    });
}

} // namespace pgbalancer
