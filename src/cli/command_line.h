// command_line.h: parses the command line. Has no side effects and prints nothing.
#pragma once

#include "common/result.h"
#include "config.h"
#include "ipc/control_message.h"

#include <chrono>
#include <span>
#include <string>
#include <vector>

namespace pgbalancer {

enum class Command : uint8_t {
    serve,
    stop,
    reload,
    status,
    check,
    ctl,
    passwd,
    hba_test,
    run_command, // for systemd, see outside_command.h
    init,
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
    std::chrono::seconds stop_timeout{60};        // for stop
    std::vector<std::string> arguments;           // the words after ctl, passwd, hba-test, import or init
};

// `arguments` begins with the program's name, as argv does.
Result<CommandLine> parse_command_line(std::span<const char *const> arguments);

extern const char *const kHelpText;

} // namespace pgbalancer
