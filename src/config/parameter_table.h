// parameter_table.h: the table of all parameters.
//
// The only place where a parameter's name, type, range, default and description are written down. Constant data.
#pragma once

#include "config/parameter.h"

#include <span>
#include <string_view>

namespace pgbalancer {

// Setting this parameter creates a node.
inline constexpr std::string_view kBackendHostname = "backend_hostname";
inline constexpr std::string_view kBackendPort = "backend_port";
// Setting this parameter creates a peer.
inline constexpr std::string_view kPeerHostname = "hostname";

// Returns all rows in the order of the manual; the rows of a section are adjacent.
std::span<const Parameter> parameter_table();
std::string_view section_title(Section section);

} // namespace pgbalancer
