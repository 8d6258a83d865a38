// pool_choice.cpp: Pools choosing which connection is whose. They are alike, but for settings and sequences: currval()
// and lastval() answer for the server connection, so who moved a sequence is to find his again.
#include "child/base/worker_state.h"
#include "child/pool/pool.h"
#include "child/pool/waiter.h"
#include "child/server/server_connection.h"

#include <algorithm>

namespace pgbalancer {

namespace {

// So long a session that does not ask for a number is kept waiting for the sake of sequences, his own or another's.
constexpr int64_t kOwnAwaitedMs = 200;
// After an attempt to connect that failed, no other is counted on.
constexpr int64_t kFailureLastsMs = 1000;

} // namespace

// The connection on which the session moved a sequence is being asked for its numbers: that is done in a moment.
bool Pools::own_is_busy(const Lane &lane, const Waiter &waiter) const {
    return waiter.owns_sequences() &&
           (waiter.asks_numbers() || worker_.now_ms() - waiter.waiting_since_ms() < kOwnAwaitedMs) &&
           std::ranges::any_of(slots_, [&](const auto &server) {
               return server != nullptr && server->has_numbers_of(waiter) && &lane_of(*server) == &lane &&
                      server->state() == ServerConnection::State::internal && server->lessee() == nullptr;
           });
}

// Nothing speaks against a new connection, for which nobody would have to give way.
bool Pools::could_open(const Lane &lane) const {
    return free_slot() >= 0 && (lane.failing_since_ms == 0 || worker_.now_ms() - lane.retry_ms >= kFailureLastsMs);
}

// The most recently used of those that have the session's settings, else of all: it is the likeliest to be warm. But a
// session that moved a sequence goes back to where it did, and the others leave such connections alone as long as there
// is another choice. idle.size(): none.
size_t Pools::choose_idle(const Lane &lane, const Waiter &waiter) const {
    const auto &idle = lane.idle;
    const auto has_settings = [&](size_t i) { return idle[i]->settings() == waiter.settings(); };
    if (lane.pool->plain()) {
        size_t end = idle.size();
        while (end > 0 && !has_settings(end - 1)) {
            end--;
        }
        return (end > 0 ? end : idle.size()) - 1;
    }
    if (awaits_own(lane, waiter)) {
        return idle.size();
    }
    size_t owned = idle.size();
    size_t free = idle.size();
    for (size_t i = idle.size(); i-- > 0;) {
        const ServerConnection &server = *idle[i];
        if (!server.fits(waiter)) {
            continue;
        }
        if (server.has_numbers_of(waiter)) {
            return i;
        }
        size_t &best = server.drawn_here().owner() != 0 ? owned : free;
        if (best == idle.size() || (has_settings(i) && !has_settings(best))) {
            best = i;
        }
        if (free == i && has_settings(i) && !waiter.owns_sequences()) {
            break;
        }
    }
    if (free < idle.size() || worker_.now_ms() - waiter.waiting_since_ms() >= kOwnAwaitedMs) {
        return free < idle.size() ? free : owned;
    }
    // A connection that reads catalog facts just now will be free in a moment.
    const bool another_will_do =
        could_open(lane) || lane.pool->known().facts_loading || (free_slot() < 0 && idle_elsewhere(lane) != nullptr);
    return another_will_do ? free : owned;
}

// Who moved a sequence there, as long as the others can have new connections; else the first whom it suits, but behind
// nobody who would be left without a prospect. waiters.size(): none.
size_t Pools::choose_waiter(const Lane &lane, const ServerConnection &server) const {
    const auto &waiters = lane.waiters;
    if (server.drawn_here().owner() != 0 && could_open(lane)) {
        const auto owner = std::ranges::find(waiters, server.drawn_here().owner(), &Waiter::identity);
        if (owner != waiters.end() && server.fits(**owner)) {
            return static_cast<size_t>(owner - waiters.begin());
        }
    }
    const Waiter *unserved = first_unserved(lane);
    for (size_t i = 0; i < waiters.size(); i++) {
        if (server.fits(*waiters[i]) && !awaits_own(lane, *waiters[i])) {
            return i;
        }
        if (waiters[i] == unserved) {
            break;
        }
    }
    return waiters.size();
}

// What was kept for somebody, or did not suit, may have to do by now.
void Pools::serve_from_idle(Lane &lane) {
    for (size_t i = 0; i < lane.waiters.size() && !lane.idle.empty() && !bars(lane.node);) {
        Waiter *waiter = lane.waiters[i];
        const size_t chosen = choose_idle(lane, *waiter);
        if (chosen >= lane.idle.size()) {
            i++;
            continue;
        }
        ServerConnection *server = lane.idle[chosen];
        lane.idle.erase(lane.idle.begin() + static_cast<std::ptrdiff_t>(chosen));
        if (save_numbers(*server, waiter)) {
            i++;
            continue;
        }
        lane.waiters.erase(lane.waiters.begin() + static_cast<std::ptrdiff_t>(i));
        waiting_--;
        count();
        waiter->on_lease(*server);
    }
}

} // namespace pgbalancer
