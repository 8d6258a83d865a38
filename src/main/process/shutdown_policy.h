// shutdown_policy.h: decides the supervisor's next step during a shutdown. Pure.
//
// Workers stop first, then the other children. A smart shutdown waits as long as the sessions take. A fast shutdown and
// the other children get a limited grace period; an immediate shutdown gets none. After the last worker has exited,
// this instance leaves the other pgbalancers, so that their majority is counted without it. It cannot leave earlier,
// because its sessions may write only while it is a member. A running cluster operation reaches a defined state by
// itself; the supervisor waits up to kOperationGrace for that, so that a service manager does not kill the operation.
#pragma once

#include "ipc/control_message.h"

#include <chrono>

namespace pgbalancer {

enum class Leave : uint8_t { none, due, begun }; // leaving the other pgbalancers; none = no watchdog process runs

struct ShutdownView {
    ShutDownMode mode = ShutDownMode::smart;
    int workers = 0; // workers still running
    int others = 0;
    bool others_stopping = false;
    bool operation = false;               // a cluster operation, or the process of the leader's commands, is running
    std::chrono::nanoseconds in_phase{0}; // time since the mode was set, the leave began, or the others were told
    Leave leave = Leave::none;
};

enum class ShutdownStep { wait, leave, stop_others, kill_all, await_operation, finish };

inline constexpr std::chrono::seconds kFastGrace{10};
inline constexpr std::chrono::seconds kLeaveGrace{2};
inline constexpr std::chrono::seconds kOthersGrace{5};
inline constexpr std::chrono::seconds kOperationGrace{10};

ShutdownStep decide_shutdown(const ShutdownView &view);

} // namespace pgbalancer
