// command_line.h: the command line of `pgbalancer`, and what all its commands share: loading the configuration file
// that -f names, and reporting errors.
#pragma once

#include "common/result.h"
#include "config.h"
#include "config/config_loader.h"
#include "ipc/control_channel.h"

#include <chrono>
#include <span>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

enum class Command : uint8_t {
    serve,
    stop,
    reload,
    upgrade,
    check_upgrade, // for the running pgbalancer, see main/upgrade.h
    status,
    check,
    ctl,
    passwd,
    hba_test,
    run_command, // for systemd, see main/process/subprocess.h
    init,
    join,
    token,
    remove,
    server_service, // this and the next five are for systemd and pgbalancer-server, see services/README.md
    server_request,
    member_service,
    member_request,
    may_start,
    hand_over,
    import,
    version,
    help,
    print_sample,
    print_manual,
    print_man_page
};

struct CommandLine {
    Command command = Command::serve;
    std::string config_file = PGBALANCER_CONFIGURATION_DIRECTORY "/pgbalancer.conf";
    bool foreground = false;                      // for serve
    bool online = false;                          // for check
    ShutDownMode stop_mode = ShutDownMode::smart; // for stop
    std::chrono::seconds stop_timeout{60};        // for stop and upgrade
    bool renew = false;                           // this and the next two are for upgrade
    bool only_check = false;
    bool force = false;
    std::vector<std::string> arguments; // the words after a command that parses its own arguments
};

// `arguments` begins with the program's name, as argv does. Has no side effects and prints nothing.
Result<CommandLine> parse_command_line(std::span<const char *const> arguments);

// Parses "smart", "fast" or "immediate", or with `allow_initial` also the first letter.
Result<ShutDownMode> parse_stop_mode(std::string_view text, bool allow_initial);

extern const char *const kHelpText;

// Loads the configuration file and prints its errors, and for `check` and a daemon also its warnings. The result has no
// `config` if the command cannot continue.
ConfigLoad load_configuration(const CommandLine &line);

constexpr int kExitFailed = 1;
constexpr int kExitUsage = 2;
constexpr int kExitNotRunning = 3; // what init scripts expect from "status" (LSB)

// Prints "pgbalancer: MESSAGE" to standard error, and returns `exit_code`.
int report_error(const Error &error, int exit_code = kExitFailed);
// Also prints the advice to run `pgbalancer HELP_ARGUMENTS`. Returns kExitUsage.
int report_usage_error(const Error &error, const char *help_arguments);
// Returns true on success. Otherwise prints the message to standard error, without a prefix.
bool succeeded(const Status &status);

} // namespace pgbalancer
