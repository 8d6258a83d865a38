// tree_walk.h: collects the names of functions, operators, types and relations at any depth of a parse tree, and the
// effects of the builtin ones. The kind of statement does not matter here.
//
// The walk follows protobuf's descriptors, so it misses no new or rare part of the grammar. It does not examine literal
// values. The caller must bound the nesting, because the walk recurses. Pure.
#pragma once

#include "sql/classification.h"

#include <pg_query/pg_query.pb-c.h>
#include <string>

namespace pgbalancer {

// Adds to the effects, names and writes_relations of `what`. The name lists stay unsorted, with repetitions.
void collect_names(const ProtobufCMessage &tree, Classification &what);

// Returns the name in the form that Classification::relations uses.
std::string relation_name(const PgQuery__RangeVar &relation);
std::string relation_name(const PgQuery__List &parts);
// Whether the text marks the relation as temporary, with TEMP or with a pg_temp schema.
bool is_temporary(const PgQuery__RangeVar &relation);

} // namespace pgbalancer
