// config_variables.h: parameters set by environment variables, such as PGBALANCER_CONF_PORT=9999. A variable whose name
// ends in _FILE gives the path of a file that holds the value.
#pragma once

#include "config/config_loader.h"

#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

struct ConfigVariable {
    std::string variable;
    std::string parameter; // as spelled in the variable, in capitals; find_parameter() checks that it exists
    std::string value;
};

// Returns the configuration variables of an environment (environ), sorted by name. Reads the files that they name.
std::vector<ConfigVariable> find_config_variables(const char *const *environment, std::vector<ConfigProblem> &problems);

// These convert the variables to and from the text that processes pass to each other.
std::string config_variables_text(const std::vector<ConfigVariable> &variables);
std::vector<ConfigVariable> parse_config_variables(std::string_view text);

} // namespace pgbalancer
