// command_child.h: turns a forked process into an operator's shell command.
#pragma once

#include <string>
#include <utility>
#include <vector>

namespace pgbalancer {

// Called in the child after fork: executes `text` with /bin/sh. The command gets a new session without a terminal,
// default signal handling, and none of pgbalancer's descriptors. Never returns.
[[noreturn]] void become_command(const std::string &text,
                                 const std::vector<std::pair<std::string, std::string>> &environment, int output,
                                 int errors);

// Describes how a command failed, such as "ended with exit code 1". Returns an empty string on success.
std::string end_of_command(int wait_status);

} // namespace pgbalancer
