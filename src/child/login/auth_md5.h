// auth_md5.h: the AuthenticationMD5Password exchange, with clients and with servers. Pure; worker process.
//
// The response is "md5" + md5hex(md5hex(password user) salt), PostgreSQL manual "Password Authentication".
#pragma once

#include "common/auth_secret.h"
#include "common/result.h"

#include <array>
#include <string>
#include <string_view>

namespace pgbalancer {

using Md5Salt = std::array<unsigned char, 4>; // random per exchange

// Returns the PasswordMessage text that answers `salt`. Fails for a SCRAM verifier, or if OpenSSL's policy forbids MD5.
// The result is a secret for as long as the salt is in use.
Result<SecretText> md5_response(const Secret &secret, std::string_view user, const Md5Salt &salt);

// Compares a client's response with the expected one in constant time. Returns false if md5_response() fails.
bool md5_response_matches(const Secret &secret, std::string_view user, const Md5Salt &salt, std::string_view response);

} // namespace pgbalancer
