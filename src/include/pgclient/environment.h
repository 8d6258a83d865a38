// environment.h: controls the defaults that libpq takes from the process's environment and operating system user.
#pragma once

#include <string>
#include <utility>
#include <vector>

namespace pgbalancer {

using Environment = std::vector<std::pair<std::string, std::string>>;

// Removes all PG… variables, so that connections get their settings only from the configuration. Also replaces an unset
// or inaccessible HOME. Call it once per process, before the first connection. Returns the removed variables, for the
// commands that this process starts.
Environment forget_libpq_environment();

// Returns the user to log in as: `configured`, or else the operating system user. Returns "pgbalancer" if the user ID
// has no entry in the password file, as in some containers, because libpq would then refuse to connect.
std::string login_name(const std::string &configured);

} // namespace pgbalancer
