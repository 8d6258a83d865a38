// names.h: the display names of values in shared memory, used in SHOW, in reports and in the REST API.
#pragma once

#include "common/network.h"
#include "shm/layout.h"

#include <cstddef>
#include <cstdint>
#include <iterator>
#include <string>
#include <string_view>

namespace pgbalancer {

constexpr std::string_view name_of(NodeStatus status) {
    switch (status) {
    case NodeStatus::connecting: return "connecting";
    case NodeStatus::up: return "up";
    case NodeStatus::starting: return "starting";
    case NodeStatus::down: return "down";
    case NodeStatus::draining: return "draining";
    case NodeStatus::detached: return "detached";
    case NodeStatus::quarantined: return "quarantined";
    case NodeStatus::removed: return "removed";
    }
    return {};
}

constexpr std::string_view name_of(NodeRole role) {
    switch (role) {
    case NodeRole::unknown: return "unknown";
    case NodeRole::primary: return "primary";
    case NodeRole::standby: return "standby";
    }
    return {};
}

// Returns "db1:5432", "[::1]:5432" or, for a socket directory, "/run/postgresql:5432".
inline std::string address_of(const NodeSnapshot &node) { return host_and_port(node.hostname.view(), node.port); }

constexpr std::string_view warning_of(SynchronousWarning doubt) {
    switch (doubt) {
    case SynchronousWarning::none: break;
    case SynchronousWarning::unknown_standbys:
        return "a failover may lose acknowledged commits: the application_name of a synchronous standby matches no "
               "backend_application_nameN, or is used twice";
    }
    return {};
}

inline constexpr std::string_view kMaintenanceMeaning =
    "pgbalancer does not fail over automatically; only an operator can promote a standby";

// Returns the parameter that sets the user for this purpose.
constexpr std::string_view name_of(LoginPurpose purpose) {
    switch (purpose) {
    case LoginPurpose::health: return "health_check_user";
    case LoginPurpose::positions: return "sr_check_user";
    case LoginPurpose::operations: return "cluster_admin_user";
    case LoginPurpose::passwords: return "auth_user";
    }
    return {};
}

constexpr std::string_view name_of(ConnectionState state) {
    switch (state) {
    case ConnectionState::unused: return "unused";
    case ConnectionState::connecting: return "connecting";
    case ConnectionState::idle: return "idle";
    case ConnectionState::active: return "active";
    case ConnectionState::pinned: return "pinned";
    case ConnectionState::closing: return "closing";
    }
    return {};
}

// The state of the session that has leased a connection, as in the list of sessions. The connection's own state is
// "active" for a whole transaction.
constexpr std::string_view session_state_of(const ConnectionLease &lease, const ConnectionUse &use) {
    const bool is_pinned = lease.state == ConnectionState::pinned;
    return use.is_running ? "active" : use.in_transaction ? "idle_in_transaction" : is_pinned ? "pinned" : "active";
}

constexpr std::string_view name_of(OperationKind kind) {
    switch (kind) {
    case OperationKind::failover: return "failover";
    case OperationKind::switchover: return "switchover";
    case OperationKind::recovery: return "recovery";
    case OperationKind::restart: return "restart";
    case OperationKind::takeover: return "takeover";
    case OperationKind::follow: return "follow";
    }
    return {};
}

constexpr std::string_view name_of(OperationState state) {
    switch (state) {
    case OperationState::running: return "running";
    case OperationState::succeeded: return "succeeded";
    case OperationState::failed: return "failed";
    }
    return {};
}

constexpr std::string_view name_of(EventType type) {
    switch (type) {
    case EventType::started: return "started";
    case EventType::node_status: return "node_status";
    case EventType::node_role: return "node_role";
    case EventType::primary_changed: return "primary_changed";
    case EventType::worker_died: return "worker_died";
    case EventType::reloaded: return "reloaded";
    case EventType::node_weight: return "node_weight";
    case EventType::failover: return "failover";
    case EventType::switchover: return "switchover";
    case EventType::recovery: return "recovery";
    case EventType::paused: return "paused";
    case EventType::resumed: return "resumed";
    case EventType::configured: return "configured";
    case EventType::maintenance_began: return "maintenance_began";
    case EventType::maintenance_ended: return "maintenance_ended";
    case EventType::restart: return "restart";
    case EventType::schedule: return "schedule";
    case EventType::leader_changed: return "leader_changed";
    case EventType::commits_given_up: return "commits_given_up";
    case EventType::clients_wait: return "clients_wait";
    case EventType::problem: return "problem";
    case EventType::takeover: return "takeover";
    case EventType::follow: return "follow";
    }
    return {};
}

constexpr std::string_view name_of(WaitCause cause) {
    switch (cause) {
    case WaitCause::lock_holder: return "lock_holder";
    case WaitCause::slow_statements: return "slow_statements";
    case WaitCause::pinned_sessions: return "pinned_sessions";
    case WaitCause::greedy_user: return "greedy_user";
    case WaitCause::pool_too_small: return "pool_too_small";
    case WaitCause::server_full: return "server_full";
    case WaitCause::no_primary: return "no_primary";
    case WaitCause::paused: return "paused";
    case WaitCause::no_answer: return "no_answer";
    case WaitCause::server_errors: return "server_errors";
    case WaitCause::failing_statements: return "failing_statements";
    case WaitCause::open_transactions: return "open_transactions";
    case WaitCause::interruption: return "interruption";
    case WaitCause::former_primary: return "former_primary";
    case WaitCause::standby_lag: return "standby_lag";
    case WaitCause::waiting_commits: return "waiting_commits";
    case WaitCause::refused_logins: return "refused_logins";
    case WaitCause::changed_load: return "changed_load";
    case WaitCause::long_statements: return "long_statements";
    case WaitCause::failed_logins: return "failed_logins";
    case WaitCause::replication_slots: return "replication_slots";
    case WaitCause::failing_archiver: return "failing_archiver";
    case WaitCause::wraparound: return "wraparound";
    }
    return {};
}

// Why a statement went to its node. Counted per node; shown by SHOW POOL_ROUTES and EXPLAIN ROUTE. The order is that of
// the counters in shared memory.
enum class RouteReason : uint8_t {
    // The node was chosen among those that may serve the statement
    balanced,
    hint,       // a hint in a comment before the statement chose the node
    preference, // a redirect preference list chose the node
    lower_lag,  // prefer_lower_delay_standby: the first choice lags too much, and this standby lags least

