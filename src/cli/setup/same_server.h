// same_server.h: decides whether two addresses lead to the same server, without connecting to it.
#pragma once

#include "pgclient/conninfo.h"

namespace pgbalancer {

// Blocks, because it resolves host names.
bool lead_to_one_server(const ServerAddress &one, const ServerAddress &other);

} // namespace pgbalancer
