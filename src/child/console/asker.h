// asker.h: the state of the session that sends SHOW POOL_… or EXPLAIN ROUTE, as far as the answer depends on it.
#pragma once

#include "child/routing/router.h"
#include "child/state/parameter_set.h"
#include "sql/catalog_facts.h"
#include "sql/fingerprint.h"

#include <string_view>

namespace pgbalancer {

class Worker;

struct Asker {
    Worker &worker;
    std::string_view database;
    const CatalogFacts &facts; // the catalog facts of the session's database
    const ParameterSet &settings;
    const LexRules &lex_rules;
    std::string_view client_encoding;
    RouteSession route;           // the input that decide_route() would get for the next statement
    int node;                     // the node of the session's server connection, or -1 if it has none
    const ParameterSet &reported; // the values that the client got in ParameterStatus messages
};

} // namespace pgbalancer
