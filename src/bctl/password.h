// password.h: reads a user name or a password from standard input.
#pragma once

#include "bctl/command_line.h"

#include <string>

namespace pgbalancer::bctl {

enum class Echo : uint8_t { on, off };

// Reads a line of standard input. On a terminal, writes the prompt to standard error; Echo::off hides the typed
// characters.
Attempt<std::string> read_line(const char *prompt, Echo echo);

} // namespace pgbalancer::bctl
