#include "child/reads/standby_sessions.h"

#include "child/session/serving_worker.h"
#include "common/clock.h"
#include "sql/parsed_commands.h"

#include <algorithm>
#include <chrono>
#include <fmt/core.h>
#include <optional>

namespace pgbalancer {

namespace {

// No wakeup announces that a standby has become usable, so a waiting session looks at this interval.
constexpr int64_t kStandbyPollUs = 50'000;
// How long a session waits for its own standby before it takes another one that is ready.
constexpr int64_t kOwnStandbyWaitUs = 500'000;
// Published as the reason for which the session keeps its connection.
constexpr std::string_view kExportedSnapshot = "exported snapshot";

// A role may be new, so SET ROLE counts as a read.
bool reads_nothing(const Classification &what) {
    using enum StatementKind;
    return what.kind == empty || what.kind == reset || what.kind == discard || what.kind == commit ||
           what.kind == rollback || (what.kind == set && (what.effects & kSetsRole) == 0);
}

// Whether `data` begins with a whole Query or batch that reads nothing and opens no transaction.
bool request_reads_nothing(Session &session, std::string_view data) {
    constexpr size_t kLongestRequestBytes = 1024; // bounds the cost of looking ahead
    std::optional<std::string_view> parsed;
    const auto may_read = [&](std::string_view name) {
        const ClientStatement *known = session.statements.find(name);
        return name != parsed &&
               (known == nullptr || !known->statement || !reads_nothing(known->statement->statement()->what()));
    };
    for (data = data.substr(0, kLongestRequestBytes); data.size() >= kHeaderBytes;) {
        const MessageHeader header = read_header(data.data());
        if (check_frontend_header(header) != FrontendCheck::ok || header.total() > data.size()) {
            return false;
        }
        const std::string_view body = data.substr(kHeaderBytes, header.total() - kHeaderBytes);
        const std::string_view first = until_nul(body);
        const std::string_view second = until_nul(body.substr(std::min(first.size() + 1, body.size())));
        bool reads = false;
        switch (header.type) {
        case 'Q': return reads_nothing(classify_for(session, first)->what()) || !read_reset_commands(first).empty();
        case 'S': return true;
        case 'P':
            parsed = first;
            reads = !reads_nothing(classify_for(session, second)->what());
            break;
        case 'B': reads = may_read(second); break;
        case 'D': reads = first.starts_with('S') && may_read(first.substr(1)); break;
        default: reads = header.type != 'E' && header.type != 'C' && header.type != 'H';
        }
        if (reads) {
            return false;
        }
        data.remove_prefix(header.total());
    }
    return false;
}

// Returns the node on which the session's client has exported a snapshot, or -1.
int node_with_snapshot(const Session &session) {
    SharedState &shared = session.worker.shared();
    ConnectionInfo info;
    ConnectionLease lease;
    for (int worker = 0; worker < shared.worker_count(); worker++) {
        for (int slot = 0; slot < static_cast<int>(shared.used_slots(worker)); slot++) {
            if (shared.connection(worker, slot).read(info, lease) && info.pool == session.pool()->row() &&
                (lease.state == ConnectionState::active || lease.state == ConnectionState::pinned) &&
                info.pinned_reason.view() == kExportedSnapshot &&
                info.client_address.view() == session.client_address()) {
                return info.node < session.worker.topology().size() ? info.node : -1;
            }
        }
    }
    return -1;
}

// Chooses the server for a transaction that has arrived at `arrival_us`. Changes only the session's chosen node.
class StandbyChoice {
  public:
    StandbyChoice(Session &session, int64_t arrival_us)
        : session_(session), worker_(session.worker), nodes_(worker_.topology()), memory_(route_state_of(session)),
          arrival_us_(arrival_us), waited_us_(monotonic_now_us() - arrival_us) {}

    // Returns the node to use or to wait for, or -1.
    int choose();
    bool is_ready(int index) const;
    bool is_late() const { return waited_us_ >= limit_us(); }
    Route route_to(int index) const;
    ClientError error(int index) const;
    // Asks the health process for the positions that is_ready() needs.
    void demand_positions(int index) const;

