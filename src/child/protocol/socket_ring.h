// socket_ring.h: sends or receives on many sockets in one system call, with io_uring. No other file uses liburing.
//
// Each worker creates its own ring after the fork. No operation is still pending when a call returns.
#pragma once

#include "common/result.h"

#include <cstddef>
#include <memory>
#include <span>
#include <sys/types.h>

struct io_uring;

namespace pgbalancer {

class SocketRing {
  public:
    struct Transfer {
        int fd;
        char *bytes;
        size_t size;
        ssize_t result; // as from send() or recv(), but -errno on failure
    };

    // Fails if the kernel refuses io_uring, as in many containers, or its io_uring cannot send and receive.
    static Result<std::shared_ptr<SocketRing>> make();
    ~SocketRing();
    SocketRing(const SocketRing &) = delete;
    SocketRing &operator=(const SocketRing &) = delete;

    static constexpr size_t kMost = 256;
    // An array of kMost transfers. It is not initialized, so its pages take no memory until they are used.
    using Transfers = std::unique_ptr<Transfer[]>;
    static Transfers make_transfers() { return std::make_unique_for_overwrite<Transfer[]>(kMost); }

    // Run at most kMost transfers in order, like send() with MSG_NOSIGNAL and recv(), both with MSG_DONTWAIT. Both
    // return false if the ring has become unusable; transfers that were not done then have the result -EINTR.
    [[nodiscard]] bool send(std::span<Transfer> transfers);
    [[nodiscard]] bool receive(std::span<Transfer> transfers);

  private:
    explicit SocketRing(std::unique_ptr<io_uring> ring);
    template <class Prepare> bool submit(std::span<Transfer> transfers, Prepare prepare);
    void discard();
    std::unique_ptr<io_uring> ring_; // null after discard()
};

} // namespace pgbalancer
