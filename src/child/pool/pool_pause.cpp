// pool_pause.cpp: what Pools does when a node cannot be used: holds, changes of the nodes, and silent nodes.
//
// During a *hold*, no new work may begin on a node. The causes are a pause, a switchover or
// failover, a restart of the primary, a missing primary, or that this instance may not use the primary (write_lease.h).
//
// A session that needs the node waits in its lane for at most failover_hold_timeout, and no more is read from its
// client. Open transactions run to their end, except on the primary: a failover gives them up, and they are frozen or
// given up while this instance may not use it. After the hold, the queue is served in order, over the existing
// connections and over new ones, which are opened a few at a time.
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

// How long a silent node is avoided. By then the health process has usually decided whether the node is down.
constexpr int64_t kAvoidedMs = 10'000;

} // namespace

// -- Holds.

ClientError Pools::why_away(std::string_view limit) const {
    ClientError error{.sqlstate = "57P03", .message = {}, .detail = {}, .hint = "Try again in a moment."};
    if (isolated()) {
        error = worker_.write_lease().why_over();
    } else if ((hold_ & kHoldPause) != 0) {
        error.message = "pgbalancer is paused";
        error.hint = "An administrator can end the pause with \"pgbalancer ctl resume\".";
    } else if ((hold_ & kHoldSwitchover) != 0) {
        error.message = "the primary is unavailable during a switchover";
    } else if ((hold_ & kHoldRestart) != 0) {
        error.message = "the primary is being restarted";
    } else if ((hold_ & kHoldFailover) != 0) {
        error.message = "the primary is unavailable during a failover";
    } else {
        error.message = "no primary is available";
        error.detail =
            worker_.shared().in_maintenance() ? "Maintenance mode is on, so there is no automatic failover." : "";
        error.hint = "Check the nodes with \"pgbalancer ctl nodes\".";
    }
    error.detail.append(error.detail.empty() || limit.empty() ? "" : " ").append(limit);
    return error;
}

bool Pools::stays_away(int node) const {
    const bool operation = (hold_ & (kHoldsToStop | kHoldFailover)) != 0;
    return away_since_ms(node) != 0 && ((hold_ & kHoldPause) != 0 || !operation);
}

int Pools::node_for_logins() const {
    const Topology &nodes = worker_.topology();
    for (int node = 0; isolated() && node < nodes.size(); node++) {
        if (nodes[node].standby) {
            return node;
        }
    }
    return -1;
}

void Pools::take_up_hold() {
    const Topology &nodes = worker_.topology();
    const bool was_away = away_since_ms_ != 0;
    const WriteRight right_before = std::exchange(right_, worker_.write_lease().right());
    const bool gives_up = right_ == WriteRight::lost && right_before != WriteRight::lost;
    const uint64_t own = right_ == WriteRight::held ? 0 : uint64_t{kHoldIsolated};
    const uint64_t before = std::exchange(hold_, worker_.shared().hold() | own);
    const Bar barred = std::exchange(
        barred_, (hold_ & kHoldPause) != 0                                                   ? Bar::everywhere
                 : (hold_ & kHoldReasons) != 0 || (primary_ >= 0 && nodes[primary_].leaving) ? Bar::primary
                                                                                             : Bar::nowhere);
    if (barred_ == Bar::nowhere && nodes.has_primary()) {
        back_since_ms_ = was_away ? worker_.now_ms() : back_since_ms_;
        away_since_ms_ = 0;
    } else if (!was_away) {
        away_since_ms_ = worker_.now_ms();
    }
    if (((hold_ & ~before & kHoldFailover) != 0 || gives_up) && primary_ >= 0) {
        lose(primary_);
    }
    if ((hold_ & ~before & kHoldIsolated) != 0 || gives_up) {
        for_each_connection_to(primary_, [](ServerConnection &server) { server.freeze(); });
        // The waiters choose a node again: reads go elsewhere, and others keep waiting or are refused as newcomers.
        send_waiters_of([this](const Lane &lane) { return lane.node == primary_ || lane.node < 0; });
    } else if ((before & ~hold_ & kHoldIsolated) != 0) {
        outdate_facts(); // the facts may have come from a standby
    }
    if ((hold_ & ~before & kHoldsToStop) != 0) {
        leave_primary();
    }
    if (barred != barred_ || (was_away && away_since_ms_ == 0)) {
        release();
    }
}

// Closes the unused connections to a primary that is about to stop, because each server process slows the shutdown.
void Pools::leave_primary() {
    for_each_connection_to(primary_, [](ServerConnection &server) {
        if (server.is_free() || server.runs_dispensable_query()) {
            server.close();
        }
    });
}

void Pools::thaw() {
    for_each_connection([](ServerConnection &server) { server.thaw(); });
    flush_output();
}

// Drops frozen connections with undelivered bytes, which the kernel might deliver after the primary is replaced.
void Pools::lose_undelivered() {
    for_each_connection([](ServerConnection &server) {
        if (server.frozen() && server.has_undelivered()) {
            server.lose();
        }
    });
}