  private:
    int64_t limit_us() const {
        const int64_t timeout_ms = worker_.config().standby_wait_timeout.count();
        const auto own_ms = static_cast<int64_t>(session_.options.now().max_wait_ms);
        return 1000 * std::min({timeout_ms != 0 ? timeout_ms : own_ms, own_ms, INT64_MAX / 1000});
    }
    bool is_patient() const { return waited_us_ < std::min(kOwnStandbyWaitUs, limit_us()); }
    bool needs_commits() const { return memory_.strict || !memory_.stale; }
    bool reaches_primary() const { return nodes_.has_primary() && !nodes_.isolated(); }
    bool may_use_primary() const {
        return session_.pool()->target().sessions == SessionTarget::prefer_standby && reaches_primary() &&
               !nodes_.has_standby_leader();
    }
    // A standby leader serves standby sessions as any standby does.
    bool is_usable_leader(int index) const {
        return index == nodes_.primary() && nodes_.has_standby_leader() && reaches_primary() &&
               !nodes_[index].leaving && !(nodes_[index].exceeds_site_lag && session_.logged_in());
    }
    // Unlike the primary's flush position, this covers commits with synchronous_commit = off.
    bool has_known_writes(const RoutingNode &node) const {
        return node.fresh_until_us >
               std::min(arrival_us_, std::max(worker_.shared().last_write_us(), worker_.global_mark_us()));
    }
    bool is_named(int index) const {
        return memory_.redirect.kind == RedirectTarget::Kind::node &&
               nodes_[index].id == widened(memory_.redirect.node_id);
    }
    bool is_reachable(int index) const {
        return (nodes_[index].standby || is_usable_leader(index)) && !nodes_[index].silent &&
               worker_.pools().accepts_read(*session_.pool(), index, false);
    }
    bool lags(int index) const;
    const char *obstacle(int index) const;
    int pick(bool must_be_ready) const;
    int keep(int index) {
        memory_.chosen = static_cast<int16_t>(index);
        memory_.chosen_version = nodes_.version();
        return index;
    }

