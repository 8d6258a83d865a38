// file_parameters.h: rows of the parameter table about files and the log.
#pragma once

#include "config/parameter_row.h"

namespace pgbalancer::parameters {

inline constexpr Word kLogDestinations[] = {
    {"stderr", value_of(LogDestination::standard_error)},
    {"file", value_of(LogDestination::file)},
    {"syslog", value_of(LogDestination::syslog)},
};

// The additional levels of pgpool and PostgreSQL are mapped to pgbalancer's levels.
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
     "File that holds the process ID of pgbalancer.",
     "The file's directory must exist and be writable."},
    {"pgbalancer_user", files_and_log, TextType{&Config::pgbalancer_user, TextKind::plain}, "", kGuardedRestart,
     "Account that pgbalancer switches to when root starts it.",
     "Before switching accounts, pgbalancer creates work_dir and the directory of pid_file_name. pgbalancer can still listen on any "
     "port and read private keys that root owns. All other files must be accessible to this account. If empty, pgbalancer keeps "
     "running as the account that started it."},
    {"work_dir", files_and_log, TextType{&Config::work_dir, TextKind::path}, "/var/lib/pgbalancer", kGuardedRestart,
     "Directory for the state that must survive a restart."},
    {"log_destination", files_and_log, choice<&Config::log_destination>(kLogDestinations), "stderr", kGuardedReload,
     "Where log messages go.",
     "When pgbalancer runs in the background, stderr means pgbalancer.log in work_dir. With the option -n, messages always go to "
     "standard error."},
    {"log_file", files_and_log, TextType{&Config::log_file, TextKind::path}, "", kGuardedReload,
     "Log file to use when log_destination is file.",
     "For log rotation, SIGUSR1 reopens this file or pgbalancer.log."},
    {"log_min_messages", files_and_log, choice<&Config::log_min_messages>(kLogLevels), "notice", kReload,
     "Lowest severity that is logged.",
     "The severities have the same order as in PostgreSQL. Messages from log_connections and similar parameters have the severity "
     "log. The values debug1 to debug5 mean debug, and panic means fatal."},
    {"log_per_node_statement", files_and_log, BoolType{&Config::log_per_node_statement}, "off", kReload,
     "Logs each statement with the node that receives it and the reason for that choice.",
     "If a statement mentions a password, a secret or encryption, the log hides everything from its first string constant onward."},
    {"notice_per_node_statement", files_and_log, BoolType{&Config::notice_per_node_statement}, "off", kReload,
     "Sends the client a NOTICE for each statement, with the node that receives it and the reason for that choice."},
    {"log_connections", files_and_log, BoolType{&Config::log_connections}, "off", kReload,
     "Logs each successful client login."},
    {"log_disconnections", files_and_log, BoolType{&Config::log_disconnections}, "off", kReload,
     "Logs each client disconnection."},
};
// clang-format on

} // namespace pgbalancer::parameters
