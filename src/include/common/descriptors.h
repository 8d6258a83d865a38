// descriptors.h: closes inherited file descriptors. Only for a process with a single thread.
#pragma once

#include <limits>

namespace pgbalancer {

// Closes all open descriptors from `first` to `last`. Linux before 5.9 lacks close_range(), and old container runtimes
// forbid it; there the descriptors are closed one by one.
void close_descriptors(int first, int last = std::numeric_limits<int>::max());

} // namespace pgbalancer
