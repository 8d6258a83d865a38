// writable_directory.h: checks whether this process can create files in a directory. Uses the effective account, which
// root may have switched temporarily. Honours access control lists, which glibc's eaccess() ignores.
#pragma once

#include <fcntl.h>
#include <string>
#include <unistd.h>

namespace pgbalancer {

// If the result is false, errno gives the reason.
inline bool is_writable_directory(const std::string &path) {
    return faccessat(AT_FDCWD, path.c_str(), W_OK | X_OK, AT_EACCESS) == 0;
}

} // namespace pgbalancer
