// asker.h: who asks what pgbalancer answers itself, as far as the answers depend on it.
#pragma once

#include "child/route/router.h"
#include "child/state/parameter_set.h"
#include "sql/catalog_facts.h"
#include "sql/fingerprint.h"

#include <string_view>

namespace pgbalancer {

class Worker;

struct Asker {
    Worker &worker;
    std::string_view database;
    const CatalogFacts &facts; // of its database
    const ParameterSet &settings;
    const LexRules &lex_rules;
    std::string_view client_encoding;
    RouteSession route;           // as decide_route() takes it, for a statement that would come now
    int node;                     // to which it has a server connection; -1: it has none
    const ParameterSet &reported; // by the server, in ParameterStatus messages
};

} // namespace pgbalancer
