#include "child/state/registration.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

void Registration::show() {
    bump(shared_.worker(worker_).counters.clients);
    shown_ = true;
    shared_.set_cancel_key(worker_, session_, cancel_key_);
}

void Registration::hide() {
    if (std::exchange(shown_, false)) {
        drop(shared_.worker(worker_).counters.clients);
        shared_.set_cancel_key(worker_, session_, 0);
    }
}

void Registration::set_cancel_key(uint64_t key) {
    cancel_key_ = key;
    shared_.set_cancel_key(worker_, session_, key);
}

bool Registration::take_place(int slot, uint32_t limit) {
    if (!shared_.take_place(worker_, slot, limit)) {
        return false;
    }
    *std::ranges::find(slots_, kNone) = static_cast<int16_t>(slot);
    return true;
}

int Registration::take_named_place(LimitKind kind, std::string_view name, uint32_t limit) {
    const int slot = shared_.take_named_place(worker_, kind, name, limit);
    if (slot >= 0) {
        *std::ranges::find(slots_, kNone) = static_cast<int16_t>(slot);
    }
    return slot;
}

void Registration::give_places_back() {
    for (int16_t &slot : slots_) {
        if (slot != kNone) {
            shared_.give_place_back(worker_, std::exchange(slot, kNone));
        }
    }
}

Registration::Luggage Registration::luggage() const {
    return {.cancel_key = cancel_key_,
            .slots = slots_,
            .worker = worker_,
            .generation = shared_.worker(worker_).generation.load(std::memory_order_relaxed)};
}

void Registration::arrive(const Luggage &luggage) {
    cancel_key_ = luggage.cancel_key;
    slots_ = luggage.slots;
    for (const int16_t slot : slots_) {
        if (slot != kNone) {
            shared_.move_place(slot, luggage.worker, luggage.generation, worker_);
        }
    }
}

} // namespace pgbalancer
