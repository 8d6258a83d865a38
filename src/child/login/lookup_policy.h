// lookup_policy.h: chooses the server for auth_query, and decides what to do when that server does not answer. Pure.
#pragma once

#include "config/config.h"

#include <cstdint>
#include <span>
#include <string_view>

namespace pgbalancer {

// A node that accepts connections.
struct LookupNode {
    int index = 0;
    bool primary = false;
    bool tried = false;    // the current query has already failed on this node
    bool doubtful = false; // the node has recently failed to answer, or refuses logins
};

// Returns a node's index, or -1 if all were tried. Prefers the primary, which sees changes first, unless it is
// doubtful.
int choose_lookup_node(std::span<const LookupNode> nodes);

// True if the failure may be temporary, which includes having no answer (an empty SQLSTATE). Other failures are errors
// in the configuration.
bool may_pass(std::string_view sqlstate);

// Returns how long a login waits for auth_query; `any_node` says that some server accepts connections. The time is
// shorter than authentication_timeout, so that the client is told the reason.
int64_t lookup_patience_ms(const Config &config, bool any_node);

} // namespace pgbalancer
