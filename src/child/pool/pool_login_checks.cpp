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
constexpr int kMaxConcurrentChecks = 4;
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
    // A paused or replaced pool keeps no connection, so the client's first statement needs a new login anyway.
    if (waiter.pool()->is_plain() || (waiter.pool()->flags_ & kDatabasePaused) != 0 || waiter.pool()->is_replaced()) {
        return Entry::admitted;
    }
    const Entry entry = decide_entry(*waiter.pool(), waiter.waiting_since_ms(), leases);
    if (entry == Entry::waits) {
        awaiting_check_.emplace_back(waiter.index(), waiter.identity());
    } else if (entry != Entry::refused) {
        check_standbys(*waiter.pool()); // some standbys may have been too slow to wait for
    }
    return entry;
}

ParameterSetRef Pools::admit_administrator(Session &waiter) {
    Pool &pool = *waiter.pool();
    if (pool.is_plain() || pool.is_paused() || pool.is_replaced() || !may_check(primary_)) {
        return {};
    }
    Subpool &subpool = pool.subpool(primary_);
    const LoginCheck &check = subpool.check;
    const std::string *superuser = check.reported ? check.reported->find("is_superuser") : nullptr;
    const bool is_administrator = (superuser != nullptr && *superuser == "on") ||
                                  std::ranges::count(worker_.config().admin_users, waiter.user_name()) > 0;
    if (subpool.opening > 0 || (check.reported && !is_administrator)) {
        return {};
    }
    if (check.reported && check.result == LoginCheck::Result::accepted &&
        check.is_newer_than(waiter.waiting_since_ms() - kLoginValidMs)) {
        check_standbys(pool);
        return check.reported;
    }
    if (!check.is_newer_than(waiter.waiting_since_ms())) {
        begin_check(subpool);
    }
    return {};
}

// Reads avoid a standby during its check only if a primary is available, because otherwise they have no other node.
void Pools::check_standbys(Pool &pool) {
    for (int node = 0; !pool.is_plain() && node < worker_.topology().size(); node++) {
        Subpool &subpool = pool.subpool(node);
        if (node != primary_ && subpool.is_connected() && !has_recent_result(subpool, worker_.now_ms())) {
            subpool.check.blocks_reads = subpool.check.stage != LoginCheck::Stage::none && may_check(primary_);
        }
    }
}

const std::string &Pools::refusal_of(Pool &pool) const { return pool.subpool(primary_).check.refusal; }

Pools::Entry Pools::decide_entry(Pool &pool, int64_t connected_ms, bool leases) {
    const bool has_primary = may_check(primary_);
    bool waits = false;
    bool accepted = false;
    bool refused = false;
    for (int node = 0; node < worker_.topology().size(); node++) {
        Subpool &subpool = pool.subpool(node);
        // If a primary is available, skip a standby to which the pool has no connection: the client cannot get an
        // unchecked connection there.
        if (node == primary_ || !may_check(node) || (has_primary && !subpool.is_connected())) {
            continue;
        }
        if (has_recent_result(subpool, connected_ms)) {
            accepted = accepted || subpool.check.result == LoginCheck::Result::accepted;
            refused = refused || subpool.check.result == LoginCheck::Result::refused;
        } else {
            const int64_t since_ms =
                subpool.check.stage == LoginCheck::Stage::none ? connected_ms : subpool.check.began_ms;
            waits = waits || worker_.now_ms() - std::min(since_ms, connected_ms) < kStandbyAwaitedMs;
        }
    }
    // Without a primary, a refusal by the standbys is not final. The client waits for the primary, which decides.
    const Entry entry = has_primary            ? decide_at_primary(pool.subpool(primary_), connected_ms, leases)
                        : refused && !accepted ? Entry::by_lease
                                               : Entry::admitted;
    return waits && entry != Entry::refused ? Entry::waits : entry;
}

Pools::Entry Pools::decide_at_primary(Subpool &subpool, int64_t connected_ms, bool leases) {
    const LoginCheck &check = subpool.check;
    if ((leases || subpool.pool->limits().any()) && !subpool.is_connected()) {
        return Entry::by_lease; // the connection that is opened for the client is the check
    }
    if (check.result == LoginCheck::Result::refused) {
        if (check.is_newer_than(connected_ms)) {
            return Entry::refused;
        }
        // The refusal is older than this client, and the role may be allowed to log in by now, so check again.
        if (worker_.now_ms() - check.began_ms >= kRefusedCheckSpacingMs) {
            begin_check(subpool);
        }
        return Entry::waits;
    }
    if (!has_recent_result(subpool, connected_ms)) {
        return Entry::waits;
    }
    return check.result == LoginCheck::Result::full ? Entry::by_lease : Entry::admitted;
}

// Whether the subpool's last result is recent enough for a client that came at `connected_ms`. Starts the next check if
// due.
bool Pools::has_recent_result(Subpool &subpool, int64_t connected_ms) {
    if (!subpool.check.is_newer_than(connected_ms - kLoginRecheckMs)) {
        begin_check(subpool);
    }
    return subpool.check.is_newer_than(connected_ms - kLoginValidMs);
}

