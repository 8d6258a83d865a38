// statement_changes.h: which relations a utility statement creates, alters, drops or rewrites, from its parse tree.
// The session needs the names to distinguish DDL on temporary tables from DDL that affects other sessions. Pure.
#pragma once

#include "sql/classification.h"
#include "sql/parse_tree.h"

namespace pgbalancer {

// Adds to the members of `what` that describe changes. `is_ddl` says whether the statement has the effect kDdl.
void collect_changes(const PgQuery__Node &statement, bool is_ddl, Classification &what);

} // namespace pgbalancer
