// system_error.h: builds an Error from errno after a failed system call. Call it before errno can change.
#pragma once

#include "common/result.h"

#include <cerrno>
#include <cstring>
#include <string>

namespace pgbalancer {

inline Error system_error(const char *what) { return Error{std::string(what) + ": " + strerror(errno)}; }

inline Error system_error(const char *what, const std::string &path) {
    return Error{std::string(what) + " \"" + path + "\": " + strerror(errno)};
}

} // namespace pgbalancer
