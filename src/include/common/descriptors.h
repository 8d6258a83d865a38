// descriptors.h: closes inherited file descriptors. Only for a process with a single thread.
#pragma once

#include "common/result.h"
#include "common/unique_fd.h"

#include <limits>
#include <optional>
#include <string>

namespace pgbalancer {

// Closes all open descriptors from `first` to `last`. Linux before 5.9 lacks close_range(), and old container runtimes
// forbid it; there the descriptors are closed one by one.
void close_descriptors(int first, int last = std::numeric_limits<int>::max());

// PART
// passes a file descriptor to another process over a Unix-domain socket (SOCK_SEQPACKET). Never
// blocks.

// The caller still owns `fd`. Returns false if the channel is full, or the other end is closed.
[[nodiscard]] bool pass_descriptor(int channel, int fd);
// Returns nullopt if no descriptor is waiting.
std::optional<UniqueFd> take_descriptor(int channel);

// PART
// a Unix-domain socket (SOCK_SEQPACKET) that only this account and root can use.
//
// The directory's path may have any length, but the socket's file name must be short. No function here blocks.

// Replaces a leftover socket file at `path`.
Result<UniqueFd> listen_privately(const std::string &path, int most_waiting);
Result<UniqueFd> connect_privately(const std::string &path);
// Returns true if the process at the other end runs as this account or as root.
bool is_our_own(int fd);
// Accepts the next connection. The result is empty if none is waiting, or if another account connected; in the second
// case `stranger` is set.
UniqueFd accept_privately(int listener, bool &stranger);

} // namespace pgbalancer
