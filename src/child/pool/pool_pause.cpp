// pool_pause.cpp: what Pools does when a node cannot be used: holds, changes of the nodes, and silent nodes.
//
// During a *hold*, no new work may begin on a node. The causes are a pause, a switchover or failover, a restart of the
// primary, a missing primary, sleeping servers, an upgrade, or that this instance may not use the primary
// (write_mandate.h).
//
// A session that needs the node waits in its subpool for at most failover_hold_timeout, and no more is read from its
// client. Open transactions run to their end, except on the primary: a failover gives them up, and they are frozen or
// given up while this instance may not use it. After the hold, the queue is served in order, over the existing
// connections and over new ones, which are opened a few at a time.
#include "child/base/worker_state.h"
#include "child/pool/pool.h"
#include "child/server/server_connection.h"
#include "common/clock.h"
#include "config/other_site.h"

#include <algorithm>
#include <chrono>
#include <utility>

namespace pgbalancer {

namespace {

// Within this time a postmaster notices that one of its processes has crashed, and starts to refuse new connections.
constexpr std::chrono::milliseconds kCrashNoticeTime{30};

// How long a silent node is avoided. By then the health process has usually decided whether the node is down.
constexpr int64_t kAvoidedMs = 10'000;

// A slower login makes its node suspect. Also the least time between two reports, each of which causes a health check.
constexpr int64_t kSuspectMs = 1000;

} // namespace

// -- Holds.

ClientError Pools::unavailable_error(std::string_view limit) const {
    ClientError error{.sqlstate = "57P03", .message = {}, .detail = {}, .hint = "Try again in a moment."};
    const std::string primary = is_standby_cluster(worker_.config()) ? "standby leader" : "primary";
    if (isolated()) {
        error = worker_.write_mandate().mandate_over_error();
    } else if (hold_.has(kHoldPause)) {
        error.message = "pgbalancer is paused";
        error.hint = "An administrator can end the pause with \"bctl resume\".";
    } else if (hold_.has(kHoldSleep)) {
        error.message = "the primary has not woken up yet";
    } else if (hold_.has(kHoldSwitchover)) {
        error.message = "the primary is unavailable during a switchover";
    } else if (hold_.has(kHoldRestart)) {
        error.message = "the " + primary + " is being restarted";
    } else if (hold_.has(kHoldFailover)) {
        error.message = "the " + primary + " is unavailable during a failover";
    } else if (hold_.has(kHoldUpgrade)) {
        error.message = "pgbalancer is being upgraded";
    } else {
        error.message = "no " + primary + " is available";
        error.detail =
            worker_.shared().in_maintenance() ? "Maintenance mode is on, so there is no automatic failover." : "";
        error.hint = "Check the nodes with \"bctl nodes\".";
    }
    error.detail.append(error.detail.empty() || limit.empty() ? "" : " ").append(limit);
    return error;
}

bool Pools::stays_unavailable(int node) const {
    const bool operation = hold_.has(kHoldsToStop | kHoldFailover);
    return unavailable_since_ms(node) != 0 && (hold_.has(kHoldPause) || !operation);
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

// Returns true if the hold of some pool has changed.
bool Pools::refresh_database_holds() {
    bool has_changed = false;
    for (const auto &[key, pool] : pools_) {
        const uint64_t reasons = worker_.shared().hold_of(pool->name()) & kConsoleHolds;
        has_changed = std::exchange(pool->database_hold_, reasons) != reasons || has_changed;
    }
    for_each_connection([this](ServerConnection &server) {
        if (server.pool().is_closed() && server.is_free()) {
            retire(server, "pause mode");
        }
    });
    return has_changed;
}

void Pools::refresh_hold() {
    const Topology &nodes = worker_.topology();
    const Hold::Change change = hold_.update({.ordered = worker_.shared().hold(),
                                              .right = worker_.write_mandate().right(),
                                              .has_primary = nodes.has_primary(),
                                              .is_primary_leaving = primary_ >= 0 && nodes[primary_].leaving,
                                              .is_upgrading = is_upgrading_,
                                              .upgrade_lets_pass = upgrade_lets_pass_},
                                             worker_.now_ms());
    if (change.is_new_order || !hold_.lets_pass()) {
        set_stalled(false); // the next check of the stall finds which sessions may still pass
    }
    const bool has_database_changed = change.is_new_order && refresh_database_holds();
    // A standby leader commits nothing, and its transactions survive a takeover.
    if ((((change.begun & kHoldFailover) != 0 && !has_standby_leader_) || change.is_cut_off) && primary_ >= 0) {
        lose(primary_);
    }
    if ((change.begun & kHoldIsolated) != 0 || change.is_cut_off) {
        for_each_connection_to(primary_, [](ServerConnection &server) { server.freeze(); });
        // The waiters choose a node again: reads go elsewhere, and others keep waiting or are refused by the limits.
        reroute_waiters([this](const Subpool &subpool) { return subpool.node == primary_ || subpool.node == -1; });
    } else if ((change.ended & kHoldIsolated) != 0) {
        outdate_facts(); // the facts may have come from a standby
    }
    if ((change.begun & kHoldsToStop) != 0) {
        close_idle_on_primary();
    }
    if (change.may_resume || has_database_changed) {
        release();
    }
}

// Closes the unused connections to a primary that is about to stop, because each server process slows the shutdown.
void Pools::close_idle_on_primary() {
    for_each_connection_to(primary_, [this](ServerConnection &server) {
        if (server.is_free()) {
            close_before_stop(server);
        } else if (server.runs_dispensable_query() && server.sequence_state().owner() == 0) {
            server.close();
        }
    });
}

// Closes a free connection. If it has a session's sequence values, they are saved first, and the hold waits for that.
void Pools::close_before_stop(ServerConnection &server) {
    if (server.sequence_state().any() && server.pool().saves_sequences() && borrowers_.fetch_sequences(server)) {
        std::erase(subpool_of(server).idle, &server);
    } else {
        server.close();
    }
}

// A pinned session ends when its server stops, so no session may stay pinned only for its sequence values.
void Pools::end_sequence_pins() {
    for_each_connection_to(primary_, [](ServerConnection &server) {
        if (is_pinned_and_idle(server)) {
            (void)server.session()->end_sequence_pin(true);
        }
    });
    flush_output();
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
    std::vector<Borrower *> kept; // sessions that have a server connection and may be waiting for the hold to end
    for_each_subpool([&](Subpool &subpool) {
        if (!is_held(subpool) && !subpool.waiters.empty()) {
            free.insert(free.end(), subpool.idle.begin(), subpool.idle.end());
            subpool.idle.clear();
        }
    });
    for (const auto &server : slots_) {
        if (server != nullptr && server->session() != nullptr && !is_held(subpool_of(*server))) {
            kept.push_back(server->session());
        }
    }
    for (Borrower *waiter : kept) {
        waiter->on_hold_ended();
    }
    for (ServerConnection *server : free) {
        give_back(*server);
    }
    for_each_subpool([this](Subpool &subpool) { open_for(subpool); });
    flush_output();
}

// Publishes which holds each server connection still delays. Idle pinned sessions delay none.
void Pools::confirm_hold() {
    if (hold_.has(kHoldsToStop)) {
        end_sequence_pins();
    }
    end_used_passes();
    bool is_complete = passes_.empty();
    for (uint32_t slot = 0; slot < worker_.shared().used_slots(worker_.index()); slot++) {
        ConnectionSlotShm &published = worker_.shared().connection(worker_.index(), static_cast<int>(slot));
        const ServerConnection *server =
            std::cmp_less(slot, slots_.slot_count()) ? slots_.at(static_cast<int>(slot)) : nullptr;
        uint64_t delayed = 0;
        if (server != nullptr && !is_pinned_and_idle(*server) && !server->is_shared()) {
            const uint64_t of_primary = has_standby_leader_ ? kNodeHolds & ~uint64_t{kHoldFailover} : kNodeHolds;
            const uint64_t of_node = server->node() == primary_ ? of_primary : uint64_t{kHoldPause | kHoldSleep};
            delayed = server->pool().database_hold_ | (is_held(server->node()) ? of_node : 0);
            const bool awaits_probe =
                server->session() != nullptr && (server->session()->pins() & kPinnedByCatalog) != 0;
            delayed &= server->busy() || awaits_probe ? delayed : kHoldsThatClose;
        }
        if (delayed != 0) {
            published.held_database = SharedState::name_key(server->pool().name());
            is_complete = false;
        }
        published.delayed_holds.store(delayed, std::memory_order_release);
    }
    const uint64_t applied = hold_.confirm(is_complete);
    worker_.shared().worker(worker_.index()).held = passes_.empty() ? applied : 0;
}

void Pools::enforce_hold() {
    if (!newly_held_.empty()) {
        if (hold_.has(kHoldSleep)) {
            (void)worker_.need_servers();
        }
        enforce_hold_limits();
    }
    if (!hold_.is_confirmed()) {
        confirm_hold();
    }
}

void Pools::enforce_hold_limits() {
    const Config &config = worker_.config();
    SharedState &shared = worker_.shared();
    while (!newly_held_.empty()) { // a refused session may begin to wait again with its next statement
        for (Borrower *waiter : std::exchange(newly_held_, {})) {
            if (!waiter->is_kept_waiting() || unavailable_since_ms(primary_) == 0 || hold_.is_only_for_upgrade()) {
                continue;
            }
            if (cut_off() && waiter->wanted_node() == primary_) {
                waiter->give_up_waiting(unavailable_error());
                continue;
            }
            bump(worker_.counters().held_bytes, waiter->buffered_bytes());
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
                drop(worker_.counters().held_bytes, waiter->buffered_bytes());
                waiter->give_up_waiting(
                    unavailable_error(many ? "Too many clients are already waiting (failover_hold_max_clients)."
                                           : "The waiting clients have sent too much data (failover_hold_max_size)."));
            }
        }
    }
}

// Recounts the bytes that held sessions have buffered. The counter is not lowered when a session leaves a queue.
void Pools::count_held() {
    uint64_t bytes = 0;
    if (unavailable_since_ms(primary_) != 0) {
        for_each_subpool([&](const Subpool &subpool) {
            for (const Borrower *waiter : subpool.waiters) {
                bytes += unavailable_since_ms(subpool.node) != 0 ? waiter->buffered_bytes() : 0;
            }
        });
    }
    worker_.counters().held_bytes.store(bytes, std::memory_order_relaxed);
}

// For sleep_after_idle: notes whether clients have needed a server since the last tick. If none has for that time,
// closes the unused connections. A pinned session keeps its connection, but does not count while it is idle.
void Pools::watch_use(int64_t now_ms) {
    if (worker_.config().sleep_after_idle.count() == 0) {
        return;
    }
    const uint64_t leases = worker_.counters().reuses.load(std::memory_order_relaxed) +
                            worker_.counters().openings.load(std::memory_order_relaxed);
    const int64_t since_ms = std::exchange(last_tick_ms_, now_ms);
    bool is_used = std::exchange(leases_at_tick_, leases) != leases || waiting_ > 0;
    for_each_connection([&](const ServerConnection &server) {
        const Borrower *session = server.session();
        is_used = is_used || (session != nullptr && (server.busy() || session->is_replication() ||
                                                     session->is_kept_waiting() || session->activity_ms() >= since_ms));
    });
    if (is_used) {
        (void)worker_.need_servers();
    } else if (worker_.shared().lets_servers_sleep()) {
        for_each_connection([this](ServerConnection &server) {
            if (server.is_free()) {
                retire(server);
            }
        });
    }
}

// -- Nodes that are added, are lost or change their role.

void Pools::on_nodes_changed() {
    const Topology &nodes = worker_.topology();
    const int before = std::exchange(primary_, nodes.primary());
    const int former = before == primary_ ? -1 : before;
    const bool has_other_role =
        std::exchange(has_standby_leader_, nodes.has_standby_leader()) != nodes.has_standby_leader();
    if (has_other_role) {
        forget_reported_role();
    }
    if ((before != primary_ || has_other_role) && !has_standby_leader_) {
        leave_promoted_standby();
    }
    // Free connections come first, because a session that loses its connection asks for another at once.
    for_each_connection([this](ServerConnection &server) {
        if (server.is_free()) {
            check_server_of(server);
        }
    });
    if (former >= 0) {
        follow_primary_server(former);
        lose(former);
    }
    for_each_connection([this](ServerConnection &server) { check_server_of(server); });
    for (int node = 0; node < nodes.size(); node++) {
        if (nodes[node].out) {
            closing_.forget_node(node);
        }
    }
    for_each_subpool([this](Subpool &subpool) {
        subpool.retry_ms = subpool.failing_since_ms = 0;
        if (subpool.node == primary_) {
            open_for(subpool);
        }
    });
    // The other sessions choose a node again. Their standby may be out of use, or may now be other servers.
    reroute_waiters([this](const Subpool &subpool) { return !is_primary(subpool); });
    abort_reads_on_unused_nodes();
}

// When a site becomes a standby cluster or takes over, the value of in_hot_standby for clients changes on all nodes.
void Pools::forget_reported_role() {
    const int64_t now_us = monotonic_now_us();
    replacements_.renew(
        {{.why = Renewal::configuration, .time_us = now_us}, {.why = Renewal::node, .time_us = now_us}});
    for (const auto &[key, pool] : pools_) {
        worker_.shared().publish_greeting(pool->row(), 0, {});
        worker_.shared().publish_greeting(pool->row(), kDefaultGreeting, {});
    }
}

// Standby sessions must neither write to nor load the new primary. Their open transactions there are lost.
void Pools::leave_promoted_standby() {
    std::vector<ServerConnection *> used;
    for_each_connection_to(primary_, [&used](ServerConnection &server) {
        if (server.pool().is_for_standbys()) {
            server.is_free() ? server.close() : used.push_back(&server);
        }
    });
    reroute_waiters([this](const Subpool &subpool) { return subpool.pool->is_for_standbys() && is_primary(subpool); });
    for (ServerConnection *server : used) {
        give_up(*server);
    }
}

// When two names change places, the primary may be the same server as before, but another node. Its sessions continue.
void Pools::follow_primary_server(int former) {
    NodeSnapshot primary;
    if (!worker_.shared().read_node(primary_, primary) || primary.server == 0) {
        return;
    }
    for_each_connection_to(former, [&](ServerConnection &server) {
        if (server.state() == ServerConnection::State::leased && server.goes_to(primary.server)) {
            subpool_of(server).open--;
            server.change_node(primary_, primary.moves);
            subpool_of(server).open++;
        }
    });
}

// Ends a connection if its node is out of use, or if the node's name no longer leads to the connection's server.
void Pools::check_server_of(ServerConnection &server) {
    if (server.node() == kPlainNode) {
        return;
    }
    const Topology &nodes = worker_.topology();
    const RoutingNode &node = nodes[server.node()];
    NodeSnapshot now;
    const bool is_known = worker_.shared().read_node(server.node(), now);
    const bool is_primary = server.node() == primary_;
    // The health check cannot tell a restart from a copy at the same address, but no connection survives a restart.
    const bool is_replaced = is_primary && server.reached_server() != 0 && !server.goes_to(now.server) &&
                             checked_primary_id(primary_) == now.server;
    const bool has_moved = is_known && (server.node_moves() != now.moves || is_replaced);
    // No failover ends the wait of a standby session for a server that is down.
    const bool is_lost_standby =
        server.pool().is_for_standbys() && !is_primary && is_known && now.status == NodeStatus::down;
    // No transaction may commit on a replaced primary. Without a primary, the connection's server may yet become it.
    if (is_primary && has_moved ? nodes.has_primary() : node.out || is_lost_standby) {
        give_up(server);
        return;
    }
    const bool has_other_address = is_known && !now.many_servers && server.host() != now.where();
    const bool has_other_server = is_primary ? is_known && !server.goes_to(now.server)
                                             : !server.is_opening() && !server.expected().owes(Purpose::server_id) &&
                                                   !node.covers(server.reached_server());
    if (has_other_address && (server.state() == ServerConnection::State::connecting || server.is_unresponsive())) {
        give_up(server); // the former address is silent, or may be
    } else if (!serves(server.node()) || has_moved || has_other_address || has_other_server) {
        server.mark_stale();
        if (server.is_free() || ((node.leaving || has_other_address) && server.runs_dispensable_query())) {
            server.close();
        }
    }
}

void Pools::on_read_only_error(ServerConnection &server) {
    if (server.node() != primary_ || has_standby_leader_) {
        return;
    }
    const std::string *in_hot_standby = server.reported()->find("in_hot_standby"); // since PostgreSQL 14
    if (in_hot_standby == nullptr || *in_hot_standby != "off") {
        server.mark_stale();
    }
    report_suspect(primary_);
}

void Pools::watch_login(const ServerConnection &server) {
    if (server.node() != kPlainNode && worker_.now_ms() - server.opened_ms() >= kSuspectMs) {
        report_suspect(server.node());
    }
}

void Pools::report_suspect(int node) {
    if (int64_t &last_ms = suspects_[node].reported_ms; worker_.now_ms() - last_ms >= kSuspectMs) {
        last_ms = worker_.now_ms();
        worker_.report_suspect(node);
    }
}

bool Pools::refuses_logins(int node) const { return node != kPlainNode && worker_.topology()[node].refuses_logins; }

// Closes connections whose read runs on a node that no longer serves reads, and may never answer. The read is repeated.
void Pools::abort_reads_on_unused_nodes() {
    for_each_connection([this](ServerConnection &server) {
        if (!serves(server.node()) && !worker_.topology()[server.node()].leaving && server.read_guard() != nullptr &&
            server.read_guard()->may_run_again()) {
            server.close();
        }
    });
    flush_output();
}

// Whether the node is the primary, or a standby that may serve reads. The last known primary counts as the primary
// until there is a new one.
bool Pools::serves(int node) const {
    // Subpools also exist for nodes that may be added later, so check the index.
    return node == kPlainNode || (node >= 0 && node < worker_.topology().size() && !worker_.topology()[node].leaving &&
                                  (node == primary_ || worker_.topology()[node].standby));
}

// Closes all connections to the node, including those in use. Their sessions handle that as a lost connection.
void Pools::lose(int node) {
    closing_.forget_node(node);
    for_each_connection_to(node, give_up);
    flush_output();
}

void Pools::give_up(ServerConnection &server) {
    if (server.is_opening()) {
        server.give_up_login("connection attempt canceled because the server is no longer in use");
    } else {
        server.give_up();
    }
}

void Pools::suspect_connections_beside(const ServerConnection &lost) {
    if (!is_on_primary(lost)) {
        return; // reads on a lost standby are simply retried
    }
    const auto is_concerned = [&](const Subpool &subpool) {
        return subpool.node == lost.node() && (subpool.node != kPlainNode || subpool.pool == &lost.pool());
    };
    for_each_connection([&](ServerConnection &server) {
        if (is_concerned(subpool_of(server))) {
            server.mark_stale(); // a connection in use may die a moment later, when the next session has it
            if (server.is_free()) {
                server.close();
            }
        }
    });
    for_each_subpool([&](Subpool &subpool) {
        if (is_concerned(subpool)) {
            subpool.retry_ms = worker_.now_ms() + kRetryConnectMs;
        }
    });
    reconnect_timer_.arm<&Pools::resume_connecting>(worker_.loop(), kCrashNoticeTime, this);
}

void Pools::resume_connecting() {
    for_each_subpool([this](Subpool &subpool) {
        if (is_primary(subpool)) {
            subpool.retry_ms = 0;
            open_for(subpool);
        }
    });
}

bool Pools::accepts_read(Pool &pool, int node, bool is_hinted) {
    Subpool &subpool = pool.subpool(node);
    const bool has_failed =
        subpool.failing_since_ms != 0 && worker_.now_ms() < subpool.retry_ms && subpool.idle.empty();
    return !subpool.check.blocks_reads && !has_failed &&
           (subpool.open > 0 || pool.is_for_standbys() || gets_first_connection(subpool, is_hinted));
}

// Makes these sessions choose a node again, longest wait first. The caller has removed them from their queues.
void Pools::reroute(std::vector<Borrower *> &waiters) {
    std::ranges::stable_sort(waiters, {}, &Borrower::waiting_since_ms);
    publish_counts();
    for (Borrower *waiter : waiters) {
        waiter->retry_wait();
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
    for (int node = 0; node < nodes.size(); node++) {
        if (nodes[node].silent) {
            if (now_ms - suspects_[node].silent_since_ms >= kAvoidedMs) {
                nodes.note_silent(node, false);
            }
            continue;
        }
        const bool used = nodes[node].up && nodes.any_standby();
        const bool silent = used && std::ranges::any_of(slots_, [node](const auto &server) {
                                return server->node() == node && server->is_unresponsive();
                            });
        if (silent) {
            suspects_[node].silent_since_ms = now_ms;
            nodes.note_silent(node, true);
            worker_.report_suspect(node);
            reroute_reads(node);
        }
    }
}

void Pools::reroute_reads(int node) {
    for_each_connection_to(node, [](ServerConnection &server) {
        if (server.state() == ServerConnection::State::leased && server.has_undelivered() &&
            server.can_be_read_elsewhere()) {
            server.give_up();
        }
    });
    reroute_waiters([node](const Subpool &subpool) { return subpool.node == node; });
}

} // namespace pgbalancer
