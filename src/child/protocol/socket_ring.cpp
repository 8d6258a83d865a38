#include "child/protocol/socket_ring.h"

#include "common/c_handle.h"

#include <cerrno>
#include <cstring>
#include <liburing.h>
#include <sys/socket.h>

namespace pgbalancer {

namespace {

// Linux 5.1 to 5.5 can create a ring, but support neither these operations nor the probe.
bool can_send_and_receive(io_uring &ring) {
    const CHandle<io_uring_probe, io_uring_free_probe> probe(io_uring_get_probe_ring(&ring));
    return probe && io_uring_opcode_supported(probe.get(), IORING_OP_SEND) != 0 &&
           io_uring_opcode_supported(probe.get(), IORING_OP_RECV) != 0;
}

} // namespace

Result<std::shared_ptr<SocketRing>> SocketRing::make() {
    auto ring = std::make_unique<io_uring>();
    const int failed = io_uring_queue_init(kMost, ring.get(), 0);
    if (failed != 0) {
        return Error{strerror(-failed)};
    }
    if (!can_send_and_receive(*ring)) {
        io_uring_queue_exit(ring.get());
        return Error{"the kernel does not support io_uring for sockets"};
    }
    return std::shared_ptr<SocketRing>(new SocketRing(std::move(ring)));
}

SocketRing::SocketRing(std::unique_ptr<io_uring> ring) : ring_(std::move(ring)) {
    io_uring_register_ring_fd(ring_.get()); // saves a descriptor lookup per call, if the kernel supports it
}

SocketRing::~SocketRing() { discard(); }

void SocketRing::discard() {
    if (ring_ != nullptr) {
        io_uring_queue_exit(ring_.get());
        ring_ = nullptr;
    }
}

template <class Prepare> bool SocketRing::submit(std::span<Transfer> transfers, Prepare prepare) {
    for (Transfer &one : transfers) {
        one.result = -EINTR;
    }
    if (ring_ == nullptr) {
        return false;
    }
    for (Transfer &one : transfers) {
        io_uring_sqe *entry = io_uring_get_sqe(ring_.get());
        prepare(entry, one);
        io_uring_sqe_set_data(entry, &one);
    }
    // Because of MSG_DONTWAIT, every transfer completes at once.
    for (size_t done = 0; done < transfers.size();) {
        const int submitted = io_uring_submit_and_wait(ring_.get(), static_cast<unsigned>(transfers.size() - done));
        if (submitted < 0 && submitted != -EINTR) {
            discard(); // otherwise the queued transfers could run later, after the caller has repeated them
            return false;
        }
        io_uring_cqe *completion = nullptr;
        while (io_uring_peek_cqe(ring_.get(), &completion) == 0) {
            static_cast<Transfer *>(io_uring_cqe_get_data(completion))->result = completion->res;
            io_uring_cqe_seen(ring_.get(), completion);
            done++;
        }
    }
    return true;
}

bool SocketRing::send(std::span<Transfer> transfers) {
    return submit(transfers, [](io_uring_sqe *entry, const Transfer &one) {
        io_uring_prep_send(entry, one.fd, one.bytes, one.size, MSG_DONTWAIT | MSG_NOSIGNAL);
    });
}

bool SocketRing::receive(std::span<Transfer> transfers) {
    return submit(transfers, [](io_uring_sqe *entry, const Transfer &one) {
        io_uring_prep_recv(entry, one.fd, one.bytes, one.size, MSG_DONTWAIT);
    });
}

} // namespace pgbalancer
