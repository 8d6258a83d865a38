#include "main/requests/maintenance.h"

#include "common/log.h"
#include "main/nodes/cluster_report.h"
#include "main/nodes/node_table.h"

namespace pgbalancer {

Maintenance::Maintenance(EventLoop &loop, SharedState &shared, std::chrono::microseconds reminder_interval)
    : loop_(loop), shared_(shared), reminder_interval_(reminder_interval) {
    if (shared_.in_maintenance()) { // no node has been checked yet, so remind() would report a missing primary
        log_at(LogLevel::warning, "{}", maintenance_text(shared_));
        timer_.arm<&Maintenance::remind>(loop_, reminder_interval_, this);
    }
}

bool Maintenance::set(bool on) {
    if (on == shared_.in_maintenance()) {
        return false;
    }
    Event event = new_event(on ? EventType::maintenance_began : EventType::maintenance_ended);
    event.duration_us = on ? 0 : event.time_us - shared_.maintenance_since_us();
    shared_.append_event(event);
    shared_.note_maintenance(on ? event.time_us : 0);
    log_mode();
    return true;
}

void Maintenance::adopt(int64_t since_us) {
    if (since_us != shared_.maintenance_since_us()) {
        shared_.note_maintenance(since_us);
        log_mode();
    }
}

void Maintenance::log_mode() {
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