// Resumes the sessions whose node is no longer held, in queue order.
void Pools::release() {
    std::vector<ServerConnection *> free;
    std::vector<Session *> kept; // sessions that have a server connection and may be waiting for the hold to end
    for_each_lane([&](Lane &lane) {
        if (!bars(lane.node) && !lane.waiters.empty()) {
            free.insert(free.end(), lane.idle.begin(), lane.idle.end());
            lane.idle.clear();
        }
    });
    for (const auto &server : slots_) {
        if (server != nullptr && server->session() != nullptr && !bars(server->node())) {
            kept.push_back(server->session());
        }
    }
    for (Session *waiter : kept) {
        waiter->resume(Wait::hold);
    }
    for (ServerConnection *server : free) {
        give_back(*server);
    }
    for_each_lane([this](Lane &lane) { open_for(lane); });
    flush_output();
}

// Whether no work is running on any held node. Idle pinned sessions do not count.
bool Pools::complies() const {
    return std::ranges::none_of(
        slots_, [this](const auto &server) { return server != nullptr && bars(server->node()) && server->busy(); });
}

void Pools::settle_hold() {
    if (!newcomers_.empty()) {
        admit_newcomers();
    }
    if (std::exchange(parting_due_, false) && waiting_ > 0) {
        for_each_lane([this](Lane &lane) {
            if (!lane.waiters.empty()) {
                part_from_sequences(lane);
            }
        });
    }
    const uint64_t ordered = hold_ & ~uint64_t{kHoldIsolated};
    if (complied_ != ordered && complies()) {
        complied_ = ordered;
        worker_.shared().worker(worker_.index()).held.store(ordered, std::memory_order_release);
    }
}

void Pools::admit_newcomers() {
    const Config &config = worker_.config();
    SharedState &shared = worker_.shared();
    while (!newcomers_.empty()) { // a refused session may begin to wait again with its next statement
        for (Session *waiter : std::exchange(newcomers_, {})) {
            if (!waiter->waiting() || away_since_ms_ == 0) {
                continue;
            }
            if (cut_off() && waiter->wanted_node() == primary_) {
                waiter->give_up_waiting(why_away());
                continue;
            }
            bump(worker_.counters().held_bytes, waiter->buffer.size());
            uint64_t clients = 0;
            uint64_t bytes = 0;
            for (int i = 0; i < shared.worker_count(); i++) {
                clients += shared.worker(i).counters.waiting.load(std::memory_order_relaxed);
                bytes += shared.worker(i).counters.held_bytes.load(std::memory_order_relaxed);
            }
            const bool many = config.failover_hold_max_clients > 0 &&
                              clients > static_cast<uint64_t>(config.failover_hold_max_clients);
            const bool much = config.failover_hold_max_size > 0 && bytes > config.failover_hold_max_size;
            if (many || much) {
                drop(worker_.counters().held_bytes, waiter->buffer.size());
                waiter->give_up_waiting(
                    why_away(many ? "Too many clients are already waiting (failover_hold_max_clients)."
                                  : "The waiting clients have sent too much data (failover_hold_max_size)."));
            }
        }
    }
}

// Recounts the bytes that held sessions have buffered. The counter is not lowered when a session leaves a queue.
void Pools::count_held() {
    uint64_t bytes = 0;
    if (away_since_ms_ != 0) {
        for_each_lane([&](const Lane &lane) {
            for (const Session *waiter : lane.waiters) {
                bytes += away_since_ms(lane.node) != 0 ? waiter->buffer.size() : 0;
            }
        });
    }
    worker_.counters().held_bytes.store(bytes, std::memory_order_relaxed);
}

// -- Nodes that are added, are lost or change their role.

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
            if (server->is_free() || (nodes[server->node()].leaving && server->runs_dispensable_query())) {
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
    for_each_connection([this](ServerConnection &server) {
        if (!serves(server.node()) && !worker_.topology()[server.node()].leaving && server.read_guard() != nullptr &&
            server.read_guard()->may_run_again()) {
            server.close();
        }
    });
    flush_output();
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
    for_each_connection_to(node, [](ServerConnection &server) {
        if (server.is_opening()) {
            server.give_up_login("connection attempt canceled because the node is no longer in use");
        } else {
            server.give_up();
        }
    });
    flush_output();
}

void Pools::doubt() {
    for_each_connection_to(primary_, [](ServerConnection &server) {
        server.mark_stale(); // a connection in use may die a moment later, when the next session has it
        if (server.is_free()) {
            server.close();
        }
    });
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
    flush_output();
}

// -- Avoiding *silent* nodes, whose machines no longer acknowledge even TCP packets.
//
// The health process needs several seconds to declare a server lost, because the server may only be busy. But a busy
// machine still acknowledges packets. So reads need not wait for that decision: reads in progress are repeated
// elsewhere, and for a while the node gets only statements that no other node can answer.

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
    for_each_connection_to(node, [](ServerConnection &server) {
        if (server.state() == ServerConnection::State::leased && server.has_undelivered() &&
            server.can_be_read_elsewhere()) {
            server.give_up();
        }
    });
    send_waiters_of([node](const Lane &lane) { return lane.node == node; });
}

} // namespace pgbalancer
