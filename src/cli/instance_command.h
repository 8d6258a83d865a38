// instance_command.h: `pgbalancer stop`, `reload` and `status`. Each function finds the running service through the pid
// file's lock, signals it and waits if necessary, prints a message, and returns the exit code.
#pragma once

#include "config/config.h"
#include "ipc/control_message.h"

#include <chrono>

namespace pgbalancer {

// The exit code that init scripts expect from "status" if the service is not running (LSB).
constexpr int kExitNotRunning = 3;

// Returns 0 if the service has stopped or was not running, and 1 if it could not be signalled or did not stop in time.
int stop_instance(const Config &config, ShutDownMode mode, std::chrono::seconds timeout);

// Returns 0 if SIGHUP was sent, otherwise 1. The caller has validated the configuration.
int reload_instance(const Config &config);

// Returns 0 if the service is running, 3 if it is not, and 4 if that is unknown.
int show_instance_status(const Config &config);

} // namespace pgbalancer
