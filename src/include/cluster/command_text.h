// command_text.h: an operator's command with the nodes it is about filled in. Pure.
//
// The placeholders are pgpool's: %d %h %p %D = number, host name, port and data directory of the node it is run for; %m
// %H %r %R = the same of the new primary; %P %N %S = number, host name and port of the old one; %M = number of the old
// main node, which is the old primary here; %% = %. Ours: %a = what is to be done (demote_command), %A = the
// backend_application_name of the node it is run for. Each arrives as exactly its value: see common/shell_command.h.
#pragma once

#include "common/shell_command.h"
#include "config/config.h"

#include <string>
#include <string_view>

namespace pgbalancer {

// Any may be null: then its number is -1, and the rest is empty.
struct CommandNodes {
    const BackendConfig *node = nullptr;
    const BackendConfig *new_primary = nullptr;
    const BackendConfig *old_primary = nullptr;
};

// A % before any other letter stays as it is.
ShellCommand fill_in(std::string_view command, const CommandNodes &nodes, std::string_view action = {});

// ` with %h = "db1", %p = "5432"` for a result of fill_in(); empty if the command has no placeholder.
std::string values_for_log(const ShellCommand &command);

// The last "NN%" in a line in which a program shows how far it has got; -1 = there is none.
int percent_in(std::string_view line);

} // namespace pgbalancer
