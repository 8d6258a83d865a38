// strong_locks.h: whether a text takes a lock that stops a table's readers or writers, and whether the text can be
// rolled back and run again while it waits for that lock (manual: Explicit Locking, Table-Level Locks). Pure.
#pragma once

#include "sql/classification.h"
#include "sql/parse_tree.h"

namespace pgbalancer {

// `what` is the classification of the same statements.
[[nodiscard]] StrongLock classify_strong_lock(ParsedStatements statements, const Classification &what);

} // namespace pgbalancer
