#include "child/pool/login_checks.h"

#include "child/base/worker_state.h"
#include "child/pool/pool.h"
#include "child/protocol/wire.h"
#include "child/server/server_connection.h"
#include "common/clock.h"

#include <algorithm>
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

LoginChecks::Admission LoginChecks::admit(Borrower &waiter, bool leases) {
    // A paused or replaced pool keeps no connection, so the client's first statement needs a new login anyway.
    if (waiter.pool()->is_plain() || waiter.pool()->is_closed() || waiter.pool()->is_replaced()) {
        return Admission::admitted;
    }
    const Admission admission = decide_admission(*waiter.pool(), waiter.waiting_since_ms(), leases);
    if (admission == Admission::waits) {
        retry_later(waiter);
    } else if (admission != Admission::refused) {
        check_standbys(*waiter.pool()); // some standbys may have been too slow to wait for
    }
    return admission;
}

ParameterSetRef LoginChecks::admit_administrator(Borrower &waiter, std::string_view user) {
    Pool &pool = *waiter.pool();
    if (!pool.routes_reads() || pool.is_paused() || pool.is_replaced() || !may_check(pools_.primary())) {
        return {};
    }
    Subpool &subpool = pool.subpool(pools_.primary());
    const LoginCheck &check = subpool.check;
    const std::string *superuser = check.reported ? check.reported->find("is_superuser") : nullptr;
    const bool is_administrator =
        (superuser != nullptr && *superuser == "on") || std::ranges::count(worker_.config().admin_users, user) > 0;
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
void LoginChecks::check_standbys(Pool &pool) {
    for (int node = 0; !pool.is_plain() && node < worker_.topology().size(); node++) {
        Subpool &subpool = pool.subpool(node);
        if (node != pools_.primary() && subpool.is_connected() && !has_recent_result(subpool, worker_.now_ms())) {
            subpool.check.blocks_reads = subpool.check.stage != LoginCheck::Stage::none && may_check(pools_.primary());
        }
    }
}

// Forgets a refusal that is older than the session, so that the session gets no connection with old default settings.
void LoginChecks::on_arrival(const Borrower &session, int64_t connected_us) {
    Subpool &subpool = session.pool()->subpool(pools_.primary());
    const int64_t connected_ms = worker_.now_ms() - (wall_now_us() - connected_us) / 1000;
    if (subpool.check.result == LoginCheck::Result::refused && !subpool.check.is_newer_than(connected_ms)) {
        subpool.check.result = LoginCheck::Result::none;
        subpool.retry_ms = 0;
    }
    check_standbys(*session.pool());
}

const std::string &LoginChecks::refusal_of(Pool &pool) const { return pool.subpool(pools_.primary()).check.refusal; }

LoginChecks::Admission LoginChecks::decide_admission(Pool &pool, int64_t connected_ms, bool leases) {
    const bool has_primary = may_check(pools_.primary());
    bool waits = false;
    bool accepted = false;
    bool refused = false;
    for (int node = 0; node < worker_.topology().size(); node++) {
        Subpool &subpool = pool.subpool(node);
        // If a primary is available, skip a standby to which the pool has no connection: the client cannot get an
        // unchecked connection there.
        if (node == pools_.primary() || !may_check(node) || (has_primary && !subpool.is_connected())) {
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
    const Admission admission = has_primary ? decide_at_primary(pool.subpool(pools_.primary()), connected_ms, leases)
                                : refused && !accepted ? Admission::by_lease
                                                       : Admission::admitted;
    return waits && admission != Admission::refused ? Admission::waits : admission;
}

LoginChecks::Admission LoginChecks::decide_at_primary(Subpool &subpool, int64_t connected_ms, bool leases) {
    const LoginCheck &check = subpool.check;
    if ((leases || subpool.pool->limits().any()) && !subpool.is_connected()) {
        return Admission::by_lease; // the connection that is opened for the client is the check
    }
    if (check.result == LoginCheck::Result::refused) {
        if (check.is_newer_than(connected_ms)) {
            return Admission::refused;
        }
        // The refusal is older than this client, and the role may be allowed to log in by now, so check again.
        if (worker_.now_ms() - check.began_ms >= kRefusedCheckSpacingMs) {
            begin_check(subpool);
        }
        return Admission::waits;
    }
    if (!has_recent_result(subpool, connected_ms)) {
        return Admission::waits;
    }
    return check.result == LoginCheck::Result::full ? Admission::by_lease : Admission::admitted;
}

// Whether the subpool's last result is recent enough for a client that came at `connected_ms`. Starts the next check if
// due.
bool LoginChecks::has_recent_result(Subpool &subpool, int64_t connected_ms) {
    if (!subpool.check.is_newer_than(connected_ms - kLoginRecheckMs)) {
        begin_check(subpool);
    }
    return subpool.check.is_newer_than(connected_ms - kLoginValidMs);
}

void LoginChecks::retry_later(const Borrower &waiter) { waiting_.push_back(waiter.id()); }

void LoginChecks::retry_logins() {
    if (std::exchange(has_ended_check_, false)) {
        pools_.replacements().expire_aged(worker_.now_ms());
    }
    for (const SessionId id : std::exchange(waiting_, {})) {
        if (Borrower *waiter = pools_.borrowers().find(id)) {
            waiter->retry_wait();
        }
    }
    pools_.flush_output();
}

// -- The checks.

// Whether a login check may run on the node. It may during a pause, because clients still log in then.
bool LoginChecks::may_check(int node) const {
    const bool held = pools_.hold().has(kNodeHolds & ~uint64_t{kHoldPause | kHoldUpgrade});
    return pools_.serves(node) && (node != pools_.primary() || (worker_.topology().has_primary() && !held));
}

// Does nothing if the check cannot begin now. The caller tries again at the next tick.
void LoginChecks::begin_check(Subpool &subpool, bool must_log_in) {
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
    subpool.check.has_place = places_.take(subpool.check.taker, pool.place_keys(-1, subpool.node), pool.limits(),
                                           worker_.now_ms()) == PlaceLimit::none;
    subpool.check.tries_login = subpool.check.has_place || must_log_in;
    if (!subpool.check.tries_login) {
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
        std::make_unique<ServerConnection>(pools_, *subpool.pool, ServerConnection::kNoSlot, subpool.node);
    subpool.check.connection->open(snapshot, worker_.no_settings());
}

void LoginChecks::close_check_connection(Subpool &subpool) {
    if (subpool.check.connection != nullptr) {
        subpool.check.connection->close();
        slots_.free_later(std::move(subpool.check.connection));
    }
    if (std::exchange(subpool.check.has_place, false)) {
        places_.release({.taker = &subpool.check.taker}, worker_.now_ms());
    }
}

void LoginChecks::on_check_failed(Subpool &subpool, std::string_view report_body, bool unreachable) {
    subpool.check.failure = report_body;
    close_check_connection(subpool);
    const ServerReport server_error = read_report(subpool.check.failure);
    const bool lacks_resources = server_error.sqlstate == "53300"
                                     ? subpool.pool->server_limit_in(server_error, worker_.shared()) != PlaceLimit::none
                                     : server_error.sqlstate.starts_with("53");
    if (unreachable || server_error.is_server_going_down() || lacks_resources) {
        subpool.check.stage = LoginCheck::Stage::awaits_connection;
        find_connection_for_check(subpool);
    } else {
        end_check(subpool, LoginCheck::Result::refused);
    }
}

// Runs the check over an idle connection. If all connections are in use, give_back() uses the next free one.
void LoginChecks::find_connection_for_check(Subpool &subpool) {
    if (!subpool.is_connected()) {
        const bool full = read_report(subpool.check.failure).sqlstate == "53300";
        end_check(subpool, full ? LoginCheck::Result::full : LoginCheck::Result::accepted);
    } else if (!subpool.idle.empty()) {
        read_login_rights(subpool.take_last_idle());
    } else { // a connection of listeners may never become free
        for (ServerConnection *server : slots_) {
            if (&subpool_of(*server) == &subpool && pools_.borrowers().interrupt_listeners(*server)) {
                ask_for_login_rights(*server);
                return;
            }
        }
    }
}

void LoginChecks::read_login_rights(ServerConnection &server) {
    if (pools_.save_sequences(server)) {
        return; // save sequence values first, as their owner may need them; give_back() then calls this again
    }
    ask_for_login_rights(server);
}

void LoginChecks::ask_for_login_rights(ServerConnection &server) {
    Subpool &subpool = subpool_of(server);
    subpool.check.stage = LoginCheck::Stage::reads_catalog;
    server.submit({.sql = kMayLogIn}, [this, &server, &subpool](OwnAnswer &answer) {
        if (subpool.check.stage == LoginCheck::Stage::reads_catalog && answer.is_lost) {
            subpool.check.stage = LoginCheck::Stage::awaits_connection;
        } else if (subpool.check.stage == LoginCheck::Stage::reads_catalog) {
            // A role that cannot read the catalog still counts as allowed to log in.
            end_check(subpool, answer.value() != "f" ? LoginCheck::Result::accepted : LoginCheck::Result::refused);
        }
        if (server.session() != nullptr) { // see interrupt_listeners()
            server.session()->resume_after_query();
        } else if (!server.is_shared()) {
            server.return_to_pool();
        }
    });
}

// Ends the subpool's login check. Result::none means that the check is abandoned.
void LoginChecks::end_check(Subpool &subpool, LoginCheck::Result result) {
    LoginCheck &check = subpool.check;
    close_check_connection(subpool);
    check.stage = LoginCheck::Stage::none;
    check.blocks_reads = false;
    std::erase(checking_, &subpool);
    if (result != LoginCheck::Result::none) {
        check.note(result, check.began_ms, check.tries_login);
    }
    if (result == LoginCheck::Result::refused) {
        check.refusal = std::move(check.failure);
        for (ServerConnection *server : slots_) {
            if (subpool.node != pools_.primary() && &subpool_of(*server) == &subpool) {
                pools_.replacements().expire(*server);
            }
        }
    }
    has_ended_check_ = true;
}

void LoginChecks::tick(int64_t now_ms) {
    const auto limit_ms = worker_.config().connect_timeout.count();
    for (Subpool *subpool : std::vector(checking_)) {
        LoginCheck &check = subpool->check;
        check.blocks_reads = check.blocks_reads && may_check(pools_.primary());
        if (!may_check(subpool->node)) {
            end_check(*subpool, LoginCheck::Result::none);
        } else if (check.stage == LoginCheck::Stage::logs_in) {
            if (worker_.topology()[subpool->node].refuses_logins ||
                (limit_ms > 0 && now_ms - check.began_ms >= limit_ms)) {
                check.connection->give_up_login("server did not respond to a login check in time");
            } else {
                pools_.watch_login(*check.connection);
            }
        } else if (check.stage == LoginCheck::Stage::awaits_connection) {
            find_connection_for_check(*subpool);
        }
    }
    if (!waiting_.empty()) {
        retry_logins();
    }
}

void LoginChecks::close_all() {
    for (Subpool *subpool : std::exchange(checking_, {})) {
        close_check_connection(*subpool);
        subpool->check.stage = LoginCheck::Stage::none;
    }
}

} // namespace pgbalancer
