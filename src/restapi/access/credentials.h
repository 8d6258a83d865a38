// credentials.h: the roles of the REST API, and the two forms in which a role is granted: an entry in the file of users
// or of API keys, and a signed token. Works in any process.
#pragma once

#include "common/passwords.h"
#include "common/result.h"

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

// The role of a caller. Each role includes the rights of the roles before it.
enum class Access : uint8_t {
    anyone,  // without credentials
    viewer,  // may read
    operate, // may also change nodes, pause and reload
    admin,   // may do everything
};

// Returns the role's name: "anyone", "viewer", "operator" or "admin".
std::string_view access_name(Access access);
std::optional<Access> access_named(std::string_view name);

struct Caller {
    std::string name = {}; // empty if the caller is not authenticated
    Access access = Access::anyone;
};

// ---- The files of users and API keys ----
//
// A file has lines of name:role:secret. Empty lines and lines that begin with '#' are skipped. Only load_credentials()
// accesses the disk. restapi/credential_file.h changes the files.

inline constexpr size_t kMaxCredentialFileBytes = 1 << 20;
// Limits a password check to some milliseconds, because it delays all other requests.
inline constexpr int kMaxLoginIterations = 16384;

struct Credential {
    std::string name; // letters, digits, and any of ._@-
    Access access = Access::viewer;
    std::string secret; // a verifier or a hash, never the password or key itself
    int line = 0;       // line number in the file
};

bool is_credential_name(std::string_view name);

// Fails as a whole if any line is invalid. Error messages name the line and never quote a secret.
Result<std::vector<Credential>> parse_credentials(std::string_view text, const std::string &path);
enum class MissingFile : uint8_t { is_error, is_empty };
Result<std::vector<Credential>> load_credentials(const std::string &path, MissingFile missing);

// Returns the part of a line that follows the name.
std::string credential_entry(Access access, std::string_view secret);
// Returns nullopt unless the user's secret is a SCRAM verifier with at most kMaxLoginIterations.
std::optional<ScramVerifier> login_verifier(const Credential &user);

// ---- Tokens ----
//
// /auth/login issues JSON Web Tokens signed with HMAC-SHA256 (RFC 7519, RFC 7515). A token's contents are parsed only
// after its signature has been verified, in constant time. HS256 is the only accepted algorithm, whatever the token's
// header says.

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
