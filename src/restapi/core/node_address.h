// node_address.h: finds a node by "host:port", for faces that do not use node numbers.
#pragma once

#include "shm/shared_state.h"

#include <optional>
#include <string_view>

namespace pgbalancer {

// Returns the index in the node table of the node with this address, as address_of() (shm/names.h) writes it. Host
// names match in any case, and IPv6 addresses in any form, with or without brackets.
std::optional<int> find_node_at(const SharedState &shared, std::string_view address);

} // namespace pgbalancer
