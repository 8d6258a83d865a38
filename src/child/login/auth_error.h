// auth_error.h: the reason why a login failed, worded as in PostgreSQL.
//
// `sqlstate`, `message` and `detail` go to the peer as a FATAL ErrorResponse. `log_detail` goes only to the log,
// because it reveals what the peer must not learn (that a user exists, that the entry is an md5 hash). No field ever
// contains a secret, but each may contain bytes that the peer chose.
#pragma once

#include <string>
#include <string_view>

namespace pgbalancer {

struct AuthError {
    std::string sqlstate;
    std::string message;
    std::string detail;     // may be empty
    std::string log_detail; // may be empty
};

// Returns error 28P01. A wrong password, an unknown user and an unusable entry all get this same error.
AuthError password_authentication_failed(std::string_view user, std::string log_detail);

// PostgreSQL's size limit for a SASL message, and pgbalancer's for a PasswordMessage. Larger bodies are refused.
inline constexpr size_t kMaxSaslMessageBytes = 1024;
inline constexpr size_t kMaxPasswordMessageBytes = 65535;

} // namespace pgbalancer
