#include "child/routing/destination.h"

namespace pgbalancer {

namespace {

constexpr size_t kMaxKeptBytes = 4096; // a larger read on the primary is not worth copying for a retry

} // namespace

void Destination::go(const Route &route) {
    route_ = route;
    sent_ = false;
}

void Destination::choose(const Route &route, int primary, size_t bytes, bool repeatable) {
    reconsider();
    go(route);
    if (route.node != primary) {
        left_ = static_cast<uint32_t>(bytes);
        state_ = State::chosen;
    } else if (repeatable && bytes <= kMaxKeptBytes && !is_retried()) { // retry once: the read may crash servers
        kept_ = static_cast<uint16_t>(bytes);
    }
}

void Destination::choose_as_read(size_t bytes) {
    left_ = static_cast<uint32_t>(bytes);
    state_ = State::chosen;
}

void Destination::reconsider() {
    left_ = kept_ = 0;
    if (state_ == State::chosen) {
        state_ = State::none;
    }
}

uint32_t Destination::retry() {
    state_ = State::retried;
    return std::exchange(left_, 0U);
}

} // namespace pgbalancer
