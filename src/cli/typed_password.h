// typed_password.h: reads a password from the terminal, without echo.
#pragma once

#include "common/auth_crypto.h"
#include "common/result.h"

#include <string>

namespace pgbalancer {

// type_new_password() asks twice. Both fail if there is no terminal, or if the password cannot be read.
Result<SecretText> type_password(const std::string &user);
Result<SecretText> type_new_password(const std::string &user);

} // namespace pgbalancer
