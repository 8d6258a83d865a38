// pool_nodes.cpp: what Pools does when nodes are added, are lost or change their role.
#include "child/base/worker_state.h"
#include "child/pool/pool.h"
#include "child/server/server_connection.h"
#include "child/session/session.h"

#include <algorithm>
#include <chrono>
#include <utility>

namespace pgbalancer {

namespace {

// Within this time a postmaster notices that one of its processes has crashed, and starts to refuse new connections.
constexpr std::chrono::milliseconds kDoubt{30};

} // namespace

void Pools::on_nodes_changed() {
    const Topology &nodes = worker_.topology();
    const int before = std::exchange(primary_, nodes.primary());
    const int former = before == primary_ ? -1 : before;
    for (int node = 0; node < nodes.size(); node++) {
        if (nodes[node].out || node == former) {
            lose(node);
        }
    }
    for (const auto &server : slots_) {
        if (server != nullptr && (!serves(server->node()) || has_moved(*server))) {
            server->mark_stale();
            const bool idle = server->state() == ServerConnection::State::idle && !server->cancel_in_flight();
            if (idle || (nodes[server->node()].leaving && server->runs_dispensable_query())) {
                server->close();
            }
        }
    }
    // Sessions that wait for the former primary, or for a node that is out of use, must choose a node again.
    const auto has_ended = [&](const Lane &lane) {
        return lane.node != primary_ && (lane.node == former || !serves(lane.node));
    };
    for_each_lane([&](Lane &lane) {
        lane.retry_ms = lane.failing_since_ms = 0;
        if (!has_ended(lane)) {
            open_for(lane);
        }
    });
    send_waiters_of(has_ended);
    end_hopeless_reads();
}

// Closes connections whose read runs on a node that no longer serves reads, and may never answer. The read is repeated.
void Pools::end_hopeless_reads() {
    for (const auto &slot : slots_) {
        ServerConnection *server = slot.get();
        if (server != nullptr && !serves(server->node()) && !worker_.topology()[server->node()].leaving &&
            server->read_guard() != nullptr && server->read_guard()->may_run_again()) {
            server->close();
        }
    }
    worker_.to_servers().flush();
    worker_.to_clients().flush();
}

// Whether the node's host name now resolves to another server than the one this connection goes to.
bool Pools::has_moved(const ServerConnection &server) const {
    NodeSnapshot node;
    return worker_.shared().read_node(server.node(), node) && server.host() != node.where();
}

// Whether the node is the primary, or a standby that may serve reads. The last known primary counts as the primary
// until there is a new one.
bool Pools::serves(int node) const {
    // Lanes also exist for nodes that may be added later, so check the index.
    return node >= 0 && node < worker_.topology().size() && !worker_.topology()[node].leaving &&
           (node == primary_ || worker_.topology()[node].standby);
}

// Closes all connections to the node, including those in use. Their sessions handle that as a lost connection.
void Pools::lose(int node) {
    departures_.forget_node(node);
    for (size_t i = 0; i < slots_.size(); i++) {
        ServerConnection *server = slots_[i].get();
        if (server == nullptr || server->node() != node) {
            continue;
        }
        if (server->state() < ServerConnection::State::idle) {
            server->give_up_login("connection attempt canceled because the node is no longer in use");
        } else {
            server->give_up();
        }
    }
    worker_.to_servers().flush();
    worker_.to_clients().flush();
}

void Pools::doubt() {
    for (size_t i = 0; i < slots_.size(); i++) {
        ServerConnection *server = slots_[i].get();
        if (server == nullptr || server->node() != primary_) {
            continue;
        }
        server->mark_stale(); // a connection in use may die a moment later, when the next session has it
        if (server->state() == ServerConnection::State::idle && !server->cancel_in_flight()) {
            server->close();
        }
    }
    for_each_lane([this](Lane &lane) {
        if (lane.node == primary_) {
            lane.retry_ms = worker_.now_ms() + kRetryConnectMs;
        }
    });
    doubt_.arm<&Pools::believe_again>(worker_.loop(), kDoubt, this);
}

void Pools::believe_again() {
    for_each_lane([this](Lane &lane) {
        if (lane.node == primary_) {
            lane.retry_ms = 0;
            open_for(lane);
        }
    });
}

bool Pools::out_of_reach(Pool &pool, int node) const {
    const Lane &lane = pool.lane(node);
    return lane.check.bars_reads ||
           (lane.failing_since_ms != 0 && worker_.now_ms() < lane.retry_ms && lane.idle.empty());
}

// Makes these sessions choose a node again, longest wait first. The caller has removed them from their queues.
void Pools::send_elsewhere(std::vector<Session *> &waiters) {
    std::ranges::stable_sort(waiters, {}, &Session::waiting_since_ms);
    count();
    for (Session *waiter : waiters) {
        waiter->look_again();
    }
    worker_.to_servers().flush();
    worker_.to_clients().flush();
}

} // namespace pgbalancer