    Session &session_;
    ServingWorker &worker_;
    const Topology &nodes_;
    RouteSession &memory_;
    int64_t arrival_us_;
    int64_t waited_us_;
};

// If the primary can serve the session, a standby that is further behind than the wait lasts is not worth waiting for.
bool StandbyChoice::lags(int index) const {
    return (index != nodes_.primary() && worker_.routing().balancing().lags(nodes_[index])) ||
           (may_use_primary() && needs_commits() && nodes_[index].proven_lag_us > limit_us());
}

// Returns why the session cannot choose this node, or null if it can.
const char *StandbyChoice::obstacle(int index) const {
    const RoutingNode &node = nodes_[index];
    if (!is_reachable(index)) {
        return node.leaving ? "is out of service" : node.exceeds_site_lag ? "lags too much" : "is not available";
    }
    if (node.weight <= 0 && !is_named(index)) {
        return "has the weight 0";
    }
    if (node.settings_differ) {
        return "has other settings than the primary";
    }
    return lags(index) ? "lags too much" : nullptr;
}

bool StandbyChoice::is_ready(int index) const {
    if (index < 0 || index == nodes_.primary() || memory_.reads_nothing) {
        return index >= 0;
    }
    // A login reads no data. It waits briefly, because its role or database may be new.
    if (!session_.logged_in() && session_.pins() == kNotPinned && !is_patient()) {
        return true;
    }
    const RoutingNode &node = nodes_[index];
    if (node.visible_lsn < memory_.visible_lsn || worker_.routing().balancing().lags(node)) {
        return false;
    }
    if (!memory_.strict && (memory_.stale || !nodes_.is_measured(node))) {
        return true;
    }
    // Without a primary, nothing can confirm a standby. It must then have all that is known to have been written.
    return has_known_writes(node) &&
           (node.confirmed_until_us > arrival_us_ || (!reaches_primary() && !memory_.strict && node.lag_bytes == 0));
}

// Picks the standby that a redirect preference list names, or else one by weight. Returns -1 if there is none.
int StandbyChoice::pick(bool must_be_ready) const {
    int picked = -1;
    double total = 0;
    for (int i = 0; i < nodes_.size(); i++) {
        if (obstacle(i) != nullptr || (must_be_ready && !is_ready(i))) {
            continue;
        }
        if (is_named(i)) {
            return i;
        }
        total += nodes_[i].weight;
        const double fraction = static_cast<double>(static_cast<uint32_t>(worker_.rng().next())) / UINT32_MAX;
        picked = fraction * total <= nodes_[i].weight ? i : picked;
    }
    return picked;
}

int StandbyChoice::choose() {
    if (session_.server() != nullptr) {
        return session_.server()->node();
    }
    const bool has_own =
        memory_.chosen >= 0 && memory_.chosen_version == nodes_.version() && obstacle(memory_.chosen) == nullptr;
    if (has_own && (is_patient() || is_ready(memory_.chosen))) {
        return memory_.chosen;
    }
    const bool falls_back = may_use_primary() && is_late();
    if (const int node = nodes_.any_standby() && !falls_back ? node_with_snapshot(session_) : -1;
        node >= 0 && (is_reachable(node) || (node == nodes_.primary() && may_use_primary()))) {
        return keep(node);
    }
    if (const int ready = is_patient() ? -1 : pick(true); ready >= 0) {
        return keep(ready);
    }
    const int own = has_own ? memory_.chosen : keep(pick(false));
    const bool has_last_resort = may_use_primary() || is_usable_leader(nodes_.primary()); // whatever its weight
    return falls_back || (own < 0 && has_last_resort) ? nodes_.primary() : own;
}

Route StandbyChoice::route_to(int index) const {
    if (index >= 0 && (index != nodes_.primary() || nodes_.has_standby_leader())) {
        return {.node = index, .reason = is_named(index) ? RouteReason::preference : RouteReason::balanced};
    }
    RouteReason reason = nodes_.any_standby() ? RouteReason::unusable : RouteReason::single;
    for (int i = 0; i < nodes_.size(); i++) {
        if (obstacle(i) == nullptr) {
            return {.node = index, .reason = session_.server() != nullptr ? RouteReason::pinned : RouteReason::stale};
        }
        reason = nodes_[i].standby && lags(i) ? RouteReason::lagging : reason;
    }
    return {.node = index, .reason = reason};
}

ClientError StandbyChoice::error(int index) const {
    std::string detail;
    for (int i = 0; i < nodes_.size(); i++) {
        if ((i != nodes_.primary() || nodes_.has_standby_leader()) && names_node(nodes_[i].id) &&
            (session_.server() == nullptr || i == index)) {
            const char *why = obstacle(i);
            detail += fmt::format("Node {} {}. ", nodes_[i].id,
                                  why != nullptr ? why : "is not known to have all earlier commits");
        }
    }
    const bool is_own_limit = limit_us() != std::chrono::microseconds(worker_.config().standby_wait_timeout).count();
    detail += fmt::format("The session waited as long as {} allows.",
                          is_own_limit ? "pgbalancer.max_wait" : "standby_wait_timeout");
    return {"57P03", index < 0 ? "no standby is available" : "timed out waiting for a standby to catch up", detail,
            "Check the nodes with \"bctl nodes\"."};
}

void StandbyChoice::demand_positions(int index) const {
    if (worker_.config().sleep_after_idle.count() != 0) {
        (void)worker_.need_servers();
    }
    if (index >= 0) {
        if (!has_known_writes(nodes_[index])) {
            worker_.table_marks().sample_wanted.store(true);
        }
        worker_.demand_sample();
    }
}

void await_standby(Session &session, int64_t poll_us) {
    const int64_t now_us = monotonic_now_us();
    session.worker.replay_waits().add(session,
                                      {.deadline_us = poll_us > now_us ? poll_us : now_us + kStandbyPollUs,
                                       .awaits = ReplayWaits::Read::Awaits::standby},
                                      now_us);
}

void follow_replayed_ddl(Session &session, int index) {
    const Topology &nodes = session.worker.topology();
    const bool may_lag = index != nodes.primary() && nodes.is_measured(nodes[index]);
    session.database().follow_replay(may_lag ? nodes[index].confirmed_until_us : INT64_MAX);
}

} // namespace

void note_standby_request(Session &session, std::string_view data) {
    const bool is_idle = session.transaction.none() && (session.server() == nullptr || !session.server()->busy());
    session.node_choice.memory().reads_nothing = is_idle && request_reads_nothing(session, data);
}

bool place_standby_session(Session &session) {
    RouteSession &memory = session.node_choice.memory();
    if (memory.standby_wait == StandbyWait::none) {
        memory.next_wait_us = monotonic_now_us();
    }
    memory.standby_wait = StandbyWait::begun;
    StandbyChoice choice(session, memory.next_wait_us);
    const int node = choice.choose();
    if (!choice.is_ready(node)) {
        choice.demand_positions(node);
        await_standby(session, 0);
        return false;
    }
    follow_replayed_ddl(session, node);
    memory.standby_wait = StandbyWait::over;
    session.node_choice.set_route(choice.route_to(node));
    return true;
}

bool may_continue_standby_session(Session &session) {
    const ServerConnection &server = *session.server();
    if (session.node_choice.memory().standby_wait == StandbyWait::over) {
        return true;
    }
    if (server.ends_by_itself() && server.expected().owes(Purpose::client)) {
        session.await(Wait::ready); // only the answer shows whether the pipelined message begins a transaction
        return false;
    }
    if (server.busy()) {
        return true;
    }
    if (runs_on_standby(session) && session.worker.topology()[server.node()].leaving) {
        session.end(
            {"57P01", "terminating connection because its standby is being taken out of service", {}, "Reconnect."});
        return false;
    }
    return place_standby_session(session);
}

void resume_standby_session(Session &session, int64_t poll_us) {
    if (!session.end_wait(Wait::replay)) {
        return;
    }
    StandbyChoice choice(session, session.node_choice.memory().next_wait_us);
    const int node = choice.choose();
    if (choice.is_ready(node)) {
        follow_replayed_ddl(session, node); // before the statement is judged again
        session.repeat_server_request(false);
    } else if (choice.is_late()) {
        session.worker.shared().pool_wait(session.pool()->row()).gave_up_ms = session.worker.now_ms();
        session.give_up_waiting(choice.error(node));
    } else {
        if (monotonic_now_us() >= poll_us) {
            choice.demand_positions(node);
        }
        await_standby(session, poll_us);
    }
    session.worker.pools().flush_output();
}

int64_t standby_wait_began_ms(const Session &session) {
    const RouteSession &memory = session.node_choice.memory();
    const bool waits = session.buffer.is_waiting_for(Wait::replay) && memory.standby_wait == StandbyWait::begun;
    return waits ? memory.next_wait_us / 1000 : 0;
}

Route expected_standby_route(Session &session) {
    StandbyChoice choice(session, monotonic_now_us());
    return choice.route_to(choice.choose());
}

bool runs_on_standby(const Session &session) {
    return session.pool()->is_for_standbys() && session.server() != nullptr &&
           !session.worker.pools().is_on_primary(*session.server());
}

void note_exported_snapshot(Session &session, const Classification &what) {
    if (std::ranges::binary_search(what.builtins, "pg_export_snapshot")) {
        session.this_lease.exports_snapshot = true;
        session.server()->publish_info(kExportedSnapshot);
    }
}

void forget_exported_snapshot(Session &session) {
    session.this_lease.exports_snapshot = false;
    session.server()->publish_info(pin_reason_text(session.pins()));
}

} // namespace pgbalancer
