// join_tokens.h: the tokens with which a machine joins a site. A token authenticates both sides, and serves any number
// of machines until it expires. Only the member that made a token knows it.
//
// The tokens are in the file join_tokens in work_dir, which only the owner of work_dir can read. A process that runs
// as root acts as that owner meanwhile. Touches the disk.
#pragma once

#include "common/result.h"

#include <chrono>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

inline constexpr std::chrono::seconds kDefaultTokenLifetime = std::chrono::hours(1);

struct JoinToken {
    std::string id;         // 6 hexadecimal digits; no secret
    std::string secret;     // 32 hexadecimal digits
    int64_t expires_us = 0; // since the Unix epoch; 0 in a token that was read by from_text()

    std::string text() const { return id + "." + secret; }
    // Reads "ID.SECRET". The error is for the user, and does not quote the text.
    static Result<JoinToken> from_text(std::string_view text);
};

Result<JoinToken> create_join_token(const std::string &work_dir, std::chrono::seconds lifetime = kDefaultTokenLifetime);
// Returns the tokens that have not expired, oldest first.
Result<std::vector<JoinToken>> list_join_tokens(const std::string &work_dir);
// Returns nullopt if the token is unknown or has expired.
Result<std::optional<JoinToken>> find_join_token(const std::string &work_dir, std::string_view id);
// Fails if the token is unknown or has expired. Connections that are already open stay open.
Status revoke_join_token(const std::string &work_dir, std::string_view id);

} // namespace pgbalancer
