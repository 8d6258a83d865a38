#include "child/protocol/turn_sends.h"

#include "child/protocol/endpoint.h"

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <sys/socket.h>

namespace pgbalancer {

void TurnSends::add(Endpoint &to, std::span<const iovec> parts, size_t size, CounterShm *written) {
    const bool follows = to.waits_ && entries_[count_ - 1].to == &to;
    if ((to.waits_ && !follows) || (!follows && count_ == SocketRing::kMost) || used_ + size > kArenaBytes) {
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

void TurnSends::send_all() {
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

void TurnSends::take_back(Endpoint &endpoint) {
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
