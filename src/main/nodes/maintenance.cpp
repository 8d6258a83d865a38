#include "main/nodes/maintenance.h"

#include "common/clock.h"
#include "common/log.h"
#include "main/nodes/cluster_report.h"

namespace pgbalancer {

Maintenance::Maintenance(EventLoop &loop, SharedState &shared, std::chrono::microseconds reminder_interval)
    : loop_(loop), shared_(shared), reminder_interval_(reminder_interval) {
    if (shared_.in_maintenance()) {
        remind();
    }
}

bool Maintenance::turn(bool on) {
    if (on == shared_.in_maintenance()) {
        return false;
    }
    const int64_t now_us = wall_now_us();
    Event event;
    event.type = on ? EventType::maintenance_began : EventType::maintenance_ended;
    event.time_us = now_us;
    event.duration_us = on ? 0 : now_us - shared_.maintenance_since_us();
    shared_.append_event(event);
    shared_.note_maintenance(on ? now_us : 0);
    tell();
    return true;
}

void Maintenance::take_over(int64_t since_us) {
    if (since_us != shared_.maintenance_since_us()) {
        shared_.note_maintenance(since_us);
        tell();
    }
}

void Maintenance::tell() {
    log_at(LogLevel::notice, "{}", maintenance_text(shared_));
    if (shared_.in_maintenance()) {
        timer_.arm<&Maintenance::remind>(loop_, reminder_interval_, this);
    } else {
        timer_.disarm();
    }
}

void Maintenance::remind() {
    log_at(LogLevel::warning, "{}{}", maintenance_text(shared_),
           shared_.primary_node() < 0 ? "; there is no primary now" : "");
    timer_.arm<&Maintenance::remind>(loop_, reminder_interval_, this);
}

} // namespace pgbalancer
