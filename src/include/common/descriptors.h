// descriptors.h: file descriptors between processes: pipes, private sockets, wakeups, passing a descriptor over a
// socket, and closing inherited ones. Any process. Nothing here waits for another process.
#pragma once

#include "common/result.h"
#include "common/unique_fd.h"

#include <cstdint>
#include <functional>
#include <limits>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <sys/eventfd.h>
#include <sys/socket.h>
#include <sys/uio.h>
#include <unistd.h>

namespace pgbalancer {

// Closes all open descriptors from `first` to `last`. Linux before 5.9 lacks close_range(), and old container runtimes
// forbid it; there the descriptors are closed one by one. Only for a process with a single thread.
void close_descriptors(int first, int last = std::numeric_limits<int>::max());

struct Pipe {
    UniqueFd read_end;
    UniqueFd write_end;

    // Creates the pipe, blocking and close-on-exec. Returns false, with errno set, on failure.
    [[nodiscard]] bool open();
};

// Writes the whole text to a file. Returns false, with errno set, on failure.
[[nodiscard]] bool write_all(int fd, std::string_view text);
// Passes all available input of a non-blocking descriptor to `consume`, and wipes its buffer afterwards. Returns false
// at end of file or on an error.
bool read_available(int fd, const std::function<void(std::string_view)> &consume);

// Returns the process and the account at the other end of a Unix-domain socket. Sets errno on failure.
std::optional<ucred> peer_credentials(int socket);

// ---- Packets with a descriptor, on a Unix-domain socket (SOCK_SEQPACKET) ----

// Sends the parts as one packet, with a duplicate of `fd` unless that is -1. Returns what sendmsg(2) returns.
ssize_t send_with_descriptor(int socket, std::span<iovec> parts, int fd);

struct ReceivedPacket {
    ssize_t size = 0;       // as from recvmsg(2); if it is negative, errno is set
    bool truncated = false; // the bytes or the descriptors did not fit
    UniqueFd fd = {};       // if several descriptors were sent, all but the last are closed
};
ReceivedPacket receive_with_descriptor(int socket, std::span<iovec> parts);

// Sends only a descriptor, which the caller still owns. Returns false if the socket is full, or the other end is
// closed.
[[nodiscard]] bool pass_descriptor(int socket, int fd);
// Receives what pass_descriptor() sent. Returns nullopt if no descriptor is waiting.
std::optional<UniqueFd> take_descriptor(int socket);

// ---- Private sockets: Unix-domain sockets (SOCK_SEQPACKET) that only this account and root can use ----
// The directory's path may have any length, but the socket's file name must be short.

// Replaces a leftover socket file at `path`.
Result<UniqueFd> listen_private_socket(const std::string &path, int backlog);
Result<UniqueFd> connect_private_socket(const std::string &path);
// Returns true if the process at the other end runs as this account or as root.
bool is_peer_same_user_or_root(int fd);
// Accepts the next connection. The result is empty if none is waiting, or if another account connected; in the second
// case `refused` is set.
UniqueFd accept_private_socket(int listener, bool &refused);

// ---- Wakeups ----
// A wakeup is an eventfd with which one process wakes the event loop of another. It is created before both are forked.
// The work to do is described in shared memory. Sending a wakeup to -1 does nothing.

inline UniqueFd make_wakeup() { return UniqueFd(eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC)); }

inline void send_wakeup(int wakeup) {
    const uint64_t once = 1;
    (void)!::write(wakeup, &once, sizeof once);
}
// The woken process calls this to reset the wakeup. Until then the descriptor stays readable.
inline void clear_wakeup(int wakeup) {
    uint64_t times = 0;
    (void)!::read(wakeup, &times, sizeof times);
}

} // namespace pgbalancer
