// pool_opening.cpp: Pools opening server connections: how many, for whom, in whose place, and what if it fails.
#include "child/base/worker_state.h"
#include "child/pool/pool.h"
#include "child/pool/slot_policy.h"
#include "child/pool/waiter.h"
#include "child/protocol/wire.h"
#include "common/log.h"

#include <algorithm>

namespace pgbalancer {

namespace {

// The same at a standby: its reads go to the primary meanwhile.
constexpr int64_t kRetryStandbyMs = 1000;
// So many connections are made at a time to a server that has none yet; then as many as it has. A primary that has just
// been promoted is not met by all who wait for it.
constexpr int kFirstOpenings = 8;
// A server is asked again and again for those who wait.
constexpr int64_t kRefusedMs = 1000;
constexpr int64_t kRoomWantedMs = 500; // between two requests
// The functions of PostgreSQL that enforce CONNECTION LIMIT, as its errors name them.
constexpr std::string_view kChecksRole = "InitializeSessionUserId";
constexpr std::string_view kChecksDatabase = "CheckMyDatabase";

} // namespace

void Pools::open_for(Lane &lane) {
    // As many as there are waiters whom no connection under way will serve.
    while (!lane.served() && lane.opening < std::max(kFirstOpenings, lane.open - lane.opening)) {
        if (!open_one(lane)) {
            return;
        }
    }
}

// The first waiter for whom no connection under way is meant.
const Waiter *Pools::first_unserved(const Lane &lane) const {
    if (lane.pool->plain()) {
        return lane.served() ? nullptr : lane.waiters[static_cast<size_t>(lane.opening)];
    }
    std::vector<const ServerConnection *> opening;
    for (const auto &server : slots_) {
        if (server != nullptr && &lane_of(*server) == &lane && server->state() < ServerConnection::State::idle) {
            opening.push_back(server.get());
        }
    }
    for (const Waiter *waiter : lane.waiters) {
        const auto for_him = std::ranges::find_if(
            opening, [waiter](const auto *server) { return server->born_with() == waiter->needed_birth(); });
        if (for_him != opening.end()) {
            opening.erase(for_him);
        } else if (!awaits_own(lane, *waiter)) {
            return waiter;
        }
    }
    return nullptr;
}

bool Pools::open_one(Lane &lane) {
    NodeSnapshot snapshot;
    if (worker_.now_ms() < lane.retry_ms || !serves(lane.node) || away_since_ms(lane.node) != 0 ||
        !worker_.shared().read_node(lane.node, snapshot)) {
        return false;
    }
    const Waiter *waiter = first_unserved(lane);
    if (waiter == nullptr || (free_slot() < 0 && !make_room(lane, false))) {
        return false;
    }
    ServerConnection &server = open_slot(lane);
    if (lacks_defaults(lane)) {
        server.set_unwanted();
        any_unwanted_ = true;
    }
    server.open(snapshot, waiter->needed_birth());
    return true;
}

// There is a free slot.
ServerConnection &Pools::open_slot(Lane &lane) {
    const int slot = free_slot();
    auto made = std::make_unique<ServerConnection>(*this, *lane.pool, slot, lane.node);
    ServerConnection &server = *made;
    slots_[static_cast<size_t>(slot)] = std::move(made);
    open_++;
    lane.open++;
    lane.opening++;
    return server;
}

void Pools::open_ahead(const std::string &database, const std::string &user) {
    NodeSnapshot snapshot;
    if (primary_ < 0 || away_since_ms_ != 0 || !worker_.shared().read_node(primary_, snapshot)) {
        return;
    }
    Lane &lane = find_or_make(database, user).lane(primary_);
    if (lane.open == 0 && worker_.now_ms() >= lane.retry_ms && (free_slot() >= 0 || make_room(lane, false))) {
        open_slot(lane).open(snapshot, worker_.no_settings());
        count();
    }
}

bool Pools::has_pool_of(const std::string &user) const {
    return std::ranges::any_of(pools_, [&user](const auto &pool) { return pool.second->user() == user; });
}

bool Pools::is_refused() const { return refused_ms_ != 0 && worker_.now_ms() - refused_ms_ < kRefusedMs; }

ServerConnection *Pools::open_replication(Waiter &waiter, std::string startup_packet) {
    NodeSnapshot snapshot;
    if (primary_ < 0 || !worker_.shared().read_node(primary_, snapshot)) {
        return nullptr;
    }
    Lane &lane = waiter.pool()->lane(primary_);
    if (free_slot() < 0 && !make_room(lane, true)) {
        return nullptr;
    }
    ServerConnection &server = open_slot(lane);
    server.bind_replication(waiter);
    server.open_replication(snapshot, std::move(startup_packet));
    return &server;
}

// "Too many connections" by CONNECTION LIMIT 0 is a refusal: neither waiting nor closing other connections helps. The
// server's error does not tell the limit; the health process does.
bool Pools::has_limit_of_zero(const Pool &pool, const ServerReport &said) const {
    const auto lists = [](const NameKeysShm &keys, const std::string &name) {
        const uint64_t wanted = SharedState::name_key(name);
        return std::ranges::any_of(keys,
                                   [wanted](const auto &key) { return key.load(std::memory_order_relaxed) == wanted; });
    };
    return (said.routine == kChecksRole && lists(worker_.shared().closed_roles(), pool.user())) ||
           (said.routine == kChecksDatabase && lists(worker_.shared().closed_databases(), pool.database()));
}

// The server has no room for the first connection of this lane: what is idle, in any worker, gives way.
void Pools::want_room(Lane &lane, const ServerReport &said) const {
    const SharedState &shared = worker_.shared();
    // Where the role or the database has a limit of its own, only theirs is in the way; what is in use
    // now may be idle the next time.
    const bool limited_role = said.routine == kChecksRole;
    const bool limited_database = said.routine == kChecksDatabase;
    if (!limited_role && !limited_database) {
        shared.room_wanted().fetch_add(1, std::memory_order_acq_rel);
    } else if (worker_.now_ms() - lane.room_wanted_ms >= kRoomWantedMs) {
        lane.room_wanted_ms = worker_.now_ms();
        shared.renew(Renewal::room, SharedState::name_key(limited_role ? lane.pool->user() : lane.pool->database()));
    }
}

// The server lets this lane have no more connections: one that suits nobody who waits is in the way of one that would.
void Pools::close_unsuitable(const Lane &lane) {
    ServerConnection *oldest = oldest_idle([&lane](const ServerConnection &server) {
        return &lane_of(server) == &lane &&
               std::ranges::none_of(lane.waiters, [&server](const Waiter *waiter) { return server.fits(*waiter); });
    });
    if (oldest != nullptr) {
        oldest->close();
    }
}

// The connection that has been idle longest of those that may go; null: none.
template <class MayGo> ServerConnection *Pools::oldest_idle(MayGo may_go) const {
    ServerConnection *oldest = nullptr;
    for (const auto &server : slots_) {
        if (server != nullptr && server->state() == ServerConnection::State::idle && !server->cancel_in_flight() &&
            (oldest == nullptr || server->idle_since_ms() < oldest->idle_since_ms()) && may_go(*server)) {
            oldest = server.get();
        }
    }
    return oldest;
}

ServerConnection *Pools::idle_elsewhere(const Lane &needy) const {
    return oldest_idle([&](const ServerConnection &server) {
        const Lane &lane = lane_of(server);
        const int64_t idle_ms = worker_.now_ms() - server.idle_since_ms();
        const bool same_pool = lane.pool == needy.pool;
        return &lane != &needy && gives_way(lane.open, needy.open,
                                            same_pool ? idle_within_pool(idle_ms, claim_of(needy).waited_ms) : idle_ms);
    });
}

void Pools::close_oldest_idle() {
    if (ServerConnection *oldest = oldest_idle([](const ServerConnection &) { return true; })) {
        retire(*oldest);
    }
}

// Closes a connection of another lane, or of this one where all who wait need another kind. (One that reads catalog
// facts just now will be free in a moment.) `at_any_price`: for whom will not ask again.
bool Pools::make_room(const Lane &for_whom, bool at_any_price) {
    if (!at_any_price && is_retiring()) {
        return false;
    }
    const bool own_too = !for_whom.pool->plain() && !for_whom.pool->known().facts_loading;
    ServerConnection *oldest = idle_elsewhere(for_whom);
    if (oldest == nullptr && (own_too || at_any_price)) {
        oldest =
            oldest_idle([&](const ServerConnection &server) { return at_any_price || &lane_of(server) == &for_whom; });
    }
    if (oldest == nullptr) {
        return false;
    }
    if (at_any_price) {
        oldest->close();
    } else {
        retire(*oldest);
    }
    return free_slot() >= 0;
}

void Pools::on_opened(ServerConnection &server) {
    Lane &lane = lane_of(server);
    if (server.is_login_check()) {
        lane.failing_since_ms = 0;
        end_check(lane, LoginCheck::Result::accepted);
        return;
    }
    lane.opening--;
    lane.failing_since_ms = 0;
    bump(worker_.counters().openings);
    bump(worker_.shared().node_counters(worker_.index(), server.node()).openings);
    if (Waiter *waiter = waiter_of(server)) { // replication: it was opened for this one
        waiter->on_lease(server);
        return;
    }
    lane.check.note(LoginCheck::Result::accepted, server.opened_ms());
    give_back(server);
    open_for(lane);
    count();
}

void Pools::on_open_failed(ServerConnection &server, std::string_view report_body, bool unreachable) {
    Lane &lane = lane_of(server);
    if (server.is_login_check()) {
        on_check_failed(lane, report_body, unreachable);
        return;
    }
    const std::string report(report_body);
    const ServerReport said = read_report(report);
    Waiter *own = waiter_of(server);
    const ParameterSetRef birth = server.born_with();
    lane.opening--;
    server.close_unopened();
    // Starting up, shutting down or out of connections: passes. Anything else the server says (no such database, wrong
    // password) will not get better by asking again.
    const bool full = said.sqlstate == "53300" && !has_limit_of_zero(*lane.pool, said);
    const bool passing = unreachable || said.goes_down() || full;
    if (own == nullptr && lane.node == primary_ && !passing && !birth->empty()) {
        fail_waiters(lane, report, birth); // it may well be about the settings, which are theirs alone
        open_for(lane);
        return;
    }
    if (full && own == nullptr && lane.open == lane.opening) {
        want_room(lane, said);
    }
    if (passing && lane.node == primary_) {
        refused_ms_ = worker_.now_ms();
    }
    lane.last_error = said.message;
    if (lane.failing_since_ms == 0) {
        lane.failing_since_ms = worker_.now_ms();
    }
    if (own != nullptr) {
        own->on_lease_failed(report);
        return;
    }
    if (!passing && lane.check.result == LoginCheck::Result::accepted) {
        lane.check.result = LoginCheck::Result::none; // the next client waits for a check
    }
    if (lane.node != primary_) { // reads, which the primary can run as well
        lane.retry_ms = worker_.now_ms() + kRetryStandbyMs;
        std::vector<Waiter *> waiters(lane.waiters.begin(), lane.waiters.end());
        waiting_ -= waiters.size();
        lane.waiters.clear();
        send_elsewhere(waiters);
        return;
    }
    if (passing || lane.open > lane.opening) {
        lane.retry_ms = worker_.now_ms() + (passing ? kRetryConnectMs : kRetryRefusedMs);
        serve_from_idle(lane);
        if (full && !lane.waiters.empty()) {
            close_unsuitable(lane);
        }
        return; // the other waiters wait on, for as long as connect_timeout lets them (tick)
    }
    fail_waiters(lane, report, birth);
}

// Those who wait for a connection of this birth.
void Pools::fail_waiters(Lane &lane, std::string_view report_body, const ParameterSetRef &birth) {
    // Those who queue up while the others are told are not among them.
    std::vector<Waiter *> told;
    std::erase_if(lane.waiters, [&](Waiter *waiter) {
        if (!(waiter->needed_birth() == birth)) {
            return false;
        }
        told.push_back(waiter);
        return true;
    });
    waiting_ -= told.size();
    count();
    for (Waiter *waiter : told) {
        waiter->on_lease_failed(report_body);
    }
}

} // namespace pgbalancer
