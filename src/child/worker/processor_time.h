// processor_time.h: how much processor time a process has used, and how long it waited for a processor.
//
// Read from /proc/self/schedstat, which needs CONFIG_SCHED_INFO. It covers the main thread, a worker's only thread.
#pragma once

#include "common/unique_fd.h"

#include <cstdint>
#include <optional>
#include <string_view>

namespace pgbalancer {

struct ProcessorTime {
    uint64_t run_ns = 0;  // time spent running on a processor
    uint64_t wait_ns = 0; // time spent ready to run, while other processes had the processors
    uint64_t turns = 0;   // how often the process was put on a processor
};

std::optional<ProcessorTime> read_schedstat(std::string_view text);

class ProcessorClock {
  public:
    ProcessorClock();
    // Returns the times since the last call or the constructor, or nullopt if the kernel does not provide them.
    std::optional<ProcessorTime> lap();

  private:
    std::optional<ProcessorTime> read() const;
    UniqueFd file_;
    ProcessorTime last_;
};

} // namespace pgbalancer
