// jwt.h: the tokens that /auth/login issues: JSON Web Tokens signed with HMAC-SHA256 (RFC 7519, RFC 7515). Pure.
//
// A token's contents are parsed only after its signature has been verified, in constant time. HS256 is the only
// accepted algorithm, whatever the token's header says.
#pragma once

#include "restapi/access/caller.h"

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

namespace pgbalancer {

struct TokenClaims {
    std::string subject;
    Access access = Access::viewer;
    int64_t issued_at = 0; // seconds since the epoch
    int64_t expires_at = 0;
    // Ties a token from /auth/login to the user's current password. Empty if another program signed the token.
    std::string login = {};
};

// If a token has an audience claim (`aud`), the claim must contain this name.
inline constexpr std::string_view kTokenAudience = "pgbalancer";

// RFC 4648, section 5, without padding.
std::string base64url_encode(std::string_view data);

std::string sign_token(const TokenClaims &claims, std::string_view key);
// Returns nullopt if the token has a wrong signature, form or audience, has expired, or is not valid yet.
std::optional<TokenClaims> verify_token(std::string_view token, std::string_view key, int64_t now);

} // namespace pgbalancer
