// supervisor_peers.cpp: the supervisor's messages to and from the watchdog process, with several pgbalancers.
#include "common/log.h"
#include "main/supervisor.h"

#include <algorithm>

namespace pgbalancer {

void Supervisor::join_others() {
    if (config_.use_watchdog) {
        seat_ = std::make_unique<ClusterSeat>(ClusterSeat::Parts{.loop = loop_,
                                                                 .shared = shared_,
                                                                 .config = config_,
                                                                 .nodes = nodes_,
                                                                 .operations = operations_,
                                                                 .scheduler = scheduler_,
                                                                 .requests = requests_,
                                                                 .host = *this});
    }
}

// Handles a message that concerns the other pgbalancers. Returns false if it is invalid, or this child may not send it.
bool Supervisor::take_from_others(const ChildRecord &child, ControlMessage &message) {
    if (message.type == ControlType::distant_cancel) {
        const auto body = message.body_as<DistantCancelBody>();
        if (!body || (child.kind != ChildKind::worker && child.kind != ChildKind::watchdog)) {
            return false;
        }
        if (child.kind == ChildKind::watchdog) {
            cancel_for_others(*body);
        } else {
            (void)tell_watchdog(ControlType::distant_cancel, message.body, -1); // no watchdog: the request is dropped
        }
        return true;
    }
    return child.kind == ChildKind::watchdog && seat_ && seat_->take(message);
}

void Supervisor::cancel_for_others(const DistantCancelBody &request) {
    const auto owner = shared_.find_cancel_key(uint64_t{request.key_pid} << 32 | request.key_secret);
    ChildRecord *worker = owner ? &children_.worker(owner->worker) : nullptr;
    if (worker != nullptr && worker->running() &&
        !worker->link()->send_body(ControlType::cancel, CancelBody{.worker = static_cast<uint32_t>(owner->worker),
                                                                   .worker_generation = owner->worker_generation,
                                                                   .session = owner->session,
                                                                   .key_pid = request.key_pid,
                                                                   .key_secret = request.key_secret})) {
        log_at(LogLevel::warning,
               "a cancel request from another pgbalancer was dropped: {} is not reading its control channel",
               worker->name());
    }
}

bool Supervisor::tell_watchdog(ControlType type, std::span<const std::byte> body, int text) {
    ChildRecord *watchdog = children_.watchdog();
    return watchdog != nullptr && watchdog->running() && watchdog->link()->send(type, body, text);
}

bool Supervisor::is_reloading() const {
    return std::ranges::any_of(children_.all(), [](const auto &child) { return child->reloads_awaited > 0; });
}

std::string Supervisor::outdated() const {
    std::string names;
    for (const auto &child : children_.all()) {
        if (child->outdated) {
            names += (names.empty() ? "" : ", ") + child->name();
        }
    }
    return names;
}

} // namespace pgbalancer
