// parse_tree.h: parses a text with libpg_query. The only file that calls the library.
//
// The library recurses on the caller's stack, mostly without a limit, so the caller must bound the nesting first
// (nesting_meter.h). Usable in any process, from one thread.
#pragma once

#include <functional>
#include <pg_query/pg_query.pb-c.h>
#include <span>
#include <string>
#include <utility>

namespace pgbalancer {

using ParsedStatements = std::span<PgQuery__RawStmt *const>;

// Calls `reader` with the statements of the text, unless the library's grammar refuses it. The tree is valid only
// during that call. The reader must not parse another text.
void read_parse_tree(const std::string &sql, const std::function<void(ParsedStatements)> &reader);

// Returns the result of `reader` if the text is exactly one statement, else a value-initialized result.
template <class Reader> auto read_only_statement(const std::string &sql, Reader reader) {
    decltype(reader(std::declval<const PgQuery__Node *>())) result{};
    read_parse_tree(sql, [&](ParsedStatements statements) {
        if (statements.size() == 1 && statements[0]->stmt != nullptr) {
            result = reader(statements[0]->stmt);
        }
    });
    return result;
}

} // namespace pgbalancer
