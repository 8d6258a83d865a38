// auth_saslprep.h: SASLprep (RFC 4013), which normalises a password before SCRAM derives keys from it.
//
// This follows PostgreSQL and libpq, including their differences from the RFC. An ASCII password stays unchanged.
// Prohibited characters are checked before normalising; a password that has any, or is not valid UTF-8, stays
// unchanged. Unlike in PostgreSQL, so does a password above 1024 bytes, because normalising takes quadratic time.
// (libidn uses Unicode 3.2; five ideographs and rare sequences of combining marks were corrected later.) Pure; any
// process.
#pragma once

#include "common/auth_crypto.h"

#include <string_view>

namespace pgbalancer {

SecretText saslprep(std::string_view password);

} // namespace pgbalancer
