// passed_descriptor.h: passes a file descriptor to another process over a Unix-domain socket (SOCK_SEQPACKET). Never
// blocks.
#pragma once

#include "common/unique_fd.h"

#include <optional>

namespace pgbalancer {

// The caller still owns `fd`. Returns false if the channel is full, or the other end is closed.
[[nodiscard]] bool pass_descriptor(int channel, int fd);
// Returns nullopt if no descriptor is waiting.
std::optional<UniqueFd> take_descriptor(int channel);

} // namespace pgbalancer
