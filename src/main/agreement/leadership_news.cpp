#include "main/agreement/leadership_news.h"

#include "common/clock.h"

namespace pgbalancer {

std::optional<std::string> LeadershipChange::next(const WatchdogReport &report, int64_t now_us) {
    const PeerReport *leader = report.leader();
    if (leader != nullptr) {
        vacant_since_us_.reset();
        if (leader->number == told_) {
            return std::nullopt;
        }
        told_ = leader->number;
        const std::string who = leader->number == report.self ? "this pgbalancer" : "pgbalancer";
        return who + " " + std::to_string(leader->number) + " (" + std::string(leader->view.hostname.view()) +
               ") is the leader, term " + std::to_string(report.term);
    }
    vacant_since_us_ = vacant_since_us_.value_or(now_us);
    if (told_ < 0 || now_us - *vacant_since_us_ < kPatience.count()) {
        return std::nullopt;
    }
    told_ = -1;
    return "the watchdog has no leader: " + report.reason;
}

void LeadershipNews::begin() {
    constexpr std::chrono::milliseconds kPeriod{200};
    timer_.arm<&LeadershipNews::look>(loop_, kPeriod, this, true);
}

void LeadershipNews::look() {
    if (const auto text = change_.next(read_watchdog(shared_, true), monotonic_now_us())) {
        Event event;
        event.type = EventType::leader_changed;
        event.time_us = wall_now_us();
        event.text.set(*text);
        shared_.append_event(event);
    }
}

} // namespace pgbalancer
