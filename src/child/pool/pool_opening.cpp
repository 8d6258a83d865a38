// pool_opening.cpp: how Pools opens server connections: how many, for which sessions, in which slots, and after errors.
// Also when it replaces outdated connections.
#include "child/base/worker_state.h"
#include "child/pool/pool.h"
#include "child/protocol/wire.h"
#include "child/server/server_connection.h"
#include "child/session/connection_log.h"
#include "child/session/session.h"
#include "common/log.h"
#include "pgclient/optional_functions.h"

#include <algorithm>

namespace pgbalancer {

namespace {

// The delay before the next attempt to connect to a standby. Its reads go to the primary meanwhile.
constexpr int64_t kRetryStandbyMs = 1000;
constexpr int64_t kLongestRetryMs = 1000; // for a plain server that cannot be reached
constexpr int64_t kFreeSoonMs = 300;      // see is_served_soon()
// A subpool opens at most this many connections at a time, or as many as it already has if that is more. So a newly
// promoted primary does not get the logins of all waiting sessions at once.
constexpr int kFirstOpenings = 8;
// How long is_refused() stays true after a refusal. While sessions wait, new attempts renew it.
constexpr int64_t kRefusedMs = 1000;
constexpr int64_t kRoomWantedMs = 500; // between a subpool's requests for room under a role's or database's limit
// The functions of PostgreSQL that enforce CONNECTION LIMIT, as its errors name them.
constexpr std::string_view kChecksRole = "InitializeSessionUserId";
constexpr std::string_view kChecksDatabase = "CheckMyDatabase";
constexpr int64_t kAssumedBehindMs = 10000; // see lacks_defaults()
constexpr int64_t kSpareMs = 500;           // a connection that is idle this long may be closed to make room

// Whether `key` is the SharedState::name_key() of the pool's database or user.
bool has_name(const Pool &pool, uint64_t key) {
    return key == SharedState::name_key(pool.database()) || key == SharedState::name_key(pool.user());
}

} // namespace

void Pools::open_for(Subpool &subpool) {
    // Open one connection for each waiter that no connection being opened or inspected will serve.
    // No health check knows a plain server, so the first connection alone finds out whether and where it answers.
    const int first = subpool.pool->is_plain() && !subpool.is_connected() ? 1 : kFirstOpenings;
    while (!subpool.served() && subpool.opening < std::max(first, subpool.open - subpool.opening)) {
        if (!open_one(subpool)) {
            return;
        }
    }
}

// Returns the first waiter for which no connection is being opened, or null if there is none.
const Session *Pools::first_unserved(const Subpool &subpool) const {
    if (subpool.pool->is_uniform()) {
        return subpool.served() ? nullptr : subpool.waiters[static_cast<size_t>(subpool.opening)];
    }
    std::vector<const ServerConnection *> opening;
    for (const auto &server : slots_) {
        if (server != nullptr && &subpool_of(*server) == &subpool && server->is_opening()) {
            opening.push_back(server.get());
        }
    }
    for (const Session *waiter : subpool.waiters) {
        const auto for_waiter = std::ranges::find_if(opening, [waiter](const auto *server) {
            return server->startup_settings() == required_startup_settings(*waiter);
        });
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
    return subpool.node == kPlainNode ? !is_held(kPlainNode)
                                      : serves(subpool.node) && unavailable_since_ms(subpool.node) == 0 &&
                                            worker_.shared().read_node(subpool.node, node);
}

// Whether a pool with a size has enough connections that are only being cleaned, or are reading the catalog. Such a
// pool opens no more connections than its clients need at one time.
bool Pools::is_served_soon(const Subpool &subpool) const {
    const auto is_free_soon = [&](const auto &server) {
        return server != nullptr && server->is_internal() && &subpool_of(*server) == &subpool && !server->stale() &&
               worker_.now_ms() - server->internal_since_ms() < kFreeSoonMs;
    };
    return subpool.pool->limits().any() &&
           subpool.opening + std::ranges::count_if(slots_, is_free_soon) >= std::ssize(subpool.waiters);
}

bool Pools::open_one(Subpool &subpool) {
    if (worker_.now_ms() < subpool.place_retry_ms && subpool.idle.empty()) {
        claim_place(subpool, subpool.waiters.front()->waiting_since_ms());
        return false;
    }
    NodeSnapshot node;
    const Session *waiter = may_open(subpool, node) ? first_unserved(subpool) : nullptr;
    if (waiter == nullptr || is_served_soon(subpool) || (free_slot() < 0 && !make_room(subpool, false))) {
        return false;
    }
    if (!take_place(subpool, waiter->waiting_since_ms())) {
        if (closing_.count() == 0) {
            close_unsuitable(subpool); // its place is free in a moment
        }
        return false;
    }
    subpool.pool->last_startup_ = required_startup_settings(*waiter);
    start_login(open_slot(subpool), node, subpool.pool->last_startup_);
    return true;
}

// Opens a connection that no session waits for, if a slot and a place are free.
void Pools::open_spare(Subpool &subpool, const PlaceLimits &limits) {
    const Pool &pool = *subpool.pool;
    const bool may_use_grant = subpool.pool->places().lacks == PlaceLimit::none;
    NodeSnapshot node;
    if (may_open(subpool, node) && free_slot() >= 0 &&
        worker_.shared().take_place(worker_.index(), pool.row(), limits, may_use_grant) == PlaceLimit::none) {
        const bool for_sessions =
            pool.last_startup_ && worker_.config().pool_mode_for(pool.name(), pool.user()) == PoolMode::session;
        start_login(open_slot(subpool), node, for_sessions ? pool.last_startup_ : worker_.no_settings());
        publish_counts();
    }
}

void Pools::choose_host(Pool &pool, NodeSnapshot &node) {
    if (pool.is_plain()) {
        node.hostname.set(pool.next_host(worker_.shared()));
        node.port = pool.target().port;
    }
}

void Pools::start_login(ServerConnection &server, NodeSnapshot &node, const ParameterSetRef &startup) {
    if (lacks_defaults(subpool_of(server))) {
        server.mark_for_replacement();
        any_awaits_replacement_ = true;
    }
    choose_host(server.pool(), node);
    server.open(node, startup);
}

// Creates a connection object for the subpool. The caller must have checked that a slot is free, and taken a place.
ServerConnection &Pools::open_slot(Subpool &subpool) {
    const int slot = free_slot();
    slots_.resize(std::max(slots_.size(), static_cast<size_t>(slot) + 1));
    slots_[static_cast<size_t>(slot)] = std::make_unique<ServerConnection>(*this, *subpool.pool, slot, subpool.node);
    slot_rows_[static_cast<size_t>(slot)] = subpool.pool->row();
    open_++;
    subpool.open++;
    subpool.opening++;
    return *at(slot);
}

void Pools::open_ahead(const std::string &name, const std::string &user) {
    if (!worker_.config().has_database(name)) {
        return;
    }
    Pool &pool = find_or_make(name, user);
    Subpool &subpool = pool.subpool(primary_);
    NodeSnapshot node;
    if (subpool.open == 0 && may_open(subpool, node) && (free_slot() >= 0 || make_room(subpool, false))) {
        open_spare(subpool, pool.limits());
    }
}

bool Pools::has_pool_of(const std::string &user) const {
    return std::ranges::any_of(pools_, [&user](const auto &pool) { return pool.second->user() == user; });
}

bool Pools::is_refused() const {
    const int64_t last_ms = std::max(refused_ms_, lacked_place_ms_);
    return last_ms != 0 && worker_.now_ms() - last_ms < kRefusedMs;
}

bool Pools::refuses_logins(int node) const { return node != kPlainNode && worker_.topology()[node].refuses_logins; }

bool Pools::open_replication(Session &waiter, std::string startup_packet) {
    if (waiter.pool()->is_replaced()) {
        waiter.change_pool(find_or_make(waiter.pool()->name(), waiter.pool()->user()));
        awaiting_check_.emplace_back(waiter.index(), waiter.identity()); // the packet names the former database
        return true;
    }
    Pool &pool = *waiter.pool();
    Subpool &subpool = pool.subpool(primary_);
    NodeSnapshot node;
    if ((!pool.is_plain() && !worker_.shared().read_node(primary_, node)) ||
        (free_slot() < 0 && !make_room(subpool, true))) {
        return false;
    }
    if (pool.is_paused() || !take_place(subpool, waiter.waiting_since_ms())) {
        subpool.replication_ms = worker_.now_ms(); // see give_up_place()
        awaiting_check_.emplace_back(waiter.index(), waiter.identity());
        return true;
    }
    subpool.replication_ms = 0;
    ServerConnection &server = open_slot(subpool);
    choose_host(pool, node);
    server.bind_replication(waiter);
    server.open_replication(node, std::move(startup_packet));
    return true;
}

// Whether "too many connections" is due to CONNECTION LIMIT 0. That is a refusal: neither waiting nor closing other
// connections helps. The server's error does not show the limit, so the health process publishes it.
bool Pools::has_limit_of_zero(const Pool &pool, const ServerReport &server_error) const {
    const auto lists = [](const NameKeysShm &keys, const std::string &name) {
        const uint64_t wanted = SharedState::name_key(name);
        return std::ranges::any_of(keys,
                                   [wanted](const auto &key) { return key.load(std::memory_order_relaxed) == wanted; });
    };
    if (pool.is_plain()) {
        return false;
    }
    return (server_error.routine == kChecksRole && lists(worker_.shared().closed_roles(), pool.user())) ||
           (server_error.routine == kChecksDatabase && lists(worker_.shared().closed_databases(), pool.database()));
}

// Asks all workers to close idle connections, because the server has no room for this subpool's first connection.
void Pools::request_room(Subpool &subpool, const ServerReport &server_error) const {
    const SharedState &shared = worker_.shared();
    // If the limit of a role or database was hit, only closing its own connections helps. The request is repeated,
    // because a connection that is in use now may be idle next time.
    const bool limited_role = server_error.routine == kChecksRole;
    const bool limited_database = server_error.routine == kChecksDatabase;
    if (!limited_role && !limited_database) {
        shared.connections_wanted().fetch_add(1, std::memory_order_acq_rel);
    } else if (worker_.now_ms() - subpool.room_wanted_ms >= kRoomWantedMs) {
        subpool.room_wanted_ms = worker_.now_ms();
        shared.renew(Renewal::room,
                     SharedState::name_key(limited_role ? subpool.pool->user() : subpool.pool->database()));
    }
}

// Called when the server or the pool is full. Closes an idle connection that fits no waiter, to make room for one that
// does.
void Pools::close_unsuitable(const Subpool &subpool) {
    ServerConnection *oldest = oldest_idle([&subpool](const ServerConnection &server) {
        return &subpool_of(server) == &subpool &&
               std::ranges::none_of(subpool.waiters, [&server](const Session *waiter) { return server.fits(*waiter); });
    });
    if (oldest != nullptr) {
        retire(*oldest);
    }
}

// Returns the connection that has been idle longest among those that `may_close` accepts, or null if there is none.
template <class MayClose> ServerConnection *Pools::oldest_idle(MayClose may_close) const {
    ServerConnection *oldest = nullptr;
    for (const auto &server : slots_) {
        if (server != nullptr && server->is_free() &&
            (oldest == nullptr || server->idle_since_ms() < oldest->idle_since_ms()) && may_close(*server)) {
            oldest = server.get();
        }
    }
    return oldest;
}

ServerConnection *Pools::idle_elsewhere(const Subpool &needy) const {
    return oldest_idle([&](const ServerConnection &server) {
        const Subpool &subpool = subpool_of(server);
        const int64_t idle_ms = worker_.now_ms() - server.idle_since_ms();
        const bool same_pool = subpool.pool == needy.pool;
        return &subpool != &needy &&
               yields_slot(subpool.open, needy.open,
                           same_pool ? idle_within_pool(idle_ms, claim_of(needy).waited_ms) : idle_ms);
    });
}

void Pools::close_oldest_idle() {
    if (ServerConnection *oldest = oldest_idle([](const ServerConnection &) { return true; })) {
        retire(*oldest);
    }
}

// Closes an idle connection of another subpool, or of this subpool if the waiters need another kind (unless a
// connection is reading catalog facts and will soon be free). `force` closes any idle one, for a caller that cannot
// retry.
bool Pools::make_room(const Subpool &needy, bool force) {
    if (!force && is_retiring()) {
        return false;
    }
    const bool own_too = !needy.pool->is_uniform() && !needy.pool->database_state().is_reading();
    ServerConnection *oldest = idle_elsewhere(needy);
    if (oldest == nullptr && (own_too || force)) {
        oldest = oldest_idle([&](const ServerConnection &server) { return force || &subpool_of(server) == &needy; });
    }
    if (oldest == nullptr) {
        return false;
    }
    if (force) {
        oldest->close();
    } else {
        retire(*oldest);
    }
    return free_slot() >= 0;
}

void Pools::on_opened(ServerConnection &server) {
    Subpool &subpool = subpool_of(server);
    subpool.failing_since_ms = 0;
    if (server.startup_settings()->empty()) {
        subpool.check.reported = server.reported();
    }
    if (server.is_login_check()) {
        end_check(subpool, LoginCheck::Result::accepted);
        return;
    }
    subpool.opening--;
    bump(worker_.counters().openings);
    bump(worker_.node_counters(server.node()).openings);
    if (Session *waiter = server.session()) { // a replication connection, opened for this session
        waiter->on_lease(server);
        return;
    }
    subpool.check.note(LoginCheck::Result::accepted, server.opened_ms());
    if (subpool.pool->is_plain()) {
        expire_former_addresses(server.host(), subpool.pool->target().port);
    }
    const Topology &nodes = worker_.topology();
    if (!is_primary(subpool) && nodes.is_measured(nodes[subpool.node]) && can_ask_server_id(subpool.node)) {
        begin_inspection(server, fmt::format("SELECT {}", kServerId), Purpose::server_id);
    } else {
        give_back(server);
    }
    open_for(subpool);
    publish_counts();
}

// A server that refuses its id to the health process would also refuse it here, and log the error each time.
bool Pools::can_ask_server_id(int node) const {
    NodePosition position;
    return !worker_.shared().read_position(node, position) || (position.refused & ServerFunction::start_time) == 0;
}

// Several standbys may answer at one address. A connection is used only if the health process measures its server.
void Pools::on_server_identified(ServerConnection &server) {
    Subpool &subpool = subpool_of(server);
    end_inspection(server);
    server.end_inspection();
    if (subpool.node == primary_) {
        server.mark_stale(); // the node was promoted meanwhile, and the connection may go to another of its standbys
    }
    if (subpool.node == primary_ || worker_.topology()[subpool.node].covers(server.reached_server())) {
        give_back(server);
        open_for(subpool);
        return;
    }
    worker_.shared().note_uncovered_server(subpool.node, server.reached_server());
    server.close();
    avoid_standby(subpool);
}

// Called when a new connection to a standby is of no use. The waiters are reads, which the primary can run as well.
void Pools::avoid_standby(Subpool &subpool) {
    subpool.failing_since_ms = subpool.failing_since_ms != 0 ? subpool.failing_since_ms : worker_.now_ms();
    subpool.retry_ms = worker_.now_ms() + kRetryStandbyMs;
    reroute_waiters([&subpool](const Subpool &other) { return &other == &subpool; });
}

void Pools::on_open_failed(ServerConnection &server, std::string_view report_body, bool unreachable) {
    Subpool &subpool = subpool_of(server);
    if (server.is_login_check()) {
        on_check_failed(subpool, report_body, unreachable);
        return;
    }
    const std::string report(report_body);
    const ServerReport server_error = read_report(report);
    Session *own = server.session();
    const ParameterSetRef startup = server.startup_settings();
    subpool.opening--;
    subpool.failed_ms = worker_.now_ms();
    if (unreachable && subpool.pool->is_plain()) {
        subpool.pool->note_host_failed(worker_.shared(), server.host());
    }
    server.close_unopened();
    // The error is temporary if the server is starting, shutting down or full. Any other error from the server (no such
    // database, wrong password) would only repeat.
    const bool full = server_error.sqlstate == "53300" && !has_limit_of_zero(*subpool.pool, server_error);
    const bool temporary = unreachable || server_error.is_server_going_down() || full;
    if (own == nullptr && is_primary(subpool) && !temporary && !startup->empty()) {
        fail_waiters(subpool, report, startup); // the cause may be their startup settings, so other waiters stay
        open_for(subpool);
        return;
    }
    if (full && own == nullptr && subpool.open == subpool.opening) {
        request_room(subpool, server_error);
    }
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
    if (!is_primary(subpool)) {
        avoid_standby(subpool);
        return;
    }
    const auto serves_waiters = [&subpool](const auto &other) {
        return other != nullptr && &subpool_of(*other) == &subpool && !other->is_opening() && !other->close_needed();
    };
    if (temporary || std::ranges::any_of(slots_, serves_waiters)) {
        // No health check says when a plain server is back. The pause grows while the server stays away.
        const int64_t away_ms = subpool.pool->is_plain() ? worker_.now_ms() - subpool.failing_since_ms : 0;
        subpool.retry_ms = worker_.now_ms() +
                           (temporary ? std::clamp(away_ms / 4, kRetryConnectMs, kLongestRetryMs) : kRetryRefusedMs);
        serve_from_idle(subpool);
        if (full && !subpool.waiters.empty()) {
            close_unsuitable(subpool);
        }
        return; // the waiters keep waiting; connect_timeout applies only while the subpool has no open connection
    }
    fail_waiters(subpool, report, startup);
}

// Sends the error to the waiters that need a connection opened with the startup settings `startup`.
void Pools::fail_waiters(Subpool &subpool, std::string_view report_body, const ParameterSetRef &startup) {
    // Collect the waiters first, so that sessions which queue during the callbacks do not get the error.
    std::vector<Session *> failed;
    std::erase_if(subpool.waiters, [&](Session *waiter) {
        if (!(required_startup_settings(*waiter) == startup)) {
            return false;
        }
        failed.push_back(waiter);
        return true;
    });
    note_dequeued(subpool, failed.size());
    publish_counts();
    for (Session *waiter : failed) {
        waiter->on_lease_failed(report_body);
    }
}

// -- Replacing server connections that predate a change of a role's or database's settings, are too old, or that an
// operator wants renewed. An idle connection is closed at once, a leased one when its lease ends. No client is
// disconnected: a session that needs a connection gets a new one.

void Pools::expire(ServerConnection &server, const char *why) {
    if (refuses_logins(server.node()) && !server.pool().is_replaced()) {
        server.mark_for_replacement(); // keep the connection for now, because no replacement could log in
        any_awaits_replacement_ = true;
        return;
    }
    server.mark_stale(why);
    if (server.is_free()) {
        retire(server, why);
    }
}

// Replaces a connection after RECONNECT or a change of its entry. Unlike expire(), this may end a session.
void Pools::replace(ServerConnection &server) {
    server.mark_close_needed();
    expire(server, "database configuration changed");
    if (server.stale() && server.runs_dispensable_query()) {
        log_closing(server, server.stale_reason());
        server.close();
    } else {
        replace_leased(server);
    }
}

void Pools::replace_leased(ServerConnection &server) {
    Session *session = server.session();
    if (is_pinned_and_idle(server)) {
        take_pinned_connection(*session, kIsToBeReplaced);
    } else if (session != nullptr && session->logged_in() && worker_.config().server_fast_close &&
               (session->is_replication() || ((session->pins() & kPinnedByMode) != 0 && at_boundary(*session)))) {
        session->end({"57P01", fmt::format("terminating connection because {}", kIsToBeReplaced)},
                     "database configuration changed");
    }
}

// Called after a plain server's name was looked up. Replaces the connections to addresses that have left the name.
void Pools::expire_former_addresses(const std::string &host, uint16_t port) {
    for_each_connection_to(kPlainNode, [&](ServerConnection &server) {
        if (!server.is_opening() && server.host() == host && server.pool().target().port == port &&
            resolver_.has_left(host, port, server.address())) {
            expire(server, "host name has another address");
        }
    });
}

// Closes the server connections of one role or database that have been idle for kSpareMs. `whose` is the name key of
// that role or database. Leased connections stay, because the server might refuse new logins even without them.
void Pools::make_room_at_server(uint64_t whose) {
    for (const auto &server : slots_) {
        if (server != nullptr && server->is_free() && worker_.now_ms() - server->idle_since_ms() >= kSpareMs &&
            has_name(server->pool(), whose)) {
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
        const auto is_named = [&](const Pool &pool) {
            return renewal.whose == SharedState::kAllNames || has_name(pool, renewal.whose);
        };
        for (const auto &[key, pool] : pools_) {
            if ((defaults && is_named(*pool)) || renewal.why == Renewal::configuration) {
                pool->forget_defaults();
                if (defaults) {
                    pool->note_defaults_changed(renewal.time_us);
                }
            } else if (role) {
                pool->forget_reported_with(
                    "role"); // the server must confirm again that a new client may take that role
            }
            if (defaults && renewal.whose == SharedState::name_key(pool->database())) {
                // Another database may have the name now.
                pool->database_state().version.note_unknown_change(renewal.time_us);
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
            if (renewal.why == Renewal::database) {
                if (renewal.whose == SharedState::kAllNames ||
                    renewal.whose == SharedState::name_key(server->pool().name())) {
                    replace(*server);
                }
                continue;
            }
            // After a change of a role, also close connections with SET ROLE: the server remembers the role's OID, and
            // the name may now belong to another role. Close pinned ones too, because their settings are not known.
            const bool concerned =
                renewal.why == Renewal::node
                    ? server->node() != kPlainNode && (renewal.whose == SharedState::kAllNames ||
                                                       renewal.whose == SharedState::node_key(server->node()))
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
bool Pools::lacks_defaults(const Subpool &subpool) const {
    const int64_t changed_us = subpool.pool->defaults_us();
    if (changed_us == 0 || is_primary(subpool)) {
        return false;
    }
    const int64_t fresh_until_us = worker_.topology()[subpool.node].fresh_until_us;
    return fresh_until_us != 0 ? fresh_until_us < changed_us : worker_.now_ms() < changed_us / 1000 + kAssumedBehindMs;
}

// Retries the connections that could not be replaced earlier. Meanwhile a standby that lacks the change gets no reads,
// unless they are forced there or its replay position is not known (router.h).
void Pools::replace_postponed() {
    if (!any_awaits_replacement_) {
        return;
    }
    any_awaits_replacement_ = false;
    for (const auto &server : slots_) {
        if (server != nullptr && server->awaits_replacement() && !server->stale()) {
            if (lacks_defaults(subpool_of(*server))) {
                any_awaits_replacement_ = true;
            } else {
                expire(*server);
            }
        }
    }
}

bool Pools::predates_config_reload(const ServerConnection &server) const {
    return configured_ms_ != 0 && server.opened_ms() <= configured_ms_;
}

// Closes connections that are past connection_max_age or their replace_ms, but only if a new one can be opened.
void Pools::expire_aged(int64_t now_ms) {
    for (const auto &server : slots_) {
        if (server == nullptr || server->stale() || server->is_opening() || is_held(server->node())) {
            continue;
        }
        const int64_t max_age_ms = server->pool().settings().connection_max_age.count();
        const int64_t aged_ms = max_age_ms == 0 || max_age_ms == kOneUse.count()
                                    ? INT64_MAX
                                    : server->opened_ms() + server->age_limit(max_age_ms);
        const int64_t due_ms = std::min(aged_ms, server->inspection().replace_ms);
        if (now_ms >= due_ms && can_be_replaced(*server, due_ms)) {
            expire(*server, "server lifetime over");
        }
    }
}

// Whether a new connection could log in; starts a login check if needed. Open sessions are disconnected if the primary
// refuses a pool that has no connection left, as it does after a password change until a client has used the new one.
bool Pools::can_be_replaced(const ServerConnection &server, int64_t since_ms) {
    Subpool &subpool = subpool_of(server);
    const bool needed = subpool.node == primary_ && subpool.pool->sessions_ > 0;
    if (!needed) {
        return subpool.failing_since_ms == 0 || subpool.pool->sessions_ == 0;
    }
    const LoginCheck &check = subpool.check;
    const int64_t recent_ms = worker_.now_ms() - kLoginRecheckMs;
    if (check.result == LoginCheck::Result::accepted && check.is_newer_than(std::max(since_ms, recent_ms))) {
        return subpool.failing_since_ms == 0;
    }
    if (check.result != LoginCheck::Result::refused || !check.is_newer_than(recent_ms)) {
        begin_check(subpool);
    }
    return false;
}

} // namespace pgbalancer
