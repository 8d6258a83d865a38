// pool_opening.cpp: how Pools opens server connections: how many, for which sessions, in which slots, and after errors.
#include "child/base/worker_state.h"
#include "child/pool/pool.h"
#include "child/protocol/wire.h"
#include "child/server/server_connection.h"
#include "common/text.h"
#include "pgclient/optional_functions.h"

#include <algorithm>

namespace pgbalancer {

namespace {

// After a failed login at a standby, the pool sends reads to the primary for this long. This is also the longest
// delay between two attempts at a plain server.
constexpr int64_t kLongestRetryMs = 1000;
constexpr int64_t kFreeSoonMs = 300; // see is_served_soon()
// A subpool opens at most this many connections at a time, or as many as it already has if that is more. So a newly
// promoted primary does not get the logins of all waiting sessions at once.
constexpr int kFirstOpenings = 8;

// Whether the server keeps this user out of this database, whatever the client's startup settings are.
bool denies_access(const ServerReport &error) {
    return error.sqlstate.starts_with("28") || error.sqlstate == "3D000" || error.sqlstate == "55000" ||
           (error.sqlstate == "42501" && error.routine == "CheckMyDatabase");
}

// Whether a failed login counts for `why`. A full server and a lost node have other causes there, but no health check
// watches a plain server. An error that a client's startup settings may have caused does not count.
bool counts_as_refusal(const ServerConnection &server, const ServerReport &error, bool unreachable) {
    if (unreachable || error.is_server_going_down()) {
        return server.node() == kPlainNode;
    }
    return denies_access(error) || (server.startup_settings()->empty() && error.sqlstate != "53300");
}

// Whether the waiters at a standby stay for the outcome of a failed login, as they do at the primary.
bool stays_with_standby(const Pool &pool, const ServerReport &error, bool unreachable) {
    return pool.is_for_standbys() && !unreachable && !error.is_server_going_down() &&
           (pool.target().sessions == SessionTarget::standby || !denies_access(error));
}

// Returns -1 if there is none.
int first_weighted_standby(const Topology &nodes) {
    for (int node = 0; node < nodes.size(); node++) {
        if (nodes[node].standby && nodes[node].weight > 0) {
            return node;
        }
    }
    return -1;
}

void publish_refusal(Worker &worker, const Subpool &subpool, const ServerReport &error) {
    LoginRefusals last{.last_ms = worker.now_ms(), .node = subpool.node};
    last.database.set(subpool.pool->database());
    last.sqlstate.set(error.sqlstate);
    last.message.set(error.message);
    worker.shared().note_refused_login(subpool.pool->row(), last);
}

} // namespace

void Pools::open_for(Subpool &subpool) {
    if (subpool.taker.is_refused && subpool.taker.shared->taken > subpool.taker.shared->pinned && subpool.open > 0 &&
        subpool.idle.empty()) { // the usual case in a full pool
        Places::note_waiter(subpool.taker, subpool.served() ? 0 : subpool.waiters.front()->waiting_since_ms());
        return;
    }
    // Open one connection for each waiter that no connection being opened or inspected will serve.
    // No health check knows a plain server, so the first connection alone finds out whether and where it answers.
    const int first = subpool.pool->is_plain() && !subpool.is_connected() ? 1 : kFirstOpenings;
    const auto wanted = [&] {
        const int waiters =
            (subpool.passing > 0 ? subpool.passing : static_cast<int>(subpool.waiters.size())) - subpool.inspecting;
        return std::min(waiters, std::max(first, subpool.open - subpool.opening)) - subpool.opening;
    };
    while (wanted() > 0 && !subpool.lookups.are_running(wanted())) {
        if (!open_one(subpool)) {
            return;
        }
    }
}

// Returns the first waiter for which no connection is being opened, or null if there is none.
const Borrower *Pools::first_unserved(const Subpool &subpool) const {
    if (subpool.pool->is_uniform() && subpool.passing == 0) {
        return subpool.served() ? nullptr : subpool.waiters[static_cast<size_t>(subpool.opening)];
    }
    std::vector<const ServerConnection *> opening;
    for (ServerConnection *server : slots_) {
        if (&subpool_of(*server) == &subpool && (server->is_opening() || server->expected().owes(Purpose::server_id))) {
            opening.push_back(server);
        }
    }
    for (const Borrower *waiter : subpool.waiters) {
        if (yields_to_passes(subpool, *waiter)) {
            continue;
        }
        const auto for_waiter = std::ranges::find_if(
            opening, [waiter](const auto *server) { return server->startup_settings() == waiter->required_startup(); });
        if (for_waiter != opening.end()) {
            opening.erase(for_waiter);
        } else if (!awaits_sequence_connection(subpool, *waiter)) {
            return waiter;
        }
    }
    return nullptr;
}

// Whether the subpool's server may be connected to now. For a node, also reads where it is.
bool Pools::may_open(const Subpool &subpool, NodeSnapshot &node) {
    if (worker_.now_ms() < subpool.retry_ms || subpool.pool->is_paused() || subpool.pool->is_replaced()) {
        return false;
    }
    const bool is_available =
        subpool.node == kPlainNode ? !is_held(kPlainNode) : unavailable_since_ms(subpool.node) == 0;
    return (is_available || subpool.passing > 0) && serves(subpool.node) &&
           (subpool.node == kPlainNode || worker_.shared().read_node(subpool.node, node));
}

// Whether a pool with a size has enough connections that are only being cleaned, or are reading the catalog. Such a
// pool opens no more connections than its clients need at one time.
bool Pools::is_served_soon(const Subpool &subpool) const {
    const auto is_free_soon = [&](const auto &server) {
        return server->is_internal() && &subpool_of(*server) == &subpool && !server->stale() &&
               worker_.now_ms() - server->internal_since_ms() < kFreeSoonMs;
    };
    return subpool.pool->limits().any() &&
           subpool.opening + std::ranges::count_if(slots_, is_free_soon) >= std::ssize(subpool.waiters);
}

bool Pools::open_one(Subpool &subpool) {
    NodeSnapshot node;
    if (!may_open(subpool, node)) {
        if (!is_server_limit(subpool.taker.lacks())) {
            places_.withdraw(subpool.taker, worker_.now_ms());
        }
        return false;
    }
    const Borrower *waiter = first_unserved(subpool);
    if (waiter == nullptr || is_served_soon(subpool) || !take_place(subpool.taker, waiter->waiting_since_ms())) {
        return false;
    }
    subpool.pool->last_startup_ = waiter->required_startup();
    start_login(subpool, node, subpool.pool->last_startup_);
    return true;
}

PlaceLimit Pools::open_spare(Subpool &subpool, const PlaceLimits &limits) {
    const Pool &pool = *subpool.pool;
    NodeSnapshot node;
    if (!may_open(subpool, node) || subpool.lookups.are_running(1)) {
        return PlaceLimit::none;
    }
    const PlaceLimit lacks = try_place(subpool.taker, limits);
    if (lacks == PlaceLimit::none) {
        const bool for_sessions = pool.last_startup_ && pool.is_in_session_mode();
        start_login(subpool, node, for_sessions ? pool.last_startup_ : worker_.no_settings());
        publish_counts();
    }
    return lacks;
}

// Returns the addresses for a taker that has just got a place, and puts a plain server's host into `node`. If they
// must be looked up first, gives the place back and returns nullopt.
std::optional<DnsClient::Addresses> Pools::choose_host(Taker &taker, NodeSnapshot &node) {
    Subpool &subpool = *taker.subpool;
    Pool &pool = *subpool.pool;
    if (!pool.is_plain()) {
        subpool.lookups.keep_only(node.where());
    }
    std::optional<HostLookups::Answer> answer = subpool.lookups.take();
    if (!answer) {
        const std::string host(pool.is_plain() ? pool.next_host(worker_.shared()) : node.where());
        const uint16_t port = pool.is_plain() ? pool.target().port : node.port;
        subpool.lookups.add(worker_.resolver(), {host, port, pool.address_turn(worker_.shared())}, worker_.now_ms(),
                            [this, &subpool] {
                                open_for(subpool);
                                publish_counts();
                                login_checks_.retry_logins(); // replication clients wait there
                            });
        answer = subpool.lookups.take();
    }
    if (!answer) {
        places_.release({.taker = &taker}, worker_.now_ms());
        return std::nullopt;
    }
    if (pool.is_plain()) {
        node.hostname.set(answer->host);
        node.port = pool.target().port;
    }
    return std::move(answer->addresses);
}

void Pools::watch_lookups(Subpool &subpool, int64_t now_ms) {
    if (NodeSnapshot node; subpool.node >= 0 && worker_.shared().read_node(subpool.node, node)) {
        subpool.lookups.keep_only(node.where()); // the health process may have published an address
    }
    const bool awaits_place =
        subpool.taker.lacks() != PlaceLimit::none || subpool.replication_taker.lacks() != PlaceLimit::none;
    subpool.lookups.tick(worker_.resolver(), now_ms, worker_.config().connect_timeout.count(), awaits_place);
}

// Uses the place that the subpool has just got.
void Pools::start_login(Subpool &subpool, NodeSnapshot &node, const ParameterSetRef &startup) {
    if (auto addresses = choose_host(subpool.taker, node)) {
        ServerConnection &server = open_slot(subpool.taker);
        replacements_.on_login(server);
        server.open(node, startup, std::move(addresses));
    }
}

// Creates a connection object for a place that the taker has just got.
ServerConnection &Pools::open_slot(Taker &taker) {
    Subpool &subpool = *taker.subpool;
    assert_invariant(has_free_slot());
    subpool.open++;
    subpool.opening++;
    return slots_.add(std::make_unique<ServerConnection>(*this, *subpool.pool, slots_.first_free(), subpool.node),
                      taker);
}

void Pools::open_ahead(const std::string &name, const std::string &user) {
    if (!worker_.config().has_database(name)) {
        return;
    }
    Pool &pool = find_or_make(name, user);
    Subpool &subpool = pool.subpool(pool.is_for_standbys() ? first_weighted_standby(worker_.topology()) : primary_);
    if (subpool.open == 0 && open_spare(subpool, pool.limits()) == PlaceLimit::worker && subpool.waiters.empty() &&
        has_free_connection() && is_below_limits(subpool)) {
        places_.claim(subpool.taker, PlaceLimit::worker, worker_.now_ms(), worker_.now_ms()); // see retry_claim()
    }
}

bool Pools::has_free_connection() const {
    return std::ranges::any_of(slots_, [](const auto &server) { return server->is_free() && !server->keeps_locks(); });
}

bool Pools::has_pool_of(const std::string &user) const {
    return std::ranges::any_of(pools_, [&user](const auto &pool) { return pool.second->user() == user; });
}

bool Pools::is_refused() const { return refused_ms_ != 0 && worker_.now_ms() - refused_ms_ < kFailureLastsMs; }

bool Pools::open_replication(Borrower &waiter, std::string startup_packet) {
    if (waiter.pool()->is_replaced()) {
        waiter.change_pool(find_or_make(waiter.pool()->name(), waiter.pool()->user(), SessionTarget::primary));
        login_checks_.retry_later(waiter); // the packet names the former database
        return true;
    }
    Pool &pool = *waiter.pool();
    Subpool &subpool = pool.subpool(primary_);
    NodeSnapshot node;
    if ((!pool.is_plain() && !worker_.shared().read_node(primary_, node)) ||
        (!has_free_slot() && !has_free_connection() && subpool.replication_taker.lacks() == PlaceLimit::none)) {
        return false;
    }
    const bool has_place = !pool.is_paused() && !subpool.lookups.are_running(1) &&
                           take_place(subpool.replication_taker, waiter.waiting_since_ms());
    auto addresses = has_place ? choose_host(subpool.replication_taker, node) : std::nullopt;
    if (!addresses) {
        login_checks_.retry_later(waiter);
        return true;
    }
    ServerConnection &server = open_slot(subpool.replication_taker);
    server.bind_replication(waiter);
    server.open_replication(node, std::move(startup_packet), std::move(*addresses));
    return true;
}

void Pools::on_opened(ServerConnection &server) {
    Subpool &subpool = subpool_of(server);
    subpool.locked_out_until_ms = 0;
    const bool must_identify = !server.is_login_check() && server.session() == nullptr && needs_server_id(subpool);
    if (!must_identify || !is_primary(subpool)) {
        subpool.failing_since_ms = 0;
    }
    if (is_primary(subpool) && server.session() == nullptr) {
        worker_.shared().note_accepted_login(subpool.pool->row());
    }
    if (server.startup_settings()->empty()) {
        subpool.check.reported = server.reported();
    }
    if (server.is_login_check()) {
        if (subpool.check.result == LoginCheck::Result::refused) {
            subpool.retry_ms = 0; // the refusals have ended
        }
        login_checks_.end_check(subpool, LoginCheck::Result::accepted);
        return;
    }
    subpool.opening--;
    bump(worker_.counters().openings);
    bump(worker_.node_counters(server.node()).openings);
    if (Borrower *waiter = server.session()) { // a replication connection, opened for this session
        waiter->on_lease(server);
        return;
    }
    subpool.check.note(LoginCheck::Result::accepted, server.opened_ms());
    if (subpool.pool->is_plain()) {
        replacements_.expire_former_addresses(server.host());
    }
    if (must_identify) {
        begin_inspection(server, {.sql = server_id_query(subpool), .purpose = Purpose::server_id},
                         &Pools::on_server_identified);
    } else {
        give_back(server);
    }
    open_for(subpool);
    publish_counts();
}

// A server that refuses its id to the health process would also refuse it here, and log the error each time.
bool Pools::needs_server_id(const Subpool &subpool) const {
    if (is_primary(subpool)) {
        return subpool.node != kPlainNode && checked_primary_id(subpool.node) != 0;
    }
    const Topology &nodes = worker_.topology();
    NodePosition position;
    return nodes.is_measured(nodes[subpool.node]) && (!worker_.shared().read_position(subpool.node, position) ||
                                                      (position.refused & ServerFunction::start_time) == 0);
}

// A pooler at the primary's address may send some databases to other clusters. These are no copies, and return no id.
std::string Pools::server_id_query(const Subpool &subpool) const {
    std::string query = fmt::format("SELECT {}", kServerId);
    if (NodeObservation seen;
        is_primary(subpool) && worker_.shared().read_observation(subpool.node, seen) && seen.system_identifier != 0) {
        query += fmt::format(" FROM pg_catalog.pg_control_system() WHERE system_identifier OPERATOR(pg_catalog.=) '{}'",
                             seen.system_identifier);
    }
    return query;
}

// Returns the id of the primary that the node's health check has last reached. Returns 0 if the check would not notice
// another server, for example because its login is refused.
uint64_t Pools::checked_primary_id(int node) const {
    NodeObservation seen;
    const bool is_known = worker_.shared().read_observation(node, seen) && seen.outcome != CheckOutcome::alive &&
                          !seen.in_recovery && !seen.many_servers;
    return is_known ? seen.server : 0;
}

// Several servers may answer at one address. A connection to the primary's node is used only if it has reached the
// server that the supervisor has accepted. A connection to a standby is used only if its server is measured.
void Pools::on_server_identified(ServerConnection &server, OwnAnswer &answer) {
    Subpool &subpool = subpool_of(server);
    if (answer.is_lost) {
        subpool.node == primary_ ? retry_primary(subpool, "the connection was closed right after the login")
                                 : avoid_standby(subpool);
        return;
    }
    server.set_reached_server(number_or_zero<uint64_t>(answer.value()));
    server.end_inspection();
    NodeSnapshot node;
    if (subpool.node == primary_ ? worker_.shared().read_node(primary_, node) && node.fault == NodeFault::none &&
                                       (server.reached_server() == 0 || server.goes_to(node.server))
                                 : worker_.topology()[subpool.node].covers(server.reached_server())) {
        subpool.failing_since_ms = 0;
        give_back(server);
        open_for(subpool);
    } else if (subpool.node == primary_) {
        server.close();
        retry_primary(subpool, "the connection reached another server than the health check");
    } else {
        worker_.shared().note_uncovered_server(subpool.node, server.reached_server());
        server.close();
        avoid_standby(subpool);
    }
}

// Called when a new connection to the primary is of no use. The waiters keep waiting, as after a failed login.
void Pools::retry_primary(Subpool &subpool, const char *why) {
    subpool.last_error = why;
    subpool.failing_since_ms = subpool.failing_since_ms != 0 ? subpool.failing_since_ms : worker_.now_ms();
    subpool.retry_ms = worker_.now_ms() + kRetryConnectMs;
    report_suspect(subpool.node);
}

// Called when a new connection to a standby is of no use. The waiters choose another node.
void Pools::avoid_standby(Subpool &subpool) {
    subpool.failing_since_ms = subpool.failing_since_ms != 0 ? subpool.failing_since_ms : worker_.now_ms();
    subpool.retry_ms = worker_.now_ms() + kLongestRetryMs;
    reroute_waiters([&subpool](const Subpool &other) { return &other == &subpool; });
}

void Pools::on_open_failed(ServerConnection &server, std::string_view report_body, bool unreachable) {
    Subpool &subpool = subpool_of(server);
    // `why` counts only refusals that stop a client. Replication connections have their own rules in pg_hba.conf.
    if (const ServerReport error = read_report(report_body); is_primary(subpool) && server.session() == nullptr &&
                                                             counts_as_refusal(server, error, unreachable) &&
                                                             (server.is_login_check() || !subpool.waiters.empty())) {
        publish_refusal(worker_, subpool, error);
    }
    if (server.is_login_check()) {
        login_checks_.on_check_failed(subpool, report_body, unreachable);
        return;
    }
    const std::string report(report_body);
    const ServerReport server_error = read_report(report);
    Borrower *own = server.session();
    const ParameterSetRef startup = server.startup_settings();
    subpool.opening--;
    subpool.failed_ms = worker_.now_ms();
    if (unreachable && subpool.pool->is_plain()) {
        subpool.pool->note_host_failed(worker_.shared(), server.host());
    }
    server.close_unopened();
    // The error is temporary if the server is starting, shutting down or full. Any other error from the server (no such
    // database, wrong password) would only repeat.
    const PlaceLimit limit = subpool.pool->server_limit_in(server_error, worker_.shared());
    const bool full = limit != PlaceLimit::none;
    const bool temporary = unreachable || server_error.is_server_going_down() || full;
    const bool waiters_stay = is_primary(subpool) || stays_with_standby(*subpool.pool, server_error, unreachable);
    if (own == nullptr && waiters_stay && !temporary && !startup->empty()) {
        fail_waiters(subpool, report, startup); // the cause may be their startup settings, so other waiters stay
        open_for(subpool);
        return;
    }
    const int64_t waiting_since_ms = subpool.waiters.empty() ? 0 : subpool.waiters.front()->waiting_since_ms();
    const auto claim_at_server = [&] {
        if (full && waiting_since_ms != 0) {
            places_.claim(subpool.taker, limit, waiting_since_ms, worker_.now_ms());
        }
    };
    if (temporary && subpool.node == primary_) {
        refused_ms_ = worker_.now_ms();
    }
    subpool.last_error = server_error.message;
    if (subpool.failing_since_ms == 0) {
        subpool.failing_since_ms = worker_.now_ms();
    }
    if (own != nullptr) {
        own->on_lease_failed(report);
        return;
    }
    if (!temporary && subpool.check.result == LoginCheck::Result::accepted) {
        subpool.check.result = LoginCheck::Result::none; // the next client waits for a check
    }
    if (!waiters_stay) {
        avoid_standby(subpool);
        claim_at_server(); // for later reads
        return;
    }
    const auto serves_waiters = [&subpool](const auto &other) {
        return &subpool_of(*other) == &subpool && !other->is_opening() && !other->close_needed() && !other->is_shared();
    };
    if (temporary || std::ranges::any_of(slots_, serves_waiters)) {
        // No health check says when a plain server is back. The pause grows while the server stays away.
        const int64_t away_ms = subpool.pool->is_plain() ? worker_.now_ms() - subpool.failing_since_ms : 0;
        subpool.retry_ms = worker_.now_ms() +
                           (temporary ? std::clamp(away_ms / 4, kRetryConnectMs, kLongestRetryMs) : kRetryRefusedMs);
        subpool.locked_out_until_ms = temporary ? 0 : subpool.retry_ms;
        claim_at_server();
        serve_from_idle(subpool);
        return; // the waiters keep waiting; connect_timeout applies only while the subpool has no open connection
    }
    fail_waiters(subpool, report, startup);
}

// Sends the error to the waiters that need a connection opened with the startup settings `startup`.
void Pools::fail_waiters(Subpool &subpool, std::string_view report_body, const ParameterSetRef &startup) {
    // Collect the waiters first, so that sessions which queue during the callbacks do not get the error.
    std::vector<Borrower *> failed;
    std::erase_if(subpool.waiters, [&](Borrower *waiter) {
        if (!(waiter->required_startup() == startup)) {
            return false;
        }
        failed.push_back(waiter);
        return true;
    });
    note_dequeued(subpool, failed.size());
    if (subpool.waiters.empty()) {
        places_.withdraw(subpool.taker, worker_.now_ms()); // or their claim would cause another refused login
    }
    publish_counts();
    for (Borrower *waiter : failed) {
        waiter->on_lease_failed(report_body);
    }
}

} // namespace pgbalancer
