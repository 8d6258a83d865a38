// spawn_policy.h: decides whether and when a child that has exited is replaced. Pure.
#pragma once

#include "ipc/control_message.h"

#include <chrono>

namespace pgbalancer {

struct ChildEnd {
    int wait_status = 0; // from waitpid
    std::chrono::nanoseconds lifetime{0};
    int quick_deaths = 0;        // in a row, this one included (see is_quick_death)
    bool service_ready = false;  // the startup is complete: every child has been ready once
    bool clients_need_it = true; // the service cannot start without a child of this kind
    bool needed_to_serve = true; // no other process does this child's work: health, or the last worker
};

enum class SpawnAction {
    replace,      // after `delay`
    abandon,      // log it and continue without the child
    stop_service, // with exit code `exit_code`
};

struct SpawnDecision {
    SpawnAction action = SpawnAction::replace;
    std::chrono::milliseconds delay{0};
    int exit_code = 0;
};

// Returns true if the child exited soon after its fork, which suggests a fault that a replacement will meet too.
bool is_quick_death(std::chrono::nanoseconds lifetime);

SpawnDecision decide_spawn(const ChildEnd &end);

} // namespace pgbalancer
