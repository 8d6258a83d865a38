// schema_change_queries.h: the SQL around the attempts of a schema change (schema_change.h), and its answers. Pure.
//
// An answer has all columns of all rows, each followed by kNextColumn.
#pragma once

#include <chrono>
#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

// -- On the session's own server connection. Inside a transaction block, an attempt runs under a savepoint and uses
// a local setting. Outside a block it uses SET, because a block of pgbalancer's own would change how the statement
// commits.

struct AttemptSettings {
    std::chrono::milliseconds deadlock_timeout{0};
    bool wants_notices = false; // by client_min_messages
    bool has_set_zero = false;  // the session itself has set lock_timeout to 0, so RESET would not restore it
    // If either is true, examination_query() must follow.
    bool has_stored_code = false; // which the statement may run
    bool has_locks = false;       // from earlier statements of the transaction
};

struct AttemptPlace {
    std::chrono::milliseconds length{0};
    bool in_block = false;
    // pg_locks does not show whether an advisory lock is the session's, which is harmless, or the transaction's.
    bool may_have_transaction_lock = false;
    bool has_set_timeout = false;        // lock_timeout is among the session's settings
    bool may_have_set_timeout = false;   // the session may have set or reset it during this lease
    bool has_several_statements = false; // more than one statement of the text is repeated
    std::string_view text = {};          // the client's SQL
};
struct AttemptQuery {
    std::vector<std::string> statements;
    size_t check = 0; // the index of the statement that takes much longer to plan than to run

    std::string text() const;
};
// Begins an attempt if the session's settings allow one; otherwise the answer is empty. In a block, end_attempt_query()
// must follow in either case.
AttemptQuery begin_attempt_query(const AttemptPlace &place);
std::optional<AttemptSettings> read_attempt_settings(std::string_view answer);
// The answer is empty if stored code or earlier locks make stepping back differ from sending the statement later. This
// query costs the server half as much as an ALTER TABLE, and most attempts do not need it.
AttemptQuery examination_query(const AttemptPlace &place, const AttemptSettings &found);

// The statement that ends the attempt's timeout.
std::string_view restore_statement(bool in_block, const AttemptSettings &before);
enum class AttemptEnd : uint8_t {
    keep,
    undo,
    fail, // the statement had an error of its own. In a block, this query fails too, and so fails the transaction.
};
std::string end_attempt_query(bool in_block, AttemptEnd end, const AttemptSettings &before);

inline constexpr std::string_view kBetweenAttempts =
    "SELECT FROM pg_catalog.pg_sleep(0.05) /* pgbalancer: a schema change waits for a lock, outside its queue */";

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
