// node_report.h: everything that shared memory knows about a node, for the reports that show nodes: the REST APIs,
// SHOW POOL_NODES and `pgbalancer ctl nodes`. They take a node's status, role and lag from here, so that they agree.
//
// Works in any process, and only reads. Nothing blocks or fails: a slot that was never written, or is being written,
// keeps its defaults, which mean "unknown".
#pragma once

#include "shm/shared_state.h"

#include <array>
#include <cstdint>
#include <optional>
#include <string>
#include <vector>

namespace pgbalancer {

inline bool is_leased(ConnectionState state) {
    return state == ConnectionState::active || state == ConnectionState::pinned;
}

// The counters of one node, summed over all workers.
struct NodeTotals {
    std::array<uint64_t, kRouteReasonSlots> routed{};
    uint64_t selects = 0;
    uint64_t inserts = 0;
    uint64_t updates = 0;
    uint64_t deletes = 0;
    uint64_t ddl = 0;
    uint64_t others = 0;
    uint64_t errors = 0;
    std::array<uint64_t, kDurationBoundsMs.size() + 1> durations{}; // see DurationsShm
    uint64_t duration_ms = 0;                                       // sum of all durations
    uint64_t openings = 0; // server connections opened; `closings` counts those closed
    uint64_t closings = 0;
    uint64_t waiting = 0; // clients that wait for a connection to the node

    uint64_t writes() const { return inserts + updates + deletes + ddl; }
    uint64_t queries() const { return selects + writes() + others; }
    uint64_t timed() const;
    NodeTotals &operator+=(const NodeTotals &other);
};

struct ConnectionCounts {
    uint64_t active = 0;
    uint64_t idle = 0;
    uint64_t total = 0; // includes connections that are being opened or closed
};

struct NodeReport {
    int index = -1;        // in the node table
    NodeSnapshot snapshot; // the supervisor's decision: status, role and weight
    NodeObservation seen;  // the result of the last health check
    NodePosition position;
    NodeDetails details;
    NodeLogins logins;
    bool is_primary = false; // the node has the primary's place; see is_standby_leader()
    bool is_in_standby_cluster = false;
    uint64_t detaches = 0;
    uint64_t attaches = 0;

    // Replication lag behind the current primary: 0 for the primary itself, nullopt if unknown.
    std::optional<uint64_t> lag_bytes;
    std::optional<int64_t> lag_us;
    std::optional<int64_t> staleness_us; // an upper bound for how far the node's data is out of date

    // In a standby cluster, the lag behind the other site's primary; the fields above then refer to the standby leader.
    // While that primary does not answer, the time grows and the bytes count only what it had shown.
    std::optional<uint64_t> site_lag_bytes;
    std::optional<int64_t> site_lag_us;

    // Only read_node_reports() fills these two, because they are summed over all workers.
    NodeTotals totals;
    ConnectionCounts connections;

    bool is_up() const { return snapshot.status == NodeStatus::up; }
    bool is_standby_leader() const { return is_primary && snapshot.standby_leader; }
    bool takes_writes() const { return is_primary && !snapshot.standby_leader; }
    // The lag that reports show: behind the primary that takes the writes, wherever that is.
    std::optional<uint64_t> shown_lag_bytes() const { return is_in_standby_cluster ? site_lag_bytes : lag_bytes; }
    std::optional<int64_t> shown_lag_us() const { return is_in_standby_cluster ? site_lag_us : lag_us; }
    // Says that the node serves no reads because of standby_cluster_max_lag, or returns "".
    std::string site_lag_remark() const;
    // Whether the server responded to the last health check, even if pgbalancer does not use the node.
    bool responds() const { return seen.outcome == CheckOutcome::answered || seen.outcome == CheckOutcome::alive; }
    FunctionSet refused_functions() const { return seen.refused | position.refused; }
    // Returns a remark if several standbys answer at the node's address, or else an empty string.
    std::string servers_remark() const;
    bool is_confirmed_standby() const { return snapshot.role == NodeRole::standby && !snapshot.unconfirmed; }
};

// The role for people and programs: "primary", "standby_leader", "standby" or "unknown".
std::string_view role_name(const NodeSnapshot &node);

// Reports the node at that index, without `totals` and `connections`.
NodeReport read_node_report(const SharedState &shared, int index);
// Reports all current nodes. Skips nodes that a reload has removed, although they stay in the node table.
std::vector<NodeReport> read_node_reports(const SharedState &shared);

// Says why a standby cluster does not follow the other site, or returns "". The text names no user.
std::string site_link_problem(const SharedState &shared);

// The clients of a pool that wait outside its queue: for a standby, or on their own connection for the end of a hold.
uint64_t held_clients_of(const SharedState &shared, int row);
// Those clients and the queued ones.
uint64_t waiting_clients_of(const SharedState &shared, int row);

// Returns the index in the node table of the node with number `id` (N of backend_*N), or -1 if there is none.
int index_of_node(const SharedState &shared, NodeNumber id);
// Returns the number (N of backend_*N) of the node at that index, or kNoNodeNumber if there is none.
NodeNumber id_of_node(const SharedState &shared, int index);

// Returns true while a recovery or a switchover makes the node with this index a standby.
bool is_becoming_standby(const SharedState &shared, int index);

} // namespace pgbalancer
