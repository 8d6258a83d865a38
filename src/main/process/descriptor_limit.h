// descriptor_limit.h: ensures that a worker has enough file descriptors, even if it gets all clients.
#pragma once

#include "common/result.h"
#include "config/config.h"

#include <cstdint>

namespace pgbalancer {

// Session slots that a worker has beyond max_client_conn. They serve clients that are being refused with "too many
// clients", and cancel requests, which no limit may block.
inline constexpr uint32_t kSessionMargin = 64;

uint64_t descriptors_needed(const Config &config);

// Raises RLIMIT_NOFILE to the hard limit, and tries to raise a hard limit that is too low. The error names the numbers.
Status raise_descriptor_limit(const Config &config);

} // namespace pgbalancer
