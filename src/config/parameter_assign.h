// parameter_assign.h: setting one parameter from configuration text, by its type in the table. Pure: no file is
// touched.
#pragma once

#include "config/parameter.h"

#include <optional>
#include <string>
#include <string_view>

namespace pgbalancer {

// On an error, leaves the parameter unchanged and returns a message to follow the quoted text ("is not an integer").
// Relative paths start from `base_directory`. For a numbered parameter, `part` holds the node or peer.
std::optional<std::string> assign_parameter(const Parameter &parameter, std::string_view text,
                                            const std::string &base_directory, const Part &part);

} // namespace pgbalancer
