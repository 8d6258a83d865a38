// descriptor_watch.h: detects that a worker is running out of file descriptors.
//
// The supervisor ensures enough descriptors at startup, but a limit can be lowered later, and the system can run out.
// The worker then sets a flag in shared memory: other workers take the new clients, and the health report shows it. The
// flag is set while a few descriptors remain, because sessions need them for server connections. Runs in a worker.
#pragma once

#include "common/log.h"
#include "shm/layout.h"

#include <cstdint>

namespace pgbalancer {

class DescriptorWatch {
  public:
    explicit DescriptorWatch(WorkloadShm &published) : published_(published) {}

    bool lacks() const { return published_.lacks_descriptors.load(std::memory_order_relaxed) != 0; }
    // Tries to open a descriptor; called at every tick. Only this function ends a shortage.
    void look();
    // Checks a new descriptor. The kernel assigns the lowest free number, so a high number shows that few are left.
    void note_opened(int fd);
    // Starts a shortage. `error` is the errno of a call that failed to open a descriptor.
    void note_failure(int error);

  private:
    bool is_near_limit(int fd) const;
    void begin_shortage(const char *why);

    WorkloadShm &published_;
    uint64_t limit_ = UINT64_MAX; // RLIMIT_NOFILE at the last tick
    LogThrottle complaints_{60'000};
};

} // namespace pgbalancer
