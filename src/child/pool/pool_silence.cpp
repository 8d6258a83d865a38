// pool_silence.cpp: avoiding *silent* nodes, whose machines no longer acknowledge even TCP packets.
//
// The health process needs several seconds to declare a server lost, because the server may only be busy. But a busy
// machine still acknowledges packets. So reads need not wait for that decision: reads in progress are repeated
// elsewhere, and for a while the node gets only statements that no other node can answer.
#include "child/base/worker_state.h"
#include "child/pool/pool.h"
#include "child/server/server_connection.h"

#include <algorithm>

namespace pgbalancer {

namespace {

// How long a silent node is avoided. By then the health process has usually decided whether the node is down.
constexpr int64_t kAvoidedMs = 10'000;

} // namespace

void Pools::avoid_silent_nodes(int64_t now_ms) {
    Topology &nodes = worker_.topology();
    silent_since_ms_.resize(static_cast<size_t>(nodes.size()));
    for (int node = 0; node < nodes.size(); node++) {
        if (nodes[node].silent) {
            if (now_ms - silent_since_ms_[static_cast<size_t>(node)] >= kAvoidedMs) {
                nodes.note_silent(node, false);
            }
            continue;
        }
        const bool used = nodes[node].up && nodes.any_standby();
        const bool silent = used && std::ranges::any_of(slots_, [node](const auto &server) {
                                return server != nullptr && server->node() == node && server->is_unheard();
                            });
        if (silent) {
            silent_since_ms_[static_cast<size_t>(node)] = now_ms;
            nodes.note_silent(node, true);
            worker_.report_suspect(node);
            read_elsewhere(node);
        }
    }
}

void Pools::read_elsewhere(int node) {
    for (size_t i = 0; i < slots_.size(); i++) {
        ServerConnection *server = slots_[i].get();
        if (server != nullptr && server->node() == node && server->state() == ServerConnection::State::leased &&
            server->has_undelivered() && server->can_be_read_elsewhere()) {
            server->give_up();
        }
    }
    send_waiters_of([node](const Lane &lane) { return lane.node == node; });
}

} // namespace pgbalancer
