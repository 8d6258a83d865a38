// sequence_values.h: makes a server process answer currval() and lastval() with values from another connection.
//
// Only nextval() and setval() give a server process a value, and both change the sequence for all sessions. But the
// process remembers a value after a rollback, whereas ALTER SEQUENCE is undone. So if the session's role owns the
// sequence, the query restarts it at the value, calls nextval() and rolls back. No other session sees the change. For
// lastval() alone, a temporary sequence is enough. Pure; runs in a worker.
#pragma once

#include "sql/sequence_questions.h"

#include <optional>
#include <string>
#include <string_view>

namespace pgbalancer {

// Returns one Query that yields one row, for a server process that has no sequence values. An open transaction stays as
// it was. Restarting a sequence needs a lock, which waits for all open transactions that have used the sequence, and
// blocks other sessions meanwhile. So the query waits a few milliseconds at a time, and retries for one second.
std::string restore_numbers_query(const SequenceNumbers &numbers, Asked asked, bool in_transaction);

struct RestoredNumbers {
    bool last = true;       // lastval() is right; if false, the query ran DISCARD SEQUENCES, so currval() fails too
    bool denied = false;    // the session's role does not own one of the sequences
    bool failed = false;    // a sequence could not be restored this time
    bool temporary = false; // the value of lastval() comes from a temporary sequence
};

std::optional<RestoredNumbers> read_restored_numbers(std::string_view text);

} // namespace pgbalancer
