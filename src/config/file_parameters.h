// file_parameters.h: rows of the parameter table about files and the log.
#pragma once

#include "config/parameter_row.h"

namespace pgbalancer::parameters {

inline constexpr Word kLogDestinations[] = {
    {"stderr", value_of(LogDestination::standard_error)},
    {"file", value_of(LogDestination::file)},
    {"syslog", value_of(LogDestination::syslog)},
};

// pgpool's and PostgreSQL's further levels are folded into ours.
inline constexpr Word kLogLevels[] = {
    {"debug", value_of(LogLevel::debug)},   {"info", value_of(LogLevel::info)},
    {"notice", value_of(LogLevel::notice)}, {"warning", value_of(LogLevel::warning)},
    {"error", value_of(LogLevel::error)},   {"log", value_of(LogLevel::log)},
    {"fatal", value_of(LogLevel::fatal)},   {"debug1", value_of(LogLevel::debug)},
    {"debug2", value_of(LogLevel::debug)},  {"debug3", value_of(LogLevel::debug)},
    {"debug4", value_of(LogLevel::debug)},  {"debug5", value_of(LogLevel::debug)},
    {"panic", value_of(LogLevel::fatal)},
};

// clang-format off
inline constexpr Parameter kFiles[] = {
    // --- Files and log ---
    {"pid_file_name", files_and_log, TextType{&Config::pid_file_name, TextKind::path}, "/var/run/pgbalancer/pgbalancer.pid", kGuardedRestart,
     "File that holds the daemon's process id.",
     "Its directory must exist and be writable."},
    {"pgbalancer_user", files_and_log, TextType{&Config::pgbalancer_user, TextKind::plain}, "", kGuardedRestart,
     "Account that pgbalancer becomes when root has started it.",
     "Before that it makes work_dir and the directory of pid_file_name, if they are missing; after it, it listens, on any port, and "
     "still reads private keys that are for root alone. All other files must be for that account. Empty: it stays who has started it."},
    {"work_dir", files_and_log, TextType{&Config::work_dir, TextKind::path}, "/var/lib/pgbalancer", kGuardedRestart,
     "Directory for what has to survive a restart."},
    {"log_destination", files_and_log, choice<&Config::log_destination>(kLogDestinations), "stderr", kGuardedReload,
     "Where messages go.",
     "A daemon's standard error is pgbalancer.log in work_dir, opened again on SIGUSR1 as log_file is. With -n they always go to "
     "standard error."},
    {"log_file", files_and_log, TextType{&Config::log_file, TextKind::path}, "", kGuardedReload,
     "File to append messages to with log_destination = file.",
     "Opened again on SIGUSR1, so that it can be rotated."},
    {"log_min_messages", files_and_log, choice<&Config::log_min_messages>(kLogLevels), "notice", kReload,
     "The least important messages to write.",
     "In PostgreSQL's order: what log_connections and the like ask for has the level log. debug1 to debug5 mean debug, panic "
     "means fatal."},
    {"log_per_node_statement", files_and_log, BoolType{&Config::log_per_node_statement}, "off", kReload,
     "Write a message for each statement that is sent, with the node and the reason.",
     "A statement that mentions a password, a secret or encryption is masked from its first string constant on."},
    {"notice_per_node_statement", files_and_log, BoolType{&Config::notice_per_node_statement}, "off", kReload,
     "Send the client a NOTICE for each statement, with the node and the reason."},
    {"log_connections", files_and_log, BoolType{&Config::log_connections}, "off", kReload,
     "Write a message for each client that has logged in."},
    {"log_disconnections", files_and_log, BoolType{&Config::log_disconnections}, "off", kReload,
     "Write a message for each client that leaves."},
};
// clang-format on

} // namespace pgbalancer::parameters
