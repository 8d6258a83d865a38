// pool_upgrade.cpp: which server connections Pools closes before an upgrade, and how it takes over the others.
//
// The next program normally opens new connections. It cannot while the primary refuses a pool's logins, as after a
// password change. So a pool with sessions keeps its connections to the primary, unless a login check succeeds.
#include "child/base/worker_state.h"
#include "child/pool/pool.h"
#include "child/server/server_connection.h"
#include "child/server/statement_replay.h"

namespace pgbalancer {

void Pools::hold_for_upgrade(bool holds, bool lets_pass) {
    is_upgrading_ = holds;
    upgrade_lets_pass_ = lets_pass;
    refresh_hold();
}

bool Pools::is_checked_for_upgrade(const Subpool &subpool) const {
    const LoginCheck &check = subpool.check;
    return check.is_newer_than(upgrade_checks_since_ms_) &&
           (check.has_tried_login || check.result == LoginCheck::Result::refused);
}

// In session mode, a session keeps its connection to its end.
bool Pools::is_irreplaceable(const ServerConnection &server) const {
    const Subpool &subpool = subpool_of(server);
    const bool can_log_in = is_checked_for_upgrade(subpool) && subpool.check.result != LoginCheck::Result::refused;
    return !can_log_in && replacements_.is_needed(subpool) && login_checks_.may_check(subpool.node) &&
           !server.pool().is_in_session_mode() && !server.is_opening() && !server.stale() && !server.keeps_locks() &&
           (server.session() == nullptr || !server.session()->is_replication());
}

bool Pools::check_logins_for_upgrade() {
    bool have_ended = true;
    for_each_connection([&](ServerConnection &server) {
        Subpool &subpool = subpool_of(server);
        if (!is_irreplaceable(server) || is_checked_for_upgrade(subpool)) {
            return;
        }
        const bool has_room = has_free_slot() && !server.pool().is_at_limit(worker_.shared());
        have_ended = have_ended && !has_room && !is_upgrading_;
        if (has_room) {
            login_checks_.begin_check(subpool);
        } else if (is_upgrading_ && subpool.check.stage == LoginCheck::Stage::none && closing_.count() == 0) {
            if (subpool.idle.size() <= 1) {
                login_checks_.begin_check(subpool, true);
            } else if (server.is_free()) {
                server.close(); // the check takes its place
            }
        }
    });
    return have_ended;
}

bool Pools::close_replaceable() {
    bool are_closed = true;
    for_each_connection([&](ServerConnection &server) {
        if (server.is_free() && server.sequence_state().any() && server.pool().saves_sequences() &&
            borrowers_.fetch_sequences(server)) {
            std::erase(subpool_of(server).idle, &server);
        } else if (server.is_free() && !is_irreplaceable(server)) {
            server.close();
        }
        are_closed = are_closed && (server.is_free() || server.state() == ServerConnection::State::closed ||
                                    server.state() == ServerConnection::State::leased);
    });
    return check_logins_for_upgrade() && are_closed && closing_.count() == 0;
}

bool Pools::settle_irreplaceable() {
    bool are_at_rest = true;
    for_each_connection([&](ServerConnection &server) {
        if (!is_irreplaceable(server)) {
            return;
        }
        if (server.is_free() && server.statements().size() > 0) {
            std::erase(subpool_of(server).idle, &server);
            close_shared_statements(server);
            server.submit({}, [&server](OwnAnswer &) { server.return_to_pool(); });
        }
        are_at_rest = are_at_rest && server.is_at_rest();
    });
    return are_at_rest;
}

ServerConnection *Pools::adopt(Pool &pool, int node, UniqueFd socket) {
    Subpool &subpool = pool.subpool(node);
    if (static_cast<uint32_t>(slots_.first_free()) >= worker_.shared().sizes().slot_capacity() ||
        places_.take(subpool.taker, pool.place_keys(worker_.index(), node), {}, worker_.now_ms()) != PlaceLimit::none) {
        return nullptr;
    }
    subpool.open++;
    pool.mark_not_uniform();
    ServerConnection &server =
        slots_.add(std::make_unique<ServerConnection>(*this, pool, slots_.first_free(), node), subpool.taker);
    server.adopt(std::move(socket));
    publish_counts();
    return &server;
}

} // namespace pgbalancer
