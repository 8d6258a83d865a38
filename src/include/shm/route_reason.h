// route_reason.h: why a statement went to its node. Counted per node; shown by SHOW POOL_ROUTES and EXPLAIN ROUTE.
//
// Pure data. The order is that of the counters in shared memory.
#pragma once

#include "shm/layout.h"

#include <cstddef>
#include <cstdint>
#include <string_view>

namespace pgbalancer {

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
    lagging,  // the standbys exceed delay_threshold or delay_threshold_by_time
    unusable, // no standby that may be chosen is up, or all have weight 0
    retried,  // the statement failed on a standby and is run again
    ticket,   // no standby is known to have replayed up to pgbalancer.ticket
};

inline constexpr size_t kRouteReasons = static_cast<size_t>(RouteReason::ticket) + 1;
static_assert(kRouteReasons <= kRouteReasonSlots);

// Returns the reason's unique display text: lower-case words separated by spaces.
[[nodiscard]] std::string_view route_reason_text(RouteReason reason);

} // namespace pgbalancer
