#include "child/protocol/batched_io.h"

#include "child/protocol/endpoint.h"
#include "common/unique_fd.h"

#include <algorithm>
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
    const int failed = io_uring_queue_init(kMaxTransfers, ring.get(), 0);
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

bool BatchedReceives::add(Endpoint &from) {
    if (ring_ == nullptr || delivers_ || count_ == kMaxTransfers || from.last_read_was_large_) {
        return false;
    }
    from.in_read_batch_ = true;
    readable_[count_++] = &from;
    return true;
}

void BatchedReceives::forget(Endpoint &endpoint) {
    if (std::exchange(endpoint.in_read_batch_, false)) {
        *std::ranges::find(readable_, &endpoint) = nullptr;
    }
}

// For a single socket, a plain read costs less than the ring, so the endpoint reads by itself.
void BatchedReceives::receive_one() {
    delivers_ = true;
    count_ = 0;
    if (Endpoint *from = std::exchange(readable_[0], nullptr)) {
        from->deliver_received({.fd = -1, .bytes = nullptr, .size = 0, .result = -EINTR}, {});
    }
    delivers_ = false;
}

void BatchedReceives::receive_all() {
    delivers_ = true;
    const auto readable = std::span(readable_).first(std::exchange(count_, 0));
    size_t asked = 0;
    for (const Endpoint *from : readable) {
        receives_[asked] = {.fd = from == nullptr ? -1 : from->descriptor(),
                            .bytes = room_.get() + asked * kBytesPerSocket,
                            .size = kBytesPerSocket,
                            .result = -EINTR};
        asked++;
    }
    // A reload may have removed the ring since the endpoints were added.
    if (ring_ != nullptr && !ring_->receive(std::span(receives_.get(), asked))) {
        ring_ = nullptr;
    }
    for (size_t i = 0; i < readable.size(); i++) {
        Endpoint *from = readable[i];
        if (from == nullptr) {
            continue;
        }
        readable[i] = nullptr;
        from->deliver_received(receives_[i], {room_.get() + kMaxTransfers * kBytesPerSocket, kDecryptedBytes});
    }
    delivers_ = false;
}

void BatchedSends::add(Endpoint &to, std::span<const iovec> parts, size_t size, CounterShm *written) {
    const bool follows = to.waits_ && entries_[count_ - 1].to == &to;
    if ((to.waits_ && !follows) || (!follows && count_ == SocketRing::kMaxTransfers) || used_ + size > kArenaBytes) {
        send_all();
    }
    if (to.broken()) {
        return;
    }
    if (to.blocked()) { // send_all() above may have blocked the endpoint
        for (const iovec &part : parts) {
            to.pending_.append({static_cast<const char *>(part.iov_base), part.iov_len});
        }
        return;
    }
    char *const begin = arena_.get() + used_;
    char *end = begin;
    for (const iovec &part : parts) {
        end = static_cast<char *>(mempcpy(end, part.iov_base, part.iov_len));
    }
    used_ += size;
    if (to.waits_) {
        sends_[count_ - 1].size += size;
        return;
    }
    to.waits_ = true;
    entries_[count_] = {.to = &to, .written = written};
    sends_[count_] = {.fd = to.descriptor(), .bytes = begin, .size = size, .result = -EINTR};
    count_++;
}

void BatchedSends::send_all() {
    const size_t count = count_;
    // For a single socket, a plain send costs less than the ring.
    if (ring_ && count > 1 && !ring_->send(std::span(sends_.get(), count))) {
        ring_ = nullptr;
    }
    count_ = 0;
    for (size_t i = 0; i < count; i++) {
        SocketRing::Transfer &one = sends_[i];
        while (one.result == -EINTR) {
            const ssize_t n = send(one.fd, one.bytes, one.size, MSG_NOSIGNAL);
            one.result = n < 0 ? -errno : n;
        }
    }
    // on_sent() never adds new output, so the arena does not change during this loop.
    for (size_t i = 0; i < count; i++) {
        if (entries_[i].to != nullptr) {
            entries_[i].to->on_sent({sends_[i].bytes, sends_[i].size}, sends_[i].result, entries_[i].written);
        }
    }
    used_ = 0;
}

void BatchedSends::take_back(Endpoint &endpoint) {
    const auto waiting = std::span(entries_.get(), count_);
    const auto found = std::ranges::find(waiting, &endpoint, &Entry::to);
    if (found == waiting.end()) {
        return;
    }
    const auto place = static_cast<size_t>(found - waiting.begin());
    endpoint.waits_ = false;
    endpoint.pending_.append({sends_[place].bytes, sends_[place].size});
    count_--;
    std::move(found + 1, waiting.end(), found);
    std::move(sends_.get() + place + 1, sends_.get() + count_ + 1, sends_.get() + place);
}

} // namespace pgbalancer
