// shell_command.h: describes an operator's command, which /bin/sh runs, and expands its placeholders. Pure.
//
// A value never becomes part of the command's text, where the shell would split it into words or run parts of it. The
// value is put into a variable, and the placeholder becomes a reference to that variable which suits the quoting at its
// place. So %D, "%D" and '%D' all give exactly the value. A second shell that the command starts with a text (ssh,
// sh -c) reads the value as part of that text.
#pragma once

#include "common/result.h"

#include <chrono>
#include <functional>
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
ShellCommand expand_placeholders(std::string_view command, std::span<const Placeholder> placeholders);

// One run of a command.
struct CommandSpec {
    std::string text;                                             // for /bin/sh -c
    std::vector<std::pair<std::string, std::string>> environment; // added to pgbalancer's own environment
    std::chrono::milliseconds timeout{0};                         // 0 means no limit
    // Receives each line that the command writes to standard output or standard error, without the newline.
    std::function<void(std::string_view)> on_line = [](std::string_view) {};
    // Called periodically. Returning false terminates the command and all processes that it has started.
    std::function<bool()> keep_running = [] { return true; };
};

// Runs a command and waits until it ends. Returns an error unless its exit code is 0. Only src/main starts processes,
// so other folders get this callback from there (main/process/subprocess.h).
using CommandRunner = std::function<Status(const CommandSpec &)>;

} // namespace pgbalancer
