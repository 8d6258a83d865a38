// auth_file.h: reads the whole text of pool_passwd, pool_hba or pool_ident, and collects the problems found in it.
//
// Blocks on the disk: called at start, at reload and by `check`, never for a connection.
#pragma once

#include "common/auth_crypto.h"

#include <cstddef>
#include <optional>
#include <string>
#include <vector>

namespace pgbalancer {

inline constexpr size_t kMaxAuthFileBytes = 64 * 1024 * 1024;

// "path:line: what is wrong", in the order of the file. A file with errors is not used; warnings are only logged.
struct FileProblems {
    std::vector<std::string> errors;
    std::vector<std::string> warnings;
};

// Returns nullopt and adds one error if the file is unreadable, is not a regular file or exceeds 64 MiB. `mode`
// receives the file's permission bits, without group read permission if root owns the file.
std::optional<SecretText> read_auth_file(const std::string &path, unsigned &mode, FileProblems &problems);

} // namespace pgbalancer
