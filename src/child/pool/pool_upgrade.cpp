// pool_upgrade.cpp: which server connections Pools closes before an upgrade, and how it takes over the others.
#include "child/base/worker_state.h"
#include "child/pool/pool.h"
#include "child/server/server_connection.h"

namespace pgbalancer {

void Pools::hold_for_upgrade(bool holds) {
    is_upgrading_ = holds;
    refresh_hold();
}

bool Pools::close_unleased() {
    bool are_closed = true;
    for_each_connection([&](ServerConnection &server) {
        if (server.is_free() && server.sequence_state().any() && server.pool().saves_sequences() &&
            borrowers_.fetch_sequences(server)) {
            std::erase(subpool_of(server).idle, &server);
        } else if (server.is_free()) {
            server.close();
        }
        are_closed = are_closed && (server.state() == ServerConnection::State::closed ||
                                    server.state() == ServerConnection::State::leased);
    });
    return are_closed && closing_.count() == 0;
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
