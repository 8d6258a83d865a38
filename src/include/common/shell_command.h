// shell_command.h: gives values to an operator's command, which /bin/sh runs. Pure.
//
// A value never becomes part of the command's text, where the shell would split it into words or run parts of it. The
// value is put into a variable, and the placeholder becomes a reference to that variable which suits the quoting at its
// place. So %D, "%D" and '%D' all give exactly the value. A second shell that the command starts with a text (ssh,
// sh -c) reads the value as part of that text.
#pragma once

#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace pgbalancer {

struct Placeholder {
    std::string text;     // as the operator writes it: "%D"
    std::string variable; // the environment variable that carries the value
    std::string value;
};

struct ShellCommand {
    std::string text; // for /bin/sh -c
    // The variables of the placeholders that the command uses, in the order of their first use.
    std::vector<std::pair<std::string, std::string>> environment;
};

// If the placeholders begin with %, then %% gives a percent sign, and % before any unknown character is kept.
ShellCommand with_values(std::string_view command, std::span<const Placeholder> placeholders);

} // namespace pgbalancer