    // The primary, because of the statement
    write,
    session,       // SET, LISTEN, DECLARE …: uses the session's or the transaction's state
    transaction,   // BEGIN, COMMIT, SAVEPOINT …
    unreadable,    // the parser refuses the text, or the text is too long to parse
    locks,         // FOR UPDATE/SHARE, LOCK
    volatile_call, // a function that is volatile, or not known to be harmless
    node_bound,    // reads data specific to the node or server process, temporary or unlogged relations, sequences
    not_shown,     // SHOW of a setting that may differ between nodes
    pattern,       // primary_routing_query_pattern_list
    function_list, // read_only_function_list, write_function_list
    facts_unknown, // the catalog facts for the statement have not been loaded yet
    refused,       // a standby has refused this statement before
    batch,         // the batch is too long, or the client asks for replies before its end

    // The primary, because of the session
    pinned,             // the session is pinned to its server connection
    session_mode,       // pool_mode is session
    in_transaction,     // the session has an open transaction on the primary
    isolation,          // REPEATABLE READ, SERIALIZABLE, READ WRITE
    now_in_transaction, // in a transaction, now() and the like show the transaction's start time
    wrote,              // the session has written (disable_load_balance_on_write)

    // The primary, because of the nodes
    single,   // there is no standby
    off,      // load_balance_mode is off
    stale,    // no standby is known to have replayed the changes that the session must see
    lagging,  // the standbys exceed delay_threshold or delay_threshold_by_time, or their replay waits for a lock
    unusable, // no standby that may be chosen is up, or all have weight 0
    retried,  // the statement failed on a standby and is run again
    ticket,   // no standby is known to have replayed up to pgbalancer.ticket
    conflict, // the read may be long, and the standbys lack hot_standby_feedback
};

inline constexpr size_t kRouteReasons = static_cast<size_t>(RouteReason::conflict) + 1;
static_assert(kRouteReasons <= kRouteReasonSlots);

// Returns the reason's unique display text: lower-case words separated by spaces.
[[nodiscard]] inline std::string_view route_reason_text(RouteReason reason) {
    // clang-format off
    static constexpr std::string_view kTexts[] = { // grouped as in RouteReason
        "balanced", "hint", "preference list", "lower lag",
        "write", "session state", "transaction control", "unreadable", "locks", "volatile function", "node-bound",
        "node-bound setting", "query pattern", "function list", "catalog unknown", "refused by a standby", "batch",
        "pinned", "session mode", "in transaction", "isolation level", "now() in transaction", "wrote before",
        "no standby", "load balancing off", "read your writes", "delayed", "none eligible", "retried", "ticket",
        "recovery conflict"};
    // clang-format on
    static_assert(std::size(kTexts) == kRouteReasons);
    return kTexts[static_cast<size_t>(reason)];
}

} // namespace pgbalancer
