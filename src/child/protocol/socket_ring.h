// socket_ring.h: many sockets' sends or receives in one system call, by io_uring. The only file that names liburing.
//
// Each worker makes its own after its fork. Nothing is left under way when a call returns.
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
        ssize_t result; // as send()'s and recv()'s, but the error's number below zero
    };

    // Error: the kernel refuses it, as many containers do, or cannot send and receive with it.
    static Result<std::shared_ptr<SocketRing>> make();
    ~SocketRing();
    SocketRing(const SocketRing &) = delete;
    SocketRing &operator=(const SocketRing &) = delete;

    static constexpr size_t kMost = 256;
    // Room for so many, which is no memory before it is used.
    using Transfers = std::unique_ptr<Transfer[]>;
    static Transfers make_transfers() { return std::make_unique_for_overwrite<Transfer[]>(kMost); }

    // As send() with MSG_NOSIGNAL and recv(), both with MSG_DONTWAIT, one after the other. At most kMost. False: the
    // ring is of no use to anybody any more; what it has not done says EINTR.
    [[nodiscard]] bool send(std::span<Transfer> transfers);
    [[nodiscard]] bool receive(std::span<Transfer> transfers);

  private:
    explicit SocketRing(std::unique_ptr<io_uring> ring);
    template <class Prepare> bool submit(std::span<Transfer> transfers, Prepare prepare);
    void discard();
    std::unique_ptr<io_uring> ring_; // null: discarded
};

} // namespace pgbalancer
