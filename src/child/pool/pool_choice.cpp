// pool_choice.cpp: which session gets which connection. Connections differ only in settings and sequence values.
// currval() and lastval() are per connection, so a session that used a sequence should get the same connection again.
#include "child/base/worker_state.h"
#include "child/pool/pool.h"
#include "child/server/server_connection.h"
#include "child/session/session.h"

#include <algorithm>

namespace pgbalancer {

namespace {

// The longest time that sequence values (its own or another session's) may delay a session that does not ask for them.
constexpr int64_t kOwnAwaitedMs = 200;
// After a failed attempt to connect, the pool expects no success until this long after Lane::retry_ms.
constexpr int64_t kFailureLastsMs = 1000;

} // namespace

// Whether the session should wait for the connection with its sequence values, which is finishing an internal query.
bool Pools::own_is_busy(const Lane &lane, const Session &waiter) const {
    return waiter.sequences.any_on_servers() &&
           (waiter.sequences.will_be_read(waiter) || worker_.now_ms() - waiter.waiting_since_ms() < kOwnAwaitedMs) &&
           std::ranges::any_of(slots_, [&](const auto &server) {
               return server != nullptr && server->has_numbers_of(waiter) && &lane_of(*server) == &lane &&
                      server->state() == ServerConnection::State::internal && server->session() == nullptr;
           });
}

// Whether a new connection can probably be opened without closing another one.
bool Pools::could_open(const Lane &lane) const {
    return free_slot() >= 0 && (lane.failing_since_ms == 0 || worker_.now_ms() - lane.retry_ms >= kFailureLastsMs);
}

// Returns the index of the idle connection for this session, or idle.size() if there is none. Prefers a connection with
// the session's settings, then the most recently used one, whose caches are warmest. But a session that used a sequence
// returns to the connection with its values, and other sessions avoid that connection while they have another choice.
size_t Pools::choose_idle(const Lane &lane, const Session &waiter) const {
    const auto &idle = lane.idle;
    const auto has_settings = [&](size_t i) { return idle[i]->settings() == waiter.settings.now(); };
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
        if (free == i && has_settings(i) && !waiter.sequences.any_on_servers()) {
            break;
        }
    }
    if (free < idle.size() || worker_.now_ms() - waiter.waiting_since_ms() >= kOwnAwaitedMs) {
        return free < idle.size() ? free : owned;
    }
    // A connection that is reading catalog facts will be free in a moment.
    const bool another_will_do =
        could_open(lane) || lane.pool->known().facts_loading || (free_slot() < 0 && idle_elsewhere(lane) != nullptr);
    return another_will_do ? free : owned;
}

// Returns the index of the waiter that gets this connection, or waiters.size() if none does. The owner of its sequence
// values comes first, if the others can get new connections. Otherwise the first waiter that fits gets it, but never
// ahead of a waiter for which no connection is being opened.
size_t Pools::choose_waiter(const Lane &lane, const ServerConnection &server) const {
    const auto &waiters = lane.waiters;
    if (server.drawn_here().owner() != 0 && could_open(lane)) {
        const auto owner = std::ranges::find(waiters, server.drawn_here().owner(), &Session::identity);
        if (owner != waiters.end() && server.fits(**owner)) {
            return static_cast<size_t>(owner - waiters.begin());
        }
    }
    const Session *unserved = first_unserved(lane);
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

// Offers the idle connections to the waiters again. A connection that was reserved or did not fit may be usable by now.
void Pools::serve_from_idle(Lane &lane) {
    for (size_t i = 0; i < lane.waiters.size() && !lane.idle.empty() && !bars(lane.node);) {
        Session *waiter = lane.waiters[i];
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
