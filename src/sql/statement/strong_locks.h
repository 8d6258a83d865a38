// strong_locks.h: whether a text changes the schema under a lock that stops a table's readers or writers, and how much
// of it can be rolled back and run again while it waits for that lock (manual: Explicit Locking). Pure.
#pragma once

#include "sql/classification.h"
#include "sql/statement/parse_tree.h"

namespace pgbalancer {

// Counts the statements at the text's start that may need such a lock, and neither run the user's code nor read a table
// before they have it. Returns 0 if none needs such a lock. `what` is the classification of the same statements.
[[nodiscard]] uint8_t count_repeatable_statements(ParsedStatements statements, const Classification &what);
// Fills `created` and `linked`, if the text has DDL.
void collect_linked_relations(ParsedStatements statements, Classification &what);

} // namespace pgbalancer
