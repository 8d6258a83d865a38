// private_socket.h: a Unix-domain socket (SOCK_SEQPACKET) that only this account and root can use.
//
// The directory's path may have any length, but the socket's file name must be short. No function here blocks.
#pragma once

#include "common/result.h"
#include "common/unique_fd.h"

#include <string>

namespace pgbalancer {

// Replaces a leftover socket file at `path`.
Result<UniqueFd> listen_privately(const std::string &path, int most_waiting);
Result<UniqueFd> connect_privately(const std::string &path);
// Returns true if the process at the other end runs as this account or as root.
bool is_our_own(int fd);
// Accepts the next connection. The result is empty if none is waiting, or if another account connected; in the second
// case `stranger` is set.
UniqueFd accept_privately(int listener, bool &stranger);

} // namespace pgbalancer
