// descriptor_watch.h: whether a worker is running out of file descriptors.
//
// The supervisor makes sure of enough at the start, but a limit can be lowered later, and the system can run out. The
// worker then says so in shared memory: other workers take the new clients, and health reports it. It says so while a
// few descriptors are left, which its sessions need for server connections. Worker process.
#pragma once

#include "common/log.h"
#include "shm/layout.h"

#include <cstdint>

namespace pgbalancer {

class DescriptorWatch {
  public:
    explicit DescriptorWatch(WorkloadShm &published) : published_(published) {}

    bool lacks() const { return published_.lacks_descriptors.load(std::memory_order_relaxed) != 0; }
    // Every tick: tries to open a descriptor. Only this ends a shortage.
    void look();
    // The kernel gives out the lowest free number, so a high one shows that few are left.
    void note_opened(int fd);
    // `error`: errno of a call that was to open a descriptor.
    void note_failure(int error);

  private:
    bool is_near_limit(int fd) const;
    void begin_shortage(const char *why);

    WorkloadShm &published_;
    uint64_t limit_ = UINT64_MAX; // RLIMIT_NOFILE at the last tick
    LogThrottle complaints_{60'000};
};

} // namespace pgbalancer
