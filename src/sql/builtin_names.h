// builtin_names.h: what is known without a catalog about the names in pg_catalog.
//
// Generated from PostgreSQL 15 (make_builtin_names.sh), plus the functions that only other versions have. A name that
// is missing here counts as unknown, which is the cautious answer. Constant data, pure functions.
#pragma once

#include <cstdint>
#include <optional>
#include <string_view>

namespace pgbalancer {

// Returns the effects of calling any overload of this builtin function (kNoEffect for most immutable and stable ones),
// or nullopt if the name is not builtin. Names are case-sensitive, because the parser has already folded them.
[[nodiscard]] std::optional<uint32_t> builtin_function_effects(std::string_view name);
// Whether this builtin function runs a query or reads relations that its arguments name, as query_to_xml() does.
[[nodiscard]] bool builtin_runs_queries(std::string_view name);
[[nodiscard]] bool is_builtin_operator(std::string_view name);
// Also returns true for the pseudo-types that only CREATE TABLE accepts (serial …).
[[nodiscard]] bool is_builtin_type(std::string_view name);
// Returns the effects of reading this pg_catalog relation: kNodeBound if it differs between nodes or server processes.
[[nodiscard]] uint32_t builtin_relation_effects(std::string_view name);

} // namespace pgbalancer
