// password_prompt.h: reads a password from standard input, without echo on a terminal. Blocks; for commands only.
//
// Control-C, Control-Z, Control-\ and signals such as SIGTERM cancel a prompt without echo: the terminal is restored,
// and the caller gets no password.
#pragma once

#include "common/passwords.h"
#include "common/result.h"

#include <cstdint>
#include <optional>
#include <string>

namespace pgbalancer {

enum class Echo : uint8_t { on, off };

// Reads a line of standard input, for bctl. On a terminal, writes the prompt to standard error first. Returns nullopt
// at the end of the input, or if the prompt is cancelled.
std::optional<SecretText> prompt_line(const std::string &prompt, Echo echo);
// Shows `text` in the same way, and asks whether to continue. Returns true only for "y" or "yes".
bool confirm(const std::string &text);

// These prompt on the terminal itself, because the output of `pgbalancer` may be redirected; prompt_new_password() asks
// twice. Both fail if there is no terminal, or if the password cannot be read.
Result<SecretText> prompt_password(const std::string &user);
Result<SecretText> prompt_new_password(const std::string &user);

} // namespace pgbalancer
