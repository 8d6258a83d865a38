// pool_renewal.cpp: replacing server connections that predate a change of a role's or database's settings, are too old,
// or that an operator wants renewed. An idle connection is closed at once, a leased one when its lease ends. No client
// is disconnected: a session that needs a connection gets a new one.
#include "child/base/worker_state.h"
#include "child/pool/pool.h"
#include "child/server/server_connection.h"
#include "child/session/session.h"

#include <algorithm>

namespace pgbalancer {

namespace {

constexpr int64_t kAssumedBehindMs = 10000;
constexpr int64_t kSpareMs = 500; // a connection that is idle this long may be closed to make room

} // namespace

void Pools::expire(ServerConnection &server) {
    if (worker_.topology()[server.node()].refuses_logins) {
        server.set_unwanted(); // keep the connection for now, because no replacement could log in
        any_unwanted_ = true;
        return;
    }
    server.mark_stale();
    if (server.state() == ServerConnection::State::idle && !server.cancel_in_flight()) {
        retire(server);
    }
}

// Closes the connections of the role or database `whose` that have been idle for kSpareMs. Leased ones stay, because
// the server might refuse new logins even after they are closed.
void Pools::make_room_at_server(uint64_t whose) {
    for (const auto &server : slots_) {
        if (server != nullptr && server->state() == ServerConnection::State::idle && !server->cancel_in_flight() &&
            worker_.now_ms() - server->idle_since_ms() >= kSpareMs &&
            (whose == SharedState::name_key(server->pool().database()) ||
             whose == SharedState::name_key(server->pool().user()))) {
            retire(*server);
        }
    }
}

void Pools::renew(const std::vector<SharedState::Renewed> &wanted) {
    for (const SharedState::Renewed &renewal : wanted) {
        if (renewal.why == Renewal::room) {
            make_room_at_server(renewal.whose);
            continue;
        }
        const bool role = renewal.why == Renewal::role;
        const bool defaults = role || renewal.why == Renewal::defaults;
        const auto is_named = [&renewal](const Pool &pool) {
            return renewal.whose == SharedState::kEverybody ||
                   renewal.whose == SharedState::name_key(pool.database()) ||
                   renewal.whose == SharedState::name_key(pool.user());
        };
        for (const auto &[key, pool] : pools_) {
            if ((defaults && is_named(*pool)) || renewal.why == Renewal::configuration) {
                pool->forget_defaults();
                if (defaults) {
                    pool->note_defaults_changed(renewal.time_us);
                }
            } else if (role) {
                pool->forget_told_with("role"); // the server must confirm again that a new client may take that role
            }
            if (defaults && renewal.whose == SharedState::name_key(pool->database())) {
                pool->known().facts_generation = UINT64_MAX; // another database may have the name now
                pool->known().facts_wanted = true;
            }
        }
        if (renewal.why == Renewal::configuration) {
            configured_ms_ = worker_.now_ms();
            continue;
        }
        for (const auto &server : slots_) {
            if (server == nullptr || server->opened_ms() > renewal.time_us / 1000) {
                continue;
            }
            // After a change of a role, also close connections with SET ROLE: the server remembers the role's OID, and
            // the name may now belong to another role. Close pinned ones too, because their settings are not known.
            const bool concerned =
                renewal.why == Renewal::node
                    ? renewal.whose == SharedState::kEverybody || renewal.whose == SharedState::node_key(server->node())
                    : is_named(server->pool()) ||
                          (role && (server->settings()->find("role") != nullptr ||
                                    (server->session() != nullptr && server->session()->pins() != kNotPinned)));
            if (concerned) {
                expire(*server);
            }
        }
    }
}

// Whether this standby has not yet replayed the last change of the pool's defaults, so a new connection would lack it.
// If the standby's replay position is not known, that is assumed for kAssumedBehindMs.
bool Pools::lacks_defaults(const Lane &lane) const {
    const int64_t changed_us = lane.pool->defaults_us();
    if (changed_us == 0 || lane.node == primary_) {
        return false;
    }
    const int64_t fresh_until_us = worker_.topology()[lane.node].fresh_until_us;
    return fresh_until_us != 0 ? fresh_until_us < changed_us : worker_.now_ms() < changed_us / 1000 + kAssumedBehindMs;
}

// Retries the connections that could not be replaced earlier. Meanwhile a standby that lacks the change gets no reads,
// unless they are forced there or its replay position is not known (router.h).
void Pools::expire_unwanted() {
    if (!any_unwanted_) {
        return;
    }
    any_unwanted_ = false;
    for (const auto &server : slots_) {
        if (server != nullptr && server->unwanted() && !server->stale()) {
            if (lacks_defaults(lane_of(*server))) {
                any_unwanted_ = true;
            } else {
                expire(*server);
            }
        }
    }
}

bool Pools::may_be_behind(const ServerConnection &server) const {
    return configured_ms_ != 0 && server.opened_ms() <= configured_ms_;
}

// Closes connections that are past connection_max_age or their replace_ms, but only if a new one can be opened.
void Pools::expire_aged(int64_t now_ms) {
    const int64_t most_ms = worker_.config().connection_max_age.count();
    for (const auto &server : slots_) {
        if (server == nullptr || server->stale() || server->state() < ServerConnection::State::idle ||
            bars(server->node())) {
            continue;
        }
        const int64_t aged_ms = most_ms == 0 ? INT64_MAX : server->opened_ms() + server->share_of(most_ms);
        const int64_t due_ms = std::min(aged_ms, server->inspection().replace_ms);
        if (now_ms >= due_ms && can_be_replaced(*server, due_ms)) {
            expire(*server);
        }
    }
}

// Whether a new connection could log in; starts a login check if needed. Open sessions are disconnected if the primary
// refuses a pool that has no connection left, as it does after a password change until a client has used the new one.
bool Pools::can_be_replaced(const ServerConnection &server, int64_t since_ms) {
    Lane &lane = lane_of(server);
    const bool needed = lane.node == primary_ && lane.pool->sessions_ > 0;
    if (!needed) {
        return lane.failing_since_ms == 0 || lane.pool->sessions_ == 0;
    }
    const LoginCheck &check = lane.check;
    const int64_t recent_ms = worker_.now_ms() - kLoginRecheckMs;
    if (check.result == LoginCheck::Result::accepted && check.is_newer_than(std::max(since_ms, recent_ms))) {
        return lane.failing_since_ms == 0;
    }
    if (check.result != LoginCheck::Result::refused || !check.is_newer_than(recent_ms)) {
        begin_check(lane);
    }
    return false;
}

} // namespace pgbalancer
