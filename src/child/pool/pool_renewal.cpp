// pool_renewal.cpp: Pools making connections anew that are not what a new one would be: opened before a role's or
// database's settings were changed, too old, or unwanted by an operator. An idle one is closed, one in use when its
// lease ends. Nobody is disconnected: who needs another gets it.
#include "child/base/worker_state.h"
#include "child/pool/pool.h"
#include "child/pool/waiter.h"
#include "child/server/server_connection.h"

#include <algorithm>

namespace pgbalancer {

namespace {

constexpr int64_t kAssumedBehindMs = 10000;
constexpr int64_t kSpareMs = 500; // who has been idle so long may make room for somebody else

} // namespace

void Pools::expire(ServerConnection &server) {
    if (worker_.topology()[server.node()].refuses_logins) {
        server.set_unwanted(); // there would be none in its place
        any_unwanted_ = true;
        return;
    }
    server.mark_stale();
    if (server.state() == ServerConnection::State::idle && !server.cancel_in_flight()) {
        retire(server);
    }
}

// Connections that are in use stay: the server may let nobody in although they have gone.
void Pools::make_room_at_server(uint64_t whose) {
    for (const auto &server : slots_) {
        if (server != nullptr && server->state() == ServerConnection::State::idle && !server->cancel_in_flight() &&
            worker_.now_ms() - server->idle_since_ms() >= kSpareMs &&
            (whose == SharedState::name_key(server->account().database()) ||
             whose == SharedState::name_key(server->account().user()))) {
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
        const auto is_named = [&renewal](const Account &account) {
            return renewal.whose == SharedState::kEverybody ||
                   renewal.whose == SharedState::name_key(account.database()) ||
                   renewal.whose == SharedState::name_key(account.user());
        };
        for (const auto &[key, pool] : pools_) {
            if ((defaults && is_named(*pool)) || renewal.why == Renewal::configuration) {
                pool->forget_defaults();
                if (defaults) {
                    pool->note_defaults_changed(renewal.time_us);
                }
            } else if (role) {
                pool->forget_told_with("role"); // the server must say again whether a new client may take that role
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
            // Who has SET ROLE goes, too: the server remembers the role's number, and another may have its name now.
            // What a session has set that is tied to its connection is not known before it parts from it.
            const bool concerned =
                renewal.why == Renewal::node
                    ? renewal.whose == SharedState::kEverybody || renewal.whose == SharedState::node_key(server->node())
                    : is_named(server->account()) ||
                          (role && (server->settings()->find("role") != nullptr ||
                                    (server->lessee() != nullptr && server->lessee()->pins() != kNotPinned)));
            if (concerned) {
                expire(*server);
            }
        }
    }
}

// A connection to it would not begin with what was changed last: the standby has not come to that yet. Of one that is
// not known to show anything it is assumed for a while.
bool Pools::lacks_defaults(const Lane &lane) const {
    const int64_t changed_us = lane.pool->defaults_us();
    if (changed_us == 0 || lane.node == primary_) {
        return false;
    }
    const int64_t fresh_until_us = worker_.topology()[lane.node].fresh_until_us;
    return fresh_until_us != 0 ? fresh_until_us < changed_us : worker_.now_ms() < changed_us / 1000 + kAssumedBehindMs;
}

// Those that could not be made anew before. Reads are not sent to a standby that lacks what was changed, unless
// somebody insists or nothing is known of it (router.h).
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

// Where no new one can be had just now, an old one is better than none.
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

// Open sessions are disconnected if the primary refuses their pool and the pool has no connection left. After a change
// of the password it does so until a client has logged in with the new one. Begins a login check where one is needed.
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
