// child_watch.h: finds children that have stopped working, and kills them. Supervisor only.
//
// fork_child() registers each child here. A killed child is reaped and replaced by its owner, as after any other death.
// Process ids are kept in this table and not in shared memory, where a child could change them.
#pragma once

#include "shm/layout.h"

#include <chrono>
#include <cstdint>
#include <span>
#include <string>
#include <sys/types.h>
#include <vector>

namespace pgbalancer {

class ChildWatch {
  public:
    // `heartbeats` must outlive this object.
    explicit ChildWatch(std::span<HeartbeatShm> heartbeats) : heartbeats_(heartbeats) {}

    // Returns an unused heartbeat slot for the next child, or null if none is left. The child is then not watched.
    HeartbeatShm *free_heartbeat() const;
    void add(pid_t pid, std::string name, HeartbeatShm &heartbeat);
    // Stops watching a process that has been reaped.
    void remove(pid_t pid);

    // Checks all children; call it every kSupervisorTick. `timeout` is child_response_timeout.
    void tick(std::chrono::milliseconds timeout);
    bool is_silent(pid_t pid) const;
    // Lists the children that do not respond, such as "health, worker 1". Empty if all respond.
    std::string silent_names() const;

  private:
    struct Child {
        pid_t pid = 0;
        std::string name;
        HeartbeatShm *heartbeat = nullptr;
        uint32_t last_beat = 0;
        std::chrono::nanoseconds processor_time{0}; // total at the last tick
        std::chrono::nanoseconds silence{0};
        bool silent = false;
        bool killed = false;
    };
    static void look_at(Child &child, std::chrono::milliseconds timeout);

    std::span<HeartbeatShm> heartbeats_;
    std::vector<Child> children_;
};

} // namespace pgbalancer
