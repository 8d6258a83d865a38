// pool_login_checks.cpp: Pools deciding whether a new client may use the pooled connections. See LoginCheck.
//
// The primary decides whether the client is admitted. If a standby refuses, the pool closes its connections there, so
// that reads run elsewhere. Connections to the primary are never closed here: open sessions continue, as in PostgreSQL.
#include "child/base/worker_state.h"
#include "child/pool/pool.h"
#include "child/protocol/wire.h"
#include "child/server/server_connection.h"
#include "child/session/session.h"

#include <algorithm>
#include <chrono>
#include <utility>

namespace pgbalancer {

namespace {

// The limit of concurrent check logins per worker and node. They take no max_pool slot, so a full pool admits clients.
constexpr int kMostChecksAtOnce = 4;
// The minimum time between two checks while the server refuses the pool's logins.
constexpr int64_t kRefusedCheckSpacingMs = 500;
// The longest time that a client's login waits for the check of a slow standby.
constexpr int64_t kStandbyAwaitedMs = 1000;

// The conditions of InitializeSessionUserId() and CheckMyDatabase() in PostgreSQL, except for the current number of
// connections: the pool may have used up a limit itself, and a new client takes no further connection.
constexpr const char *kMayLogIn =
    "SELECT EXISTS (SELECT FROM pg_catalog.pg_roles r, pg_catalog.pg_database d "
    "WHERE r.rolname OPERATOR(pg_catalog.=) SESSION_USER "
    "AND d.datname OPERATOR(pg_catalog.=) pg_catalog.current_database() AND r.rolcanlogin AND d.datallowconn "
    "AND (r.rolsuper OR r.rolconnlimit OPERATOR(pg_catalog.<>) 0 AND d.datconnlimit OPERATOR(pg_catalog.<>) 0 "
    "AND pg_catalog.has_database_privilege(r.oid, d.oid, 'CONNECT')))";

} // namespace

// -- New clients.

Pools::Entry Pools::admit(Session &waiter, bool leases) {
    const Entry entry = decide_entry(*waiter.pool(), waiter.waiting_since_ms(), leases);
    if (entry == Entry::waits) {
        unchecked_.emplace_back(waiter.index(), waiter.identity());
    } else if (entry != Entry::refused) {
        check_standbys(*waiter.pool()); // some standbys may have been too slow to wait for
    }
    return entry;
}

// Reads avoid a standby during its check only if a primary is available, because otherwise they have no other node.
void Pools::check_standbys(Pool &pool) {
    for (int node = 0; node < worker_.topology().size(); node++) {
        Lane &lane = pool.lane(node);
        if (node != primary_ && lane.is_connected() && !has_recent_result(lane, worker_.now_ms())) {
            lane.check.bars_reads = lane.check.stage != LoginCheck::Stage::none && may_check(primary_);
        }
    }
}

const std::string &Pools::refusal_of(Pool &pool) const { return pool.lane(primary_).check.refusal; }

Pools::Entry Pools::decide_entry(Pool &pool, int64_t came_ms, bool leases) {
    const bool has_primary = may_check(primary_);
    bool waits = false;
    bool accepted = false;
    bool refused = false;
    for (int node = 0; node < worker_.topology().size(); node++) {
        Lane &lane = pool.lane(node);
        // If a primary is available, skip a standby to which the pool has no connection: the client cannot get an
        // unchecked connection there.
        if (node == primary_ || !may_check(node) || (has_primary && !lane.is_connected())) {
            continue;
        }
        if (has_recent_result(lane, came_ms)) {
            accepted = accepted || lane.check.result == LoginCheck::Result::accepted;
            refused = refused || lane.check.result == LoginCheck::Result::refused;
        } else {
            const int64_t since_ms = lane.check.stage == LoginCheck::Stage::none ? came_ms : lane.check.began_ms;
            waits = waits || worker_.now_ms() - std::min(since_ms, came_ms) < kStandbyAwaitedMs;
        }
    }
    // Without a primary, a refusal by the standbys is not final. The client waits for the primary, which decides.
    const Entry entry = has_primary            ? decide_at_primary(pool.lane(primary_), came_ms, leases)
                        : refused && !accepted ? Entry::by_lease
                                               : Entry::admitted;
    return waits && entry != Entry::refused ? Entry::waits : entry;
}

Pools::Entry Pools::decide_at_primary(Lane &lane, int64_t came_ms, bool leases) {
    const LoginCheck &check = lane.check;
    if (leases && !lane.is_connected()) {
        return Entry::by_lease; // the connection that is opened for the client is the check
    }
    if (check.result == LoginCheck::Result::refused) {
        if (check.is_newer_than(came_ms)) {
            return Entry::refused;
        }
        // The refusal is older than this client, and the role may be allowed to log in by now, so check again.
        if (worker_.now_ms() - check.began_ms >= kRefusedCheckSpacingMs) {
            begin_check(lane);
        }
        return Entry::waits;
    }
    if (!has_recent_result(lane, came_ms)) {
        return Entry::waits;
    }
    return check.result == LoginCheck::Result::full ? Entry::by_lease : Entry::admitted;
}

// Whether the lane's last result is recent enough for a client that came at `came_ms`. Starts the next check if due.
bool Pools::has_recent_result(Lane &lane, int64_t came_ms) {
    if (!lane.check.is_newer_than(came_ms - kLoginRecheckMs)) {
        begin_check(lane);
    }
    return lane.check.is_newer_than(came_ms - kLoginHoldsMs);
}

void Pools::wake_unchecked() {
    for (const auto &[index, identity] : std::exchange(unchecked_, {})) {
        Session *waiter = session_at(index);
        if (waiter != nullptr && waiter->identity() == identity) {
            waiter->look_again();
        }
    }
    flush_output();
}

// -- The checks.

// Whether a login check may run on the node. It may during a pause, because clients still log in then.
bool Pools::may_check(int node) const {
    const bool held = (hold_ & kHoldReasons & ~uint64_t{kHoldPause}) != 0;
    return serves(node) && (node != primary_ || (worker_.topology().has_primary() && !held));
}

// Does nothing if the check cannot begin now. The caller tries again at the next tick.
void Pools::begin_check(Lane &lane) {
    if (lane.check.stage != LoginCheck::Stage::none || !may_check(lane.node)) {
        return;
    }
    const auto logs_in_there = [&lane](const Lane *other) {
        return other->node == lane.node && other->check.stage == LoginCheck::Stage::logs_in;
    };
    NodeSnapshot snapshot;
    if (std::ranges::count_if(checking_, logs_in_there) >= kMostChecksAtOnce ||
        !worker_.shared().read_node(lane.node, snapshot)) {
        return;
    }
    checking_.push_back(&lane);
    lane.check.stage = LoginCheck::Stage::logs_in;
    lane.check.began_ms = worker_.now_ms();
    lane.check.connection = std::make_unique<ServerConnection>(*this, *lane.pool, ServerConnection::kNoSlot, lane.node);
    lane.check.connection->open(snapshot, worker_.no_settings());
}

void Pools::close_check_connection(Lane &lane) {
    if (lane.check.connection != nullptr) {
        lane.check.connection->close();
        graveyard_.push_back(std::move(lane.check.connection));
    }
}

void Pools::on_check_failed(Lane &lane, std::string_view report_body, bool unreachable) {
    lane.check.failure = report_body;
    close_check_connection(lane);
    const ServerReport said = read_report(lane.check.failure);
    const bool lacks_resources = said.sqlstate.starts_with("53") && !has_limit_of_zero(*lane.pool, said);
    if (unreachable || said.goes_down() || lacks_resources) {
        lane.check.stage = LoginCheck::Stage::awaits_connection;
        find_connection_for_check(lane);
    } else {
        end_check(lane, LoginCheck::Result::refused);
    }
}

// Runs the check over an idle connection. If all connections are in use, give_back() uses the next free one.
void Pools::find_connection_for_check(Lane &lane) {
    if (!lane.is_connected()) {
        const bool full = read_report(lane.check.failure).sqlstate == "53300";
        end_check(lane, full ? LoginCheck::Result::full : LoginCheck::Result::accepted);
    } else if (!lane.idle.empty()) {
        ServerConnection &server = *lane.idle.back();
        lane.idle.pop_back();
        read_login_rights(server);
    }
}

void Pools::read_login_rights(ServerConnection &server) {
    if (save_numbers(server, nullptr)) {
        return; // save sequence values first, as their owner may need them; give_back() then calls this again
    }
    lane_of(server).check.stage = LoginCheck::Stage::reads_catalog;
    run_query(server, kMayLogIn, Purpose::rights);
}

void Pools::on_login_rights(ServerConnection &server, bool may_log_in) {
    Lane &lane = lane_of(server);
    if (lane.check.stage == LoginCheck::Stage::reads_catalog) {
        end_check(lane, may_log_in ? LoginCheck::Result::accepted : LoginCheck::Result::refused);
    }
}

// Ends the lane's login check. Result::none means that the check is abandoned.
void Pools::end_check(Lane &lane, LoginCheck::Result result) {
    LoginCheck &check = lane.check;
    close_check_connection(lane);
    check.stage = LoginCheck::Stage::none;
    check.bars_reads = false;
    std::erase(checking_, &lane);
    if (result != LoginCheck::Result::none) {
        check.note(result, check.began_ms);
    }
    if (result == LoginCheck::Result::refused) {
        check.refusal = std::move(check.failure);
        for (const auto &server : slots_) {
            if (lane.node != primary_ && server != nullptr && &lane_of(*server) == &lane) {
                expire(*server);
            }
        }
    }
    // Wake the waiting clients from a timer, because a check can fail at once, inside the login that started it.
    checked_.arm<&Pools::wake_unchecked>(worker_.loop(), std::chrono::microseconds(0), this);
}

void Pools::watch_checks(int64_t now_ms) {
    const auto limit_ms = worker_.config().connect_timeout.count();
    for (Lane *lane : std::vector(checking_)) {
        LoginCheck &check = lane->check;
        const auto reads_catalog = [lane](const auto &server) {
            return server != nullptr && &lane_of(*server) == lane && server->expected().owes(Purpose::rights);
        };
        check.bars_reads = check.bars_reads && may_check(primary_);
        if (!may_check(lane->node)) {
            end_check(*lane, LoginCheck::Result::none);
        } else if (check.stage == LoginCheck::Stage::logs_in) {
            if (worker_.topology()[lane->node].refuses_logins ||
                (limit_ms > 0 && now_ms - check.began_ms >= limit_ms)) {
                check.connection->give_up_login("server did not respond to a login check in time");
            } else {
                report_slow_login(lane->node, check.began_ms, now_ms);
            }
        } else if (std::ranges::none_of(slots_, reads_catalog)) { // the query is not sent, or its connection is lost
            check.stage = LoginCheck::Stage::awaits_connection;
            find_connection_for_check(*lane);
        }
    }
    if (!unchecked_.empty()) {
        wake_unchecked();
    }
}

} // namespace pgbalancer
