// function_check_query.h: the queries of the function check (child/state/function_watch.h). Any user may run them, on
// PostgreSQL 13 to 18, as the last statements of a simple Query outside a transaction.
#pragma once

#include <string_view>

namespace pgbalancer {

// A cheap query for a digest that changes when a function, trigger, view, rule or policy of the database changes.
std::string_view function_digest_query();
// Reads the text of every function. It must follow function_digest_query() in the same Query.
std::string_view function_details_query();

} // namespace pgbalancer
