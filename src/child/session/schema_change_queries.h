// schema_change_queries.h: the SQL around the attempts of a schema change (schema_change.h), and its answers. Pure.
//
// An answer has all columns of all rows, each followed by kNextColumn.
#pragma once

#include "sql/classification.h"

#include <chrono>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

// -- On the session's own server connection. Inside a transaction block, an attempt runs under a savepoint and uses
// SET LOCAL. Outside a block it uses SET, because a block of pgbalancer's own would change how the statement commits.

// What the session's settings and its database mean for an attempt.
struct AttemptConditions {
    std::chrono::milliseconds lock_timeout{0};
    std::chrono::milliseconds statement_timeout{0};
    std::chrono::milliseconds deadlock_timeout{0};
    bool wants_notices = false;     // by client_min_messages
    bool has_event_trigger = false; // that may run before the statement has its locks
    bool may_lock_rows = false;     // the transaction has written or locked rows that other transactions may want
    // Outside a block: the session itself has set the value, so RESET would not restore it.
    bool has_set_lock_timeout = false;
    bool has_set_statement_timeout = false;
};

// In a block, this also makes the savepoint. For LOCK it takes no snapshot, because LOCK itself takes none.
std::string conditions_query(StatementKind kind, bool in_block, bool may_have_written);
std::optional<AttemptConditions> read_conditions(std::string_view answer);

// A statement_timeout of 0 leaves that setting as it is.
std::string begin_attempt_query(bool in_block, std::chrono::milliseconds lock_timeout,
                                std::chrono::milliseconds statement_timeout);
enum class AttemptEnd : uint8_t {
    keep,
    undo,
    fail, // the statement had an error of its own. In a block, this query fails too, and so fails the transaction.
};
std::string end_attempt_query(bool in_block, AttemptEnd end, const AttemptConditions &before);

// -- On another server connection. Every role may read pg_locks.

struct Blocker {
    uint32_t pid = 0;        // 0 for a prepared transaction
    std::string transaction; // pg_locks.virtualtransaction
    bool is_autovacuum = false;
};
struct LockWait {
    uint32_t relation = 0; // 0 if the lock is of another kind
    std::vector<Blocker> blockers;
};
// Asks, after `delay`, for whom the server process `pid` waits.
std::string blockers_query(uint32_t pid, std::chrono::milliseconds delay);
LockWait read_blockers(std::string_view answer);

// Asks which transactions use `relation`, and whether a process waits for the server process `pid`, unless that is 0.
std::string holders_query(uint32_t relation, uint32_t pid);
// Removes the blockers that have left. Returns whether a process waits for `pid`.
bool read_holders(std::string_view answer, std::vector<Blocker> &blockers);

} // namespace pgbalancer
