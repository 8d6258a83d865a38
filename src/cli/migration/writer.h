// writer.h: turns a draft into the text of a configuration file. Pure.
#pragma once

#include "cli/migration/draft.h"

#include <string>

namespace pgbalancer {

// Writes the settings in the manual's order, and omits those that merely repeat a default. An invalid line is refused,
// or left out if the user accepts its loss. `path` is the future location of the file, from which relative paths start.
// Returns an empty string if the configuration does not load.
std::string write_configuration(Draft &draft, const std::string &path, const std::string &source, int own_number);

} // namespace pgbalancer
