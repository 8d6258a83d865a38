// command_text.h: replaces the placeholders in an operator's command with the values of the nodes concerned. Pure.
//
// The placeholders are pgpool's: %d %h %p %D = number, host name, port and data directory of the command's node; %m %H
// %r %R = the same for the new primary; %P %N %S = number, host name and port of the old primary; %M = number of the
// old main node, here the old primary; %% = %. pgbalancer adds %a = the action (demote_command) and %A = the node's
// backend_application_name. The shell does not interpret the values: see common/shell_command.h.
#pragma once

#include "common/shell_command.h"
#include "config/config.h"

#include <string>
#include <string_view>

namespace pgbalancer {

// Any pointer may be null. The placeholder for that node's number is then -1, and its other placeholders are empty.
struct CommandNodes {
    const BackendConfig *node = nullptr;
    const BackendConfig *new_primary = nullptr;
    const BackendConfig *old_primary = nullptr;
};

// Replaces the placeholders in `command`. A % before an unknown letter is left unchanged.
ShellCommand fill_in(std::string_view command, const CommandNodes &nodes, std::string_view action = {});

// Formats the values of a fill_in() result, as in ` with %h = "db1", %p = "5432"`. Empty if there is no placeholder.
std::string values_for_log(const ShellCommand &command);

// Returns the last percentage ("NN%") in a program's progress line, or -1 if the line has none.
int percent_in(std::string_view line);

} // namespace pgbalancer
