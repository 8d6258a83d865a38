// commands.h: bctl's commands. Each calls the API, prints the result, and returns bctl's exit code.
#pragma once

#include "bctl/command_line.h"
#include "bctl/session.h"

#include <span>

namespace pgbalancer::bctl {

// Returns all commands, in the order of the help text.
std::span<const Command> all_commands();

// status_commands.cpp
ExitCode show_status(Session &session, const CommandLine &line);
ExitCode show_health(Session &session, const CommandLine &line);
ExitCode show_version(Session &session, const CommandLine &line);
ExitCode show_history(Session &session, const CommandLine &line);
ExitCode show_forecast(Session &session, const CommandLine &line);
ExitCode list_routing_tables(Session &session, const CommandLine &line);

// watchdog_commands.cpp
ExitCode show_watchdog(Session &session, const CommandLine &line);
ExitCode list_peers(Session &session, const CommandLine &line);
ExitCode transfer_lead(Session &session, const CommandLine &line);
ExitCode remove_peer(Session &session, const CommandLine &line);

// node_commands.cpp
ExitCode list_nodes(Session &session, const CommandLine &line);
ExitCode show_node(Session &session, const CommandLine &line);
ExitCode set_weight(Session &session, const CommandLine &line);
ExitCode attach_node(Session &session, const CommandLine &line);
ExitCode detach_node(Session &session, const CommandLine &line);
ExitCode drain_node(Session &session, const CommandLine &line);
ExitCode recover_node(Session &session, const CommandLine &line);
ExitCode restart_node(Session &session, const CommandLine &line);

// schedule_commands.cpp
ExitCode switch_over(Session &session, const CommandLine &line);
ExitCode list_schedules(Session &session, const CommandLine &line);
ExitCode delete_schedule(Session &session, const CommandLine &line);

// pool_commands.cpp
ExitCode list_processes(Session &session, const CommandLine &line);
ExitCode show_pool_stats(Session &session, const CommandLine &line);
ExitCode reconnect(Session &session, const CommandLine &line);

// config_commands.cpp
ExitCode list_parameters(Session &session, const CommandLine &line);
ExitCode get_parameter(Session &session, const CommandLine &line);
ExitCode set_parameter(Session &session, const CommandLine &line);

// control_commands.cpp
ExitCode pause(Session &session, const CommandLine &line);
ExitCode maintenance(Session &session, const CommandLine &line);
ExitCode resume(Session &session, const CommandLine &line);
ExitCode reload(Session &session, const CommandLine &line);
ExitCode stop(Session &session, const CommandLine &line);
ExitCode reopen_logs(Session &session, const CommandLine &line);

// event_commands.cpp
ExitCode show_events(Session &session, const CommandLine &line);

// access_commands.cpp
ExitCode log_in(Session &session, const CommandLine &line);
ExitCode create_key(Session &session, const CommandLine &line);
ExitCode list_keys(Session &session, const CommandLine &line);
ExitCode revoke_key(Session &session, const CommandLine &line);
ExitCode list_users(Session &session, const CommandLine &line);
ExitCode add_user(Session &session, const CommandLine &line);
ExitCode change_user_password(Session &session, const CommandLine &line);
ExitCode remove_user(Session &session, const CommandLine &line);

} // namespace pgbalancer::bctl
