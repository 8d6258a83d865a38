// auth_password.h: PasswordMessage bodies and the check of a clear-text password. Pure; worker process.
#pragma once

#include "child/login/auth_error.h"
#include "child/login/auth_key_cache.h"

#include <string_view>
#include <variant>

namespace pgbalancer {

// Returns the text of a PasswordMessage as a view into `body`. Returns PostgreSQL's error for a wrong size (08P01) or
// an empty password (28P01).
std::variant<std::string_view, AuthError> read_password_message(std::string_view body);

// Checks a clear-text password against any kind of secret. The time taken does not depend on where they differ. With a
// SCRAM verifier, a password that is not cached costs a key derivation.
bool password_matches(const Secret &secret, std::string_view user, std::string_view password, KeyCache &cache);

} // namespace pgbalancer
