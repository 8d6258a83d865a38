// password_entry.h: makes a pool_passwd line from a password, and puts it into the text of that file. Pure, except for
// the random salt. A key derivation takes a millisecond.
#pragma once

#include "common/auth_crypto.h"
#include "common/auth_secret.h"
#include "common/result.h"

#include <string_view>

namespace pgbalancer {

enum class PasswordNotation : uint8_t { scram_sha_256, md5, plain };

// Encodes a password. As with ALTER ROLE … PASSWORD, a hash is kept as it is, unless the notation is `plain`.
Result<Secret> make_secret(PasswordNotation notation, std::string_view user, std::string_view password);

// Returns the file's `text` with the user's line added or replaced; all other lines stay the same, byte for byte. Fails
// if the file cannot hold the user's name, has two lines for that user, or is in pgbouncer's userlist.txt format.
Result<SecretText> with_password_entry(std::string_view text, std::string_view user, const Secret &secret);

} // namespace pgbalancer
