// cluster_seat_adoption.cpp: applies the state that the pgbalancers have agreed on to this instance.
#include "common/clock.h"
#include "common/log.h"
#include "main/cluster_seat.h"

#include <algorithm>

namespace pgbalancer {

void ClusterSeat::adopt(const AgreedText &agreed, Agreement::Share share, bool leads) {
    const ClusterState &state = agreed.state;
    if (share == Agreement::Share::verdict) {
        const auto primary = std::ranges::find(state.nodes.nodes, state.nodes.primary, &RememberedNode::id);
        parts_.nodes.agree(primary == state.nodes.nodes.end() ? -1 : parts_.nodes.find(*primary));
        parts_.operations.on_verdict(at_places(state.operation));
    } else {
        parts_.nodes.take_part(NodeTable::Say::follows);
        if (agreed.has("nodes") && agreed.has("cluster")) {
            adopt_nodes(state.nodes);
            parts_.requests.take_over(state.paused_since_us, state.maintenance_since_us);
            adopt_schedules(state);
            parameters_.adopt(state.parameters);
            adopt_events(agreed.events);
            adopted_ = true;
        }
        parts_.operations.take_over(at_places(state.operation), leads);
        if (leads) {
            parts_.nodes.take_part(NodeTable::Say::leads);
        }
    }
    if (leads) {
        watch_hold();
    } else {
        shared_.watchdog().hold_revision.store(0, std::memory_order_release);
        shared_.watchdog().hold_is_final.store(false, std::memory_order_release);
    }
    tell_gap();
    parts_.host.on_nodes_changed();
}

void ClusterSeat::adopt_nodes(const RememberedNodes &agreed) {
    NodeTable::Adoption adoption = parts_.nodes.adopt(agreed);
    if (!adoption.misnumbered.empty() && adoption.misnumbered != misnumbered_) {
        log_at(LogLevel::error,
               "{}: requests that name a node are not forwarded to the leader; use the same node numbers everywhere",
               adoption.misnumbered);
    }
    misnumbered_ = std::move(adoption.misnumbered);
    leader_requests_.note_misnumbered(misnumbered_);
    if (!adopted_) {
        for (const std::string &change : adoption.changes) {
            log_at(LogLevel::notice, "applying the state that the other pgbalancers agreed on: {}", change);
        }
    }
    for (const std::string &stranger : adoption.strangers) {
        if (strangers_.insert(stranger).second) {
            log_at(LogLevel::warning, "the other pgbalancers use {}, which is missing from this configuration",
                   stranger);
        }
    }
}

void ClusterSeat::adopt_schedules(const ClusterState &agreed) {
    parts_.scheduler.note_last(agreed.last_schedule);
    std::vector<Schedule> wanted = agreed.schedules;
    std::erase_if(wanted, [this](Schedule &schedule) {
        const bool any = schedule.candidate < 0;
        schedule.node = parts_.nodes.find_id(schedule.node);
        schedule.candidate = any ? -1 : parts_.nodes.find_id(schedule.candidate);
        return schedule.id == 0 || schedule.node < 0 || (!any && schedule.candidate < 0);
    });
    for (const Schedule &present : shared_.schedules()) {
        if (std::ranges::find(wanted, present.id, &Schedule::id) == wanted.end()) {
            shared_.withdraw_schedule(present);
        }
    }
    for (const Schedule &schedule : wanted) {
        shared_.publish_schedule(schedule);
    }
}

// Adds the agreed events that the history lacks, except those so old that a full history has already dropped them.
void ClusterSeat::adopt_events(const std::vector<AgreedEvent> &events) {
    std::vector<Event> present;
    if (std::ranges::any_of(events, [this](const AgreedEvent &event) { return event.revision > seen_events_; })) {
        shared_.for_each_event([&present](const Event &event) { present.push_back(event); });
    }
    const int64_t oldest_us = present.size() < kEventEntries ? 0 : present.front().time_us;
    for (const AgreedEvent &told : events) {
        if (told.revision <= seen_events_) {
            continue;
        }
        Event event = told.event;
        event.peer = event.peer == self() ? -1 : event.peer;
        event.node = parts_.nodes.find_id(event.node);
        event.old_primary = parts_.nodes.find_id(event.old_primary);
        const bool known = std::ranges::any_of(present, [&event](const Event &other) {
            return other.peer == event.peer && other.time_us == event.time_us && other.type == event.type;
        });
        if (!known && event.time_us >= oldest_us) {
            shared_.append_event(event);
        }
    }
    seen_events_ = events.empty() ? seen_events_ : std::max(seen_events_, events.back().revision);
}

AgreedOperation ClusterSeat::at_places(AgreedOperation operation) const {
    for (int *node : {&operation.shown.node, &operation.shown.old_primary, &operation.promised}) {
        *node = parts_.nodes.find_id(*node);
    }
    return operation;
}

} // namespace pgbalancer
