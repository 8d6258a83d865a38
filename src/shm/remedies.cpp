#include "shm/remedies.h"

#include <algorithm>

namespace pgbalancer {

std::span<const Remedy> all_remedies() {
    using enum Occurrence;
    // clang-format off
    static constexpr Remedy kRemedies[] = {
        {on_primary, "balanced", "Lower the primary's backend_weightN to give the standbys more reads."},
        {on_primary, "hint", "Remove the hint.", "The read can then miss writes that bypass pgbalancer."},
        {on_primary, "preference list", "Remove the rule that prefers the primary from its redirect_preference_list parameter.", "Reads can then miss writes that bypass pgbalancer."},
        {on_primary, "lower lag"},
        {on_primary, "write"},
        {on_primary, "session state"},
        {on_primary, "transaction control"},
        {on_primary, "unreadable", "Shorten the statement, and use no syntax newer than the grammar that pgbalancer --version names."},
        {on_primary, "locks"},
        {on_primary, "volatile function", "If the function only reads, and no statement that writes calls it, declare it STABLE.",
         "A STABLE function cannot write, and does not see the rows that the calling statement writes. PostgreSQL might reuse the result instead of calling the function again."},
        {on_primary, "node-bound", "If the result need not come from the primary, begin the statement with /*+ pgbalancer: standby */.", "The result then shows the standby's own values."},
        {on_primary, "node-bound setting", "Read the setting once, and keep its value in the application.", "The application then misses changes of the setting."},
        {on_primary, "query pattern", "Remove the pattern from primary_routing_query_pattern_list.", "The read can then miss writes that bypass pgbalancer."},
        {on_primary, "function list", "Clear write_function_list and read_only_function_list, so that functions are routed by their volatility.",
         "A function that is wrongly declared STABLE can then run on a standby."},
        {on_primary, "catalog unknown"},
        {on_primary, "refused by a standby", "If the statement calls a function that writes, declare that function VOLATILE."},
        {on_primary, "batch", "Make the driver fetch all rows at once, and keep batches below 64 KiB."},
        {on_primary, "pinned", "Use a separate connection for the work that pins the session.", "Other connections cannot see that connection's session state."},
        {on_primary, "session mode", "Use pool_mode = transaction.", "Sessions then behave differently from direct connections; see DIFFERENCES.md."},
        {on_primary, "in transaction", "Keep lazy_begin on. Move the read out of the transaction, or directly after BEGIN.",
         "The read can then return different data, and takes no lock on the primary."},
        {on_primary, "isolation level", "If a transaction only reads, use READ COMMITTED and do not declare it READ WRITE.", "Two reads of one transaction can then see different data."},
        {on_primary, "now() in transaction", "Replace now() with statement_timestamp(), or read outside the transaction.", "Each statement then gets a different timestamp."},
        {on_primary, "wrote before", "Set disable_load_balance_on_write = transaction.", "With read_your_writes = off, a session can then miss its own writes."},
        {on_primary, "no standby"},
        {on_primary, "load balancing off", "Turn load_balance_mode on.", "Reads can then miss writes that bypass pgbalancer."},
        {on_primary, "read your writes", "Reduce the standbys' lag, or move frequently changed columns into a separate table."},
        {on_primary, "delayed", "Reduce the standbys' lag, or raise delay_threshold and delay_threshold_by_time.", "With higher thresholds, reads can return older data."},
        {on_primary, "none eligible", "Set a standby's backend_weightN above 0. Fix any setting differences that bctl nodes shows."},
        {on_primary, "retried", "Look for the error in the standby's log."},
        {on_primary, "ticket", "Reduce the standbys' lag."},
        {on_primary, "recovery conflict", "Turn hot_standby_feedback on at every server. VACUUM then keeps the rows that a standby still reads."},

        {probe, "function", "If the function leaves no session state, add it to stateless_function_list.",
         "The list applies in every database. If a listed function does leave a setting, lock or temporary table, that state reaches other clients. currval and lastval do not work for sequences that the function uses."},
        {probe, "setting", "If only one transaction needs the setting, use SET LOCAL or set_config(..., true). If it never changes, put it in the connection string.", "A local setting ends with its transaction."},
        {probe, "temporary object", "If only one transaction needs a temporary table, create it with ON COMMIT DROP.", "The tables are then dropped when the transaction ends."},
        {probe, "session state", "If only one transaction needs a lock or cursor, use pg_advisory_xact_lock or omit HOLD. Use the driver's prepared statements.", "Such locks and cursors end with their transaction."},
        {probe, "DO", "Move the DO block's code into a function."},
        {probe, "DDL"},
        {probe, "unreadable", "Shorten the statement, and use no syntax newer than the grammar that pgbalancer --version names."},
        {probe, "catalog unknown"},
        {probe, "other"},

        {pin, "session mode"},
        {pin, "replication"},
        {pin, "listen", "Use separate connections for LISTEN and for queries."},
        {pin, "temporary object", "Drop temporary tables after their last use.", "Later statements cannot use the tables."},
        {pin, "holdable cursor", "Close the cursor after its last use.", "Later statements cannot use the cursor."},
        {pin, "advisory lock", "If the work under the lock is one transaction, use pg_advisory_xact_lock in it.", "The lock then ends with its transaction."},
        {pin, "prepared statement", "Use the driver's prepared statements instead of SQL PREPARE."},
        {pin, "load", "Add the library to the servers' session_preload_libraries, and remove the LOAD.", "Every session then loads the library."},
        {pin, "sequence", "Use INSERT ... RETURNING instead of currval and lastval."},
        {pin, "setting", "Replace SET ROLE with SET LOCAL ROLE in every transaction, or with a separate login.", "SET LOCAL ROLE lasts for one transaction."},
        {pin, "unknown state", "Use a separate connection for this statement and those that depend on it.", "Other connections cannot see that connection's session state."},
        {pin, "catalog unknown"},
    };
    // clang-format on
    return kRemedies;
}

Remedy remedy_for(Occurrence kind, std::string_view name) {
    const auto all = all_remedies();
    const auto found =
        std::ranges::find_if(all, [&](const Remedy &row) { return row.kind == kind && row.name == name; });
    return found != all.end() ? *found : Remedy{kind, {}};
}

} // namespace pgbalancer
