// auth_secret.h: one user's password entry in pool_passwd, and the parser for its formats.
//
// Value types, wiped on destruction. Any process. No I/O.
// Formats: `TEXTsecret` and, as in pgpool, anything without a known prefix: clear text. `md5` + 32 lower-case
// hexadecimal digits: md5(password user). `SCRAM-SHA-256$<iterations>:<salt>$<StoredKey>:<ServerKey>`: PostgreSQL's
// pg_authid.rolpassword. `AES…` (pgpool's encryption with a key file) is refused with an explanation.
#pragma once

#include "common/auth_crypto.h"
#include "common/result.h"

#include <string>
#include <string_view>
#include <variant>

namespace pgbalancer {

// RFC 7677 asks for at least 4096, which is PostgreSQL's default. With the upper bound, a hostile server or a typo in
// pool_passwd blocks the event loop for at most about a quarter of a second (only once, because derived keys are
// cached).
inline constexpr int kDefaultScramIterations = 4096;
inline constexpr int kMaxScramIterations = 1000000;
inline constexpr size_t kScramSaltBytes = 16;     // size of generated salts, as in PostgreSQL
inline constexpr size_t kMaxScramSaltBytes = 256; // largest salt that is accepted

struct PlainSecret {
    SecretText password; // never empty
};

struct Md5Secret {
    SecretText hex; // 32 digits, without the "md5"
};

// RFC 5802, section 3. A verifier suffices to verify a client and impersonate the server, but not to log in elsewhere.
struct ScramVerifier {
    int iterations = 0;
    std::string salt; // raw bytes
    Key stored_key;
    Key server_key;
};

using Secret = std::variant<PlainSecret, Md5Secret, ScramVerifier>;

// The error's message never quotes the text.
Result<Secret> parse_secret(std::string_view text);

// Formats a verifier as in pg_authid.
std::string format_verifier(const ScramVerifier &verifier);
// Formats a secret so that parse_secret() can read it.
SecretText format_secret(const Secret &secret);

} // namespace pgbalancer
