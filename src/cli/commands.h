// commands.h: `pgbalancer stop`, `reload` and `status`. Each function finds the running service through the pid
// file's lock, signals it and waits if necessary, prints a message, and returns the exit code.
#pragma once

#include "common/result.h"
#include "config/config.h"
#include "ipc/control_message.h"

#include <chrono>
#include <optional>
#include <span>
#include <string>

namespace pgbalancer {

// The exit code that init scripts expect from "status" if the service is not running (LSB).
constexpr int kExitNotRunning = 3;

// Returns 0 if the service has stopped or was not running, and 1 if it could not be signalled or did not stop in time.
int stop_instance(const Config &config, ShutDownMode mode, std::chrono::seconds timeout);

// Returns 0 if SIGHUP was sent, otherwise 1. The caller has validated the configuration.
int reload_instance(const Config &config);

// Returns 0 if the service is running, 3 if it is not, and 4 if that is unknown.
int show_instance_status(const Config &config);

// PART
// parses the arguments of `pgbalancer ctl` into a request. Pure.

struct CtlRequest {
    RequestBody body{};
    std::string text; // the parameter lines of a configure request
    bool help = false;
    std::optional<std::chrono::seconds> wait; // promote, recover, restart: how long to wait for the outcome
};

Result<CtlRequest> parse_ctl_request(std::span<const std::string> words);

extern const char *const kCtlHelp;

// PART
// `pgbalancer ctl`: sends a request to the running service and prints its answer. Runs outside the
// service.

// `words` is what follows `ctl` on the command line. Exit codes are in kCtlHelp. explain_ctl() prints the help or a
// usage error and returns the exit code; it returns nullopt for a valid request, which run_ctl() then sends.
std::optional<int> explain_ctl(std::span<const std::string> words);
int run_ctl(const Config &config, std::span<const std::string> words);

// PART
// `pgbalancer passwd`: writes a user's line in pool_passwd. Asks for the password on the terminal, or
// reads it from standard input. Runs outside the service.

// `words` is what follows `passwd` on the command line. Prints the help or a usage error and returns the exit code.
// Returns nullopt if the words are valid; the caller then calls run_passwd().
std::optional<int> explain_passwd(std::span<const std::string> words);
int run_passwd(const Config &config, std::span<const std::string> words);

// PART
// `pgbalancer hba-test`: shows which line of pool_hba matches a client, and its method. Does not
// contact the running service.

// `words` is what follows `hba-test` on the command line. Prints the help or a usage error and returns the exit code.
// Returns nullopt if the words are valid; the caller then calls run_hba_test().
std::optional<int> explain_hba_test(std::span<const std::string> words);
// Returns the exit code: 0 = the client may log in if it authenticates; 1 = it is refused; 2 = the test was impossible.
int run_hba_test(const Config &config, std::span<const std::string> words);

// PART
// `pgbalancer import`: converts a pgpool.conf or a pgbouncer.ini to a configuration. Prints the
// result, or writes files to a directory. Runs outside the service.

// `words` is what follows `import` on the command line. Returns the exit code.
int run_import(std::span<const std::string> words);

// PART
// `pgbalancer init`: sets up a pgbalancer for an existing cluster. Makes the changes that
// doc/QUICK_START.md describes, and reports them. Runs outside the service.

// `words` is what follows `init` on the command line; `config_file` need not exist.
int run_init(const std::string &config_file, std::span<const std::string> words);

} // namespace pgbalancer
