// pooler_commands.h: SHOW POOL_… and EXPLAIN ROUTE, which pgbalancer answers itself (pgpool manual, "SQL type
// commands"). pgpool's columns come first, with the same names and order. Any worker can report on all workers.
//
// The rows come from shared memory, this worker's configuration and the asking session. Nothing is cached.
#pragma once

#include "child/routing/router.h"
#include "child/state/parameter_set.h"
#include "child/state/statement_text.h"
#include "sql/catalog_facts.h"
#include "sql/fingerprint.h"
#include "sql/statement_cache.h"

#include <functional>
#include <span>
#include <string>
#include <string_view>

namespace pgbalancer {

class Worker;
struct PoolerCommand;

// The state of the session that sends a command, as far as the answer depends on it.
struct CommandContext {
    Worker &worker;
    std::string_view database;
    const CatalogFacts &facts; // the catalog facts of the session's database
    const ParameterSet &settings;
    const LexRules &lex_rules;
    std::string_view client_encoding;
    RouteSession route;                            // the input that decide_route() would get for the next statement
    int node;                                      // the node of the session's server connection, or -1 if it has none
    const ParameterSet &reported;                  // the values that the client got in ParameterStatus messages
    std::span<const std::string> plain_hosts = {}; // empty unless the session's database is on a plain server
    uint16_t plain_port = 0;
    std::optional<Route> fixed_route = {}; // of all statements of a standby session
    std::function<RoutingNeed(const StatementRef &, std::string_view text)> need_of = {}; // of a Query, in this session
};

// The answer to one command, with text columns. The rows are read from shared memory when append_rows() is called.
class PoolerAnswer {
  public:
    PoolerAnswer(const PoolerCommand &command, const CommandContext &context, std::string_view text)
        : command_(command), context_(context), text_(text) {}

    void append_description(std::string &out) const; // RowDescription
    void append_rows(std::string &out) const;        // DataRows and CommandComplete

  private:
    const PoolerCommand &command_;
    CommandContext context_;
    std::string_view text_;
};

bool is_pooler_command(std::string_view text);
// Returns the answer to a text for which is_pooler_command() is true. `text` must outlive the answer.
PoolerAnswer answer_pooler_command(std::string_view text, const CommandContext &context);

} // namespace pgbalancer
