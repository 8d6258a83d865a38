// citus.h: keeps Citus's record of its coordinator right when the primary changes.
//
// In each database, Citus stores the coordinator's address in pg_dist_node: the *entry*. The coordinator and the
// workers connect there, for example to write to a reference table. A promotion does not change the entry.
//
// A failover or switchover rewrites the entries before it releases the clients, but only for a limited time. A *round*
// then does the same without that limit, and ends the former coordinator's prepared transactions. A round also runs
// when pgbalancer starts, and when another tool has promoted a standby. It stores nothing, and may be interrupted at
// any point. Without Citus, no database is visited.
#pragma once

#include "common/result.h"
#include "config/config.h"
#include "failover/conditions.h"
#include "failover/operation.h"
#include "pgclient/connection.h"
#include "pgclient/conninfo.h"

#include <cstdint>
#include <functional>
#include <optional>
#include <span>
#include <string>
#include <string_view>

namespace pgbalancer {

// ---- decisions/citus_policy.cpp ----

inline constexpr std::string_view kCitusCondition = "citus_secondary_nodes";

// By the server's answers to the conditions: whether it has loaded Citus, and whether Citus reads the workers'
// standbys.
bool has_citus(const Answers &answers);
bool reads_citus_secondaries(const Answers &answers);

// Lists the databases that may have an entry. Those in use come first.
extern const char *const kCitusDatabasesQuery;

struct CoordinatorEntry {
    int id = 0;               // pg_dist_node.nodeid
    ServerAddress address;    // nodename and nodeport
    uint16_t server_port = 0; // the port on which the queried server listens
};
// Reads the entry with `query`, which runs a statement in one database. Returns nullopt if the database has no Citus or
// no entry, or if the server is a worker.
Result<std::optional<CoordinatorEntry>> read_coordinator_entry(const std::function<Result<Rows>(const char *)> &query);

enum class EntryState : uint8_t {
    current,  // the entry names the primary
    outdated, // it names another node
    foreign,  // it names no node, so it may follow the primary by itself, as a virtual address does
};
// `addresses` has the numeric address of each node's host, or an empty text.
EntryState classify_entry(const CoordinatorEntry &entry, const Config &config, std::span<const std::string> addresses,
                          int primary);
// Returns the address that replaces an outdated entry. Fails if the workers could not reach the primary there.
Result<ServerAddress> coordinator_address(const CoordinatorEntry &entry, const BackendConfig &primary);

// Returns the statement that rewrites the entry on the coordinator and on all workers.
std::string set_coordinator_statement(const ServerAddress &address);
// These tell an operator about an entry that cannot be read, or is outdated or foreign, and give that statement.
std::string describe_unread_entry(const Error &error, std::string_view database, const BackendConfig &primary);
std::string describe_entry(const CoordinatorEntry &entry, EntryState state, std::string_view database,
                           const BackendConfig &primary);

// ---- operations/citus_coordinator.cpp ----

// Runs one round, and blocks. `context.operation.node` is the primary. Returns false if the round must be repeated.
// If `has_failed` before, errors are not logged as warnings again.
bool run_citus_round(OperationContext context, bool has_failed);

} // namespace pgbalancer
