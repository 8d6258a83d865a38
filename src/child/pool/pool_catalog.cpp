// pool_catalog.cpp: checking and reading a database's catalog on one of the pool's server connections, and what a new
// snapshot means for the other connections. Database (../state/database.h) decides when to check and to read.
#include "child/base/worker_state.h"
#include "child/pool/pool.h"
#include "child/server/server_connection.h"
#include "common/clock.h"
#include "common/log.h"
#include "common/text.h"

#include <algorithm>
#include <chrono>
#include <utility>

namespace pgbalancer {

namespace {

constexpr std::chrono::milliseconds kCheckPollTime{2};
constexpr int64_t kLastingMs = 500;
constexpr int64_t kTolerableDelayUs = 100'000;
constexpr int64_t kLoginPatienceMs = 500;

bool is_lock_timeout(const Error &error) { return error.sqlstate == "55P03"; }

// Returns a hash of the parameters that a snapshot depends on.
uint64_t snapshot_rules(const Config &config) {
    uint64_t hash = 0;
    for (const std::string &expression : config.stateless_function_list) {
        hash = hash * 31 + SharedState::name_key(expression);
    }
    return hash;
}

FunctionFilter name_filter(const std::vector<std::string> &expressions) {
    // Shared, because std::function must be able to copy it.
    const auto patterns = std::make_shared<const PatternList>(expressions, Pattern::Case::matters);
    return [patterns](std::string_view name) { return patterns->matches(name); };
}

} // namespace

void Pools::take_catalog_news(Database &known) {
    const std::string implicit_function(known.facts.implicit_function());
    const bool had_too_many = known.too_many_settings;
    const Database::News news = known.follow(snapshot_rules(worker_.config()));
    if (news.noticed) { // the snapshot comes late if the catalog is locked
        for_each_connection([&known](ServerConnection &server) {
            if (&server.pool().database_state() == &known && server.was_leased()) {
                server.inspection().may_have_unknown_settings = true;
                server.reset_before_next_lease();
            }
        });
    }
    if (news.renew) {
        renew_after_change(known, news);
    }
    if (const std::string_view now = known.facts.implicit_function(); !now.empty() && now != implicit_function) {
        log_at(LogLevel::warning,
               "database {}: all statements run on the primary, because a cast or operator for builtin types calls the "
               "volatile function {}",
               known.name(), visible(now));
    }
    if (known.too_many_settings && !had_too_many) {
        log_at(LogLevel::warning,
               "database {}: functions set more than {} custom settings; sessions that call a function are pinned",
               known.name(), known.custom_settings.size());
    }
}

// Renews the connections to one database, on which changed functions may have run without a probe. Each connection gets
// DISCARD ALL before its next lease, and is closed once a login check succeeds. It is not closed sooner: after a
// password change no new connection could be opened, and open sessions would be disconnected.
void Pools::renew_after_change(const Database &known, const Database::News &news) {
    log_at(LogLevel::debug, "database {}: functions have changed; renewing server connections", known.name());
    for (ServerConnection *server : slots_) {
        if (&server->pool().database_state() != &known || server->is_opening()) {
            continue;
        }
        Inspection &inspection = server->inspection();
        inspection.discard_due = true;
        inspection.next_ms = 0;
        inspection.replace_ms = std::min(inspection.replace_ms, worker_.now_ms());
        if (server->connection_settings().has_login_settings() && !server->keeps_locks()) {
            server->mark_stale(); // DISCARD ALL would remove the login trigger's settings
        }
        if (news.bypassed && inspection.may_have_unknown_settings && server->idle_since_ms() >= news.after_ms) {
            server->connection_settings().distrust_settings_after(news.probed_settings);
        }
    }
}

void Pools::outdate_facts() {
    for (const auto &[name, known] : pools_.databases()) {
        known->version.note_unknown_change(monotonic_now_us());
    }
}

void Pools::read_catalog(ServerConnection &server, OwnReceiver receiver) {
    // Shared by the two callbacks.
    const auto reader = std::make_shared<CatalogReader>(server.pool().database_state().qualified_name(),
                                                        name_filter(worker_.config().stateless_function_list));
    const int64_t sent_us = monotonic_now_us() + 1; // the query covers DDL of this very microsecond
    const auto on_row = [reader](std::string_view body) { return add_catalog_row(*reader, body); };
    server.submit({.sql = catalog_query(), .purpose = Purpose::probe, .on_row = on_row},
                  [this, &server, reader, sent_us, receiver = std::move(receiver)](OwnAnswer &answer) {
                      on_catalog_read(server, answer, *reader, sent_us);
                      receiver(answer);
                  });
}

// Reads the catalog on a free connection if that is due. Only the primary is normally asked: a standby's catalog may
// lag.
void Pools::use_idle_for_facts(ServerConnection &server) {
    Database &known = server.pool().database_state();
    follow_catalog(known);
    if (!known.wants_read() || !may_query_catalog_on(server) ||
        !server.pool().refusals().allow_query(worker_.now_ms()) || !known.start_wanted_read(worker_.now_ms())) {
        return;
    }
    // Save sequence values first: the query is slow, and their owner may use sequences elsewhere meanwhile.
    if (save_sequences(server)) {
        known.postpone_read();
    } else {
        read_catalog(server, [&server](OwnAnswer &) { server.return_to_pool(); });
    }
}

void Pools::await_snapshot(ServerConnection &server, OwnReceiver receiver) {
    if (server.pool().database_state().start_read(worker_.now_ms())) {
        read_catalog(server, std::move(receiver));
    } else {
        server.rest(Purpose::probe, std::move(receiver));
    }
}

void Pools::on_catalog_read(ServerConnection &server, const OwnAnswer &answer, CatalogReader &reader, int64_t sent_us) {
    Database &known = server.pool().database_state();
    // A session may have taken a role with fewer rights, so its failure begins no refusal.
    const bool counts = server.session() == nullptr || server.pool().refusals().any();
    const bool is_refused =
        counts && note_outcome(server, answer.is_lost ? Refusable::digest : Refusable::catalog, answer.error);
    if (answer.error) {
        using enum Database::ReadFailure;
        const auto failure = answer.is_lost ? none : is_lock_timeout(*answer.error) ? locked : other;
        known.abandon_read(worker_.now_ms(), failure);
        if (!is_refused && failure == other) {
            log_at(LogLevel::warning, "database {}: could not read the system catalogs for routing: {}", known.name(),
                   answer.error->message);
        }
        return;
    }
    CatalogSnapshot snapshot = reader.finish();
    snapshot.read_us = sent_us;
    follow_catalog(known); // the new snapshot is compared with the newest one
    known.finish_read(std::move(snapshot), snapshot_rules(worker_.config()), worker_.now_ms());
    follow_catalog(known);
}

// -- The check.

// Returns the primary's subpool if one of its idle connections should run the check in place of this one. A standby
// shows DDL late, but its reads must not depend on a primary that is busy or does not answer.
Subpool *Pools::subpool_for_check(ServerConnection &server) {
    if (may_query_catalog_on(server) || primary_ < 0 || server.pool().database_state().awaits_primary()) {
        return nullptr;
    }
    Subpool &primary = server.pool().subpool(primary_);
    return primary.idle.empty() || is_held(primary) ? nullptr : &primary;
}

// Opens a connection to the primary if this standby lags too far to show DDL in time. Returns true while the check
// waits for that connection, which runs it as any new connection does.
bool Pools::opens_primary_for_check(ServerConnection &server) {
    const Topology &nodes = worker_.topology();
    if (may_query_catalog_on(server) || !nodes.has_primary() || nodes[server.node()].delay_us < kTolerableDelayUs) {
        return false;
    }
    Subpool &primary = server.pool().subpool(primary_);
    const Database &known = server.pool().database_state();
    const int64_t now_ms = worker_.now_ms();
    if (now_ms >= known.check_due_ms(true, worker_.config().relcache_expire.count()) && !known.awaits_primary() &&
        now_ms - primary.opened_for_check_ms >= Database::kCheckGraceMs && primary.opening == 0 &&
        primary.waiters.empty() && could_open(primary)) {
        primary.opened_for_check_ms = now_ms;
        open_spare(primary, server.pool().limits());
    }
    return primary.opening + primary.inspecting > 0 && now_ms - primary.opened_for_check_ms < kLoginPatienceMs;
}

// Starts the check if it is due, for a free connection that is in no idle list. Returns true if the connection cannot
// be lent now. Expired facts make it wait for the check. If no check can confirm them, all statements become unknown.
bool Pools::confirm_facts(ServerConnection &server, int64_t &due_ms) {
    Database &known = server.pool().database_state();
    const uint64_t stamp = known.facts.stamp();
    const int64_t now_ms = worker_.now_ms();
    Subpool *other = subpool_for_check(server);
    const bool awaits_login = other == nullptr && opens_primary_for_check(server);
    const bool primary = other != nullptr || awaits_login || may_query_catalog_on(server);
    due_ms = known.check_due_ms(primary, worker_.config().relcache_expire.count());
    if (now_ms >= due_ms && !awaits_login && server.pool().refusals().allow_query(now_ms) &&
        known.start_check(primary, now_ms)) {
        send_check(other != nullptr ? other->take_last_idle() : server);
        if (other == nullptr) {
            return true;
        }
    }
    const bool has_expired = now_ms >= due_ms + Database::kCheckGraceMs;
    if (!has_expired || known.is_expired()) {
        known.set_expired(has_expired);
        return false;
    }
    if (!awaits_login && !known.is_being_checked(now_ms)) {
        known.set_expired(true);
    }
    subpool_of(server).inspecting++;
    server.rest(
        Purpose::own, [this, &server, stamp](OwnAnswer &answer) { end_check(server, stamp, answer.is_lost); },
        kCheckPollTime);
    return true;
}

// Planning takes most of a small catalog's check, so it is prepared on a connection that is likely to last.
void Pools::send_check(ServerConnection &server) {
    Database &known = server.pool().database_state();
    OwnRequest request;
    if (worker_.now_ms() - server.opened_ms() >= kLastingMs && known.facts.loaded() &&
        !known.facts.snapshot().restricts_set_config && !server.pool().is_behind_pooler()) {
        for (const std::string_view sql : catalog_digest_batch()) {
            request.batch.push_back({worker_.own_statement(sql)});
        }
    } else {
        request.sql = catalog_digest_query();
    }
    subpool_of(server).inspecting++;
    server.submit(std::move(request), [this, &server, &known, stamp = known.facts.stamp(), sent_ms = worker_.now_ms(),
                                       primary = may_query_catalog_on(server)](OwnAnswer &answer) {
        const ProbeResult found = answer.read_probe();
        // A pooler's console refuses with a fatal error, so a lost connection counts too.
        if (!note_outcome(server, Refusable::digest, answer.error) && answer.error && !answer.is_lost) {
            log_at(is_lock_timeout(*answer.error) ? LogLevel::debug : LogLevel::warning,
                   "{}, database {}: could not check whether the system catalogs have changed: {}",
                   server.server_name(), known.name(), answer.error->message);
        }
        if (answer.is_lost) {
            known.abandon_check(primary);
        } else {
            follow_catalog(known);
            known.take_check(primary, sent_ms, worker_.now_ms(), answer.error ? nullptr : &found.catalog);
        }
        end_check(server, stamp, answer.is_lost);
    });
}

// Returns a connection that has run the check, or waited for it. `stamp` is that of the facts before. If they have
// changed, the reads that wait for a standby choose their node again.
void Pools::end_check(ServerConnection &server, uint64_t stamp, bool is_lost) {
    Subpool &subpool = subpool_of(server);
    subpool.inspecting--;
    if (is_lost) {
        return;
    }
    Database &known = server.pool().database_state();
    follow_catalog(known);
    std::vector<Borrower *> reads;
    if (known.facts.stamp() != stamp) {
        reads = take_waiters([&](const Subpool &its) {
            return &its.pool->database_state() == &known && its.pool->routes_reads() && !is_primary(its);
        });
    }
    server.end_inspection();
    give_back(server);
    reroute(reads);
    open_for(subpool);
}

// Follows the other workers, and reads the outdated catalogs of databases in use, even if only reads are running.
void Pools::watch_catalogs(int64_t now_ms) {
    for (const auto &[key, pool] : pools_) {
        Database &known = pool->database_state();
        follow_catalog(known);
        pool->refusals_.tick(now_ms);
        if (pool->has_sessions() || known.is_used()) {
            read_catalog_if_due(*pool);
            ask_lagging_leader(*pool);
        }
    }
}

// No session uses a standby leader that exceeds standby_cluster_max_lag. But reads go to the other nodes only after the
// pool's own queries, which follow when a connection to the leader becomes free.
void Pools::ask_lagging_leader(Pool &pool) {
    const Topology &nodes = worker_.topology();
    if (!nodes.has_primary() || !nodes[primary_].exceeds_site_lag || !nodes.any_standby() || is_held(primary_) ||
        !pool.routes_reads() || !(pool.wants_defaults() || pool.database_state().wants_read())) {
        return;
    }
    if (Subpool &leader = pool.subpool(primary_); !leader.idle.empty()) {
        give_back(leader.take_last_idle());
    } else if (leader.open == 0 && could_open(leader)) {
        open_spare(leader, pool.limits());
    }
}

bool Pools::read_catalog_if_due(Pool &pool) {
    Subpool &subpool = pool.subpool(primary_);
    if (!pool.database_state().wants_read() || subpool.node == -1 || is_held(subpool) || subpool.idle.empty()) {
        return false;
    }
    ServerConnection &server = *subpool.idle.back();
    use_idle_for_facts(server);
    if (server.is_idle()) {
        return false;
    }
    subpool.idle.pop_back();
    return true;
}

} // namespace pgbalancer
