// userlist.h: parses pgbouncer's userlist.txt. Each line is "user" "secret", where "" stands for a double quote; a line
// that begins with ';' or '#' is a comment. A secret is an md5 hash, a SCRAM-SHA-256 verifier or the password itself.
// Pure.
#pragma once

#include "common/auth_crypto.h"

#include <optional>
#include <string>
#include <string_view>

namespace pgbalancer {

struct UserlistEntry {
    std::string user;
    SecretText secret; // in pool_passwd's format; empty if the user has no password
};

// Returns nullopt if the line is not a userlist entry.
std::optional<UserlistEntry> parse_userlist_line(std::string_view line);

// Returns true if the first line that is neither empty nor a comment is a userlist entry.
bool is_userlist(std::string_view text);
// Returns true if the line is empty or a comment.
bool is_userlist_comment(std::string_view line);

} // namespace pgbalancer
