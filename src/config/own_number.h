// own_number.h: finds this machine's pgbalancer number, so that all machines can share one configuration file. Reads a
// file, and asks the kernel for this machine's addresses.
#pragma once

#include "common/result.h"
#include "config/config.h"

#include <optional>
#include <string>

namespace pgbalancer {

// Returns the path of the file, beside the configuration file, that contains only the number.
std::string own_number_path(const Config &config);
// Returns nullopt if the file does not exist.
Result<std::optional<int>> read_own_number(const std::string &path);
// Returns the id of the peer whose host name is this machine's address or name; -1 if none or several match.
int recognise_own_number(const std::vector<PeerConfig> &peers);

} // namespace pgbalancer
