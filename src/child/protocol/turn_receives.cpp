#include "child/protocol/turn_receives.h"

#include "child/protocol/endpoint.h"

#include <algorithm>
#include <cerrno>
#include <span>

namespace pgbalancer {

bool TurnReceives::add(Endpoint &from) {
    if (ring_ == nullptr || delivers_ || count_ == kMost || from.reads_much_) {
        return false;
    }
    from.is_read_with_others_ = true;
    readable_[count_++] = &from;
    return true;
}

void TurnReceives::forget(Endpoint &endpoint) {
    if (std::exchange(endpoint.is_read_with_others_, false)) {
        *std::ranges::find(readable_, &endpoint) = nullptr;
    }
}

// For a single socket, a plain read costs less than the ring, so the endpoint reads by itself.
void TurnReceives::receive_one() {
    delivers_ = true;
    count_ = 0;
    if (Endpoint *from = std::exchange(readable_[0], nullptr)) {
        from->hand_over({.fd = -1, .bytes = nullptr, .size = 0, .result = -EINTR}, {});
    }
    delivers_ = false;
}

void TurnReceives::receive_all() {
    delivers_ = true;
    const auto readable = std::span(readable_).first(std::exchange(count_, 0));
    size_t asked = 0;
    for (const Endpoint *from : readable) {
        receives_[asked] = {.fd = from == nullptr ? -1 : from->descriptor(),
                            .bytes = room_.get() + asked * kPlaceBytes,
                            .size = kPlaceBytes,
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
        from->hand_over(receives_[i], {room_.get() + kMost * kPlaceBytes, kOpenedBytes});
    }
    delivers_ = false;
}

} // namespace pgbalancer
