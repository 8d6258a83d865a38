// pool_facts.cpp: the queries that Pools sends to the primary over an idle connection. They read the catalog facts
// (CatalogFacts) and a pool's default transaction isolation.
#include "child/base/worker_state.h"
#include "child/pool/pool.h"
#include "child/server/server_connection.h"

#include <algorithm>

namespace pgbalancer {

namespace {

// The minimum time between two catalog queries, even with constant DDL. See also Database::finish_facts().
constexpr int64_t kFactsIntervalMs = 500;
constexpr int64_t kBudgetRetryMs = 100;

} // namespace

// Reads a pool's default isolation level once, if needed to route reads to standbys. Returns true if a query was sent.
bool Pools::ask_for_defaults(ServerConnection &server) {
    if (!server.pool().wants_default_isolation() || !may_ask(server.node()) ||
        server.settings()->find("default_transaction_isolation") != nullptr) {
        return false;
    }
    server.pool().ask_default_isolation(server);
    server.send_internal_query("SHOW default_transaction_isolation", Purpose::defaults);
    worker_.to_servers().flush();
    return true;
}

void Pools::use_idle_for_facts(ServerConnection &server) {
    Database &known = server.pool().known();
    if (!known.facts.loaded() && inspect_after_ddl(server)) {
        return;
    }
    // Only the primary is normally asked, because a standby's catalog may lag.
    if (known.facts_loading || !known.facts_wanted || !may_ask(server.node())) {
        return;
    }
    const uint64_t generation = known.version.facts.load(std::memory_order_acquire);
    const auto expire = worker_.config().relcache_expire.count();
    const bool outdated =
        known.facts_generation != generation || (expire > 0 && worker_.now_ms() - known.facts_ms > expire);
    if ((known.facts.loaded() && !outdated) || worker_.now_ms() < known.retry_ms) {
        return;
    }
    if (inspect_after_ddl(server)) {
        return; // the function check comes first, so loaded facts imply checked functions
    }
    if (save_numbers(server, nullptr)) {
        return; // save sequence values first: the query is slow, and their owner may use sequences elsewhere meanwhile
    }
    // Facts that have only expired stay in use, and many databases expire together, so their query is charged double.
    const int64_t cost_ms = known.cost_ms * (known.facts.loaded() && known.facts_generation == generation ? 2 : 1);
    if (known.facts_wait_for_budget() && !worker_.shared().take_catalog_time(worker_.now_ms(), cost_ms)) {
        known.retry_ms = worker_.now_ms() + kBudgetRetryMs;
        return;
    }
    if (known.facts_generation != generation) {
        known.facts.forget(); // sessions must not rely on the old facts while the new ones are read
        known.sequence_sources.forget();
    }
    known.facts_loading = true;
    known.facts_wanted = false;
    known.used = false;
    known.facts_generation = generation;
    known.asked_ms = worker_.now_ms();
    known.retry_ms = known.asked_ms + kFactsIntervalMs;
    server.send_internal_query(catalog_facts_query(), Purpose::facts);
    worker_.to_servers().flush();
}

void Pools::outdate_facts() {
    for (const auto &[name, known] : databases_) {
        known->facts_generation = UINT64_MAX;
        known->facts_wanted = true;
    }
}

// Rereads facts after relcache_expire, even if only reads are running, and after DDL if the query was postponed.
void Pools::want_outdated_facts() {
    const auto expire = worker_.config().relcache_expire.count();
    if (primary_ < 0 || bars(primary_)) {
        return;
    }
    for (const auto &[key, pool] : pools_) {
        Database &known = pool->known();
        Lane &lane = pool->lane(primary_);
        const bool expired = expire > 0 && known.used && worker_.now_ms() - known.facts_ms > expire;
        if (known.facts.loaded() ? !expired : !known.facts_wanted) {
            continue;
        }
        known.facts_wanted = true;
        if (!lane.idle.empty() && !known.facts_loading) {
            ServerConnection &server = *lane.idle.back();
            use_idle_for_facts(server);
            if (server.state() != ServerConnection::State::idle) {
                lane.idle.pop_back();
            }
        }
    }
    worker_.to_servers().flush();
}

} // namespace pgbalancer
