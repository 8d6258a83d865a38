// commands.h: the commands of `pgbalancer`. Each run_*() function parses its own arguments, loads the configuration if
// it needs one, prints its messages and returns the exit code. Only run_serve() and run_as_pgbouncer() run inside the
// service.
#pragma once

#include "cli/command_line.h"
#include "common/result.h"
#include "config/config.h"
#include "ipc/control_channel.h"

#include <chrono>
#include <cstring>
#include <optional>
#include <span>
#include <string>

namespace pgbalancer {

class ProcessTitle;
struct Inheritance;
namespace bctl {
struct CommandLine;
}

// service_commands.cpp
int run_serve(const CommandLine &line, ProcessTitle &title);
int run_stop(const CommandLine &line);   // 0 = stopped or not running; 1 = not signalled, or not stopped in time
int run_reload(const CommandLine &line); // 0 = reloaded, or SIGHUP was sent
int run_status(const CommandLine &line); // 0 = running; 3 = not running; 4 = unknown

// upgrade_command.cpp
int run_upgrade(const CommandLine &line); // 0 = done; 1 = the former program serves on; 3 = not running
int run_check_upgrade(const CommandLine &line);
// Completes the configuration of a program that an upgrade has executed. Fails if it must not take over.
Status apply_inheritance(Config &config, const Inheritance &inheritance);

// pgbouncer_command.cpp: the whole program, if it is started under that name. `arguments` is argv.
int run_as_pgbouncer(std::span<const char *const> arguments, ProcessTitle &title);

// auth_commands.cpp
int run_passwd(const CommandLine &line);
int run_hba_test(const CommandLine &line);

// Each of these is in NAME_command.cpp.
int run_init(const CommandLine &line);
int run_import(const CommandLine &line);
int run_check(const CommandLine &line);
int run_ctl(const CommandLine &line);
int run_join(const CommandLine &line);
int run_token(const CommandLine &line);
int run_remove(const CommandLine &line);
int run_may_start(const CommandLine &line);
int run_hand_over(const CommandLine &line);

// server_service_command.cpp and member_service_command.cpp: each service, and the command that sends it a request.
int run_server_service(const CommandLine &line);
int run_server_request(const CommandLine &line);
int run_member_service(const CommandLine &line);
int run_member_request(const CommandLine &line);

// A request of `pgbalancer ctl`, which `pgbalancer reload` also sends.
struct CtlRequest {
    RequestBody body{};
    std::string text;                         // the parameter lines of a configure request
    std::optional<std::chrono::seconds> wait; // promote, recover, restart: how long to wait for the outcome
};

// Fills a request with the arguments and options of `line`. Pure.
Result<CtlRequest> make_ctl_request(RequestKind kind, const bctl::CommandLine &line);
inline std::string message_in(const AnswerBody &answer) {
    return {answer.message, strnlen(answer.message, sizeof answer.message)};
}
// Sends the request to the running service, prints the answer, and returns the exit code.
int send_ctl_request(const Config &config, const CtlRequest &request);

} // namespace pgbalancer
