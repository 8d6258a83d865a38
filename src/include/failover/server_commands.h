// server_commands.h: the values of recovery_command, demote_command and restart_command that run pgbalancer-server.
// Pure.
#pragma once

#include <string>
#include <string_view>

namespace pgbalancer {

inline constexpr std::string_view kServerProgram = "pgbalancer-server";

// `program`: the path of pgbalancer-server. `action` may be a placeholder.
std::string server_command(std::string_view program, std::string_view action);

// Returns the command with the action `check`, or "" unless the command is only pgbalancer-server with an action,
// perhaps after assignments of variables: any other command might change something.
std::string checking_command(std::string_view command);

} // namespace pgbalancer