void Pools::wake_awaiting_check() {
    for (const auto &[index, identity] : std::exchange(awaiting_check_, {})) {
        Session *waiter = session_at(index);
        if (waiter != nullptr && waiter->identity() == identity) {
            waiter->retry_wait();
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
void Pools::begin_check(Subpool &subpool) {
    if (subpool.check.stage != LoginCheck::Stage::none || !may_check(subpool.node)) {
        return;
    }
    const auto logs_in_there = [&subpool](const Subpool *other) {
        return other->node == subpool.node && other->check.stage == LoginCheck::Stage::logs_in;
    };
    NodeSnapshot snapshot;
    if (std::ranges::count_if(checking_, logs_in_there) >= kMaxConcurrentChecks ||
        !worker_.shared().read_node(subpool.node, snapshot)) {
        return;
    }
    checking_.push_back(&subpool);
    subpool.check.began_ms = worker_.now_ms();
    const Pool &pool = *subpool.pool;
    if (worker_.shared().take_place(worker_.index(), pool.row(), pool.limits(), false) != PlaceLimit::none) {
        std::string refusal; // as at a full server, the catalog decides
        append_error(
            refusal, "FATAL", "28000",
            fmt::format("role \"{}\" is not permitted to connect to database \"{}\"", pool.user(), pool.database()));
        subpool.check.failure = refusal.substr(kHeaderBytes);
        subpool.check.stage = LoginCheck::Stage::awaits_connection;
        find_connection_for_check(subpool);
        return;
    }
    subpool.check.stage = LoginCheck::Stage::logs_in;
    subpool.check.connection =
        std::make_unique<ServerConnection>(*this, *subpool.pool, ServerConnection::kNoSlot, subpool.node);
    subpool.check.connection->open(snapshot, worker_.no_settings());
}

void Pools::close_check_connection(Subpool &subpool) {
    if (subpool.check.connection != nullptr) {
        subpool.check.connection->close();
        closed_.push_back(std::move(subpool.check.connection));
        return_place(subpool.pool->row());
    }
}

void Pools::on_check_failed(Subpool &subpool, std::string_view report_body, bool unreachable) {
    subpool.check.failure = report_body;
    close_check_connection(subpool);
    const ServerReport server_error = read_report(subpool.check.failure);
    const bool lacks_resources =
        server_error.sqlstate.starts_with("53") && !has_limit_of_zero(*subpool.pool, server_error);
    if (unreachable || server_error.is_server_going_down() || lacks_resources) {
        subpool.check.stage = LoginCheck::Stage::awaits_connection;
        find_connection_for_check(subpool);
    } else {
        end_check(subpool, LoginCheck::Result::refused);
    }
}

// Runs the check over an idle connection. If all connections are in use, give_back() uses the next free one.
void Pools::find_connection_for_check(Subpool &subpool) {
    if (!subpool.is_connected()) {
        const bool full = read_report(subpool.check.failure).sqlstate == "53300";
        end_check(subpool, full ? LoginCheck::Result::full : LoginCheck::Result::accepted);
    } else if (!subpool.idle.empty()) {
        ServerConnection &server = *subpool.idle.back();
        subpool.idle.pop_back();
        read_login_rights(server);
    }
}

void Pools::read_login_rights(ServerConnection &server) {
    if (save_sequences(server, nullptr)) {
        return; // save sequence values first, as their owner may need them; give_back() then calls this again
    }
    subpool_of(server).check.stage = LoginCheck::Stage::reads_catalog;
    run_query(server, kMayLogIn, Purpose::login_right);
}

void Pools::on_login_rights(ServerConnection &server, bool may_log_in) {
    Subpool &subpool = subpool_of(server);
    if (subpool.check.stage == LoginCheck::Stage::reads_catalog) {
        end_check(subpool, may_log_in ? LoginCheck::Result::accepted : LoginCheck::Result::refused);
    }
}

// Ends the subpool's login check. Result::none means that the check is abandoned.
void Pools::end_check(Subpool &subpool, LoginCheck::Result result) {
    LoginCheck &check = subpool.check;
    close_check_connection(subpool);
    check.stage = LoginCheck::Stage::none;
    check.blocks_reads = false;
    std::erase(checking_, &subpool);
    if (result != LoginCheck::Result::none) {
        check.note(result, check.began_ms);
    }
    if (result == LoginCheck::Result::refused) {
        check.refusal = std::move(check.failure);
        for (const auto &server : slots_) {
            if (subpool.node != primary_ && server != nullptr && &subpool_of(*server) == &subpool) {
                expire(*server);
            }
        }
    }
    // Wake the waiting clients from a timer, because a check can fail at once, inside the login that started it.
    checked_.arm<&Pools::wake_awaiting_check>(worker_.loop(), std::chrono::microseconds(0), this);
}

void Pools::watch_checks(int64_t now_ms) {
    const auto limit_ms = worker_.config().connect_timeout.count();
    for (Subpool *subpool : std::vector(checking_)) {
        LoginCheck &check = subpool->check;
        const auto reads_catalog = [subpool](const auto &server) {
            return server != nullptr && &subpool_of(*server) == subpool &&
                   server->expected().owes(Purpose::login_right);
        };
        check.blocks_reads = check.blocks_reads && may_check(primary_);
        if (!may_check(subpool->node)) {
            end_check(*subpool, LoginCheck::Result::none);
        } else if (check.stage == LoginCheck::Stage::logs_in) {
            if (worker_.topology()[subpool->node].refuses_logins ||
                (limit_ms > 0 && now_ms - check.began_ms >= limit_ms)) {
                check.connection->give_up_login("server did not respond to a login check in time");
            } else {
                report_slow_login(subpool->node, check.began_ms, now_ms);
            }
        } else if (std::ranges::none_of(slots_, reads_catalog)) { // the query is not sent, or its connection is lost
            check.stage = LoginCheck::Stage::awaits_connection;
            find_connection_for_check(*subpool);
        }
    }
    if (!awaiting_check_.empty()) {
        wake_awaiting_check();
    }
}

} // namespace pgbalancer
