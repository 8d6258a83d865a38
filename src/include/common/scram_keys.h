// scram_keys.h: what SCRAM-SHA-256 derives from a password (RFC 5802, section 3). Slow: a millisecond for the usual
// 4096 iterations. Any process.
#pragma once

#include "common/auth_secret.h"

#include <string>
#include <string_view>

namespace pgbalancer {

struct ScramKeys {
    Key client_key;
    Key stored_key;
    Key server_key;
};

// From the password as typed (SASLprep is applied).
ScramKeys derive_scram_keys(std::string_view password, std::string_view salt, int iterations);

ScramVerifier verifier_of(const ScramKeys &keys, std::string salt, int iterations);
// Returns a verifier with a new random salt.
ScramVerifier new_verifier(std::string_view password);

} // namespace pgbalancer
