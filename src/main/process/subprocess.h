// subprocess.h: turns a forked process into an operator's shell command.
#pragma once

#include "failover/command_runner.h"

#include <string>
#include <utility>
#include <vector>

namespace pgbalancer {

// Called in the child after fork: executes `text` with /bin/sh. The command gets a new session without a terminal,
// default signal handling, and none of pgbalancer's descriptors. Never returns.
[[noreturn]] void become_command(const std::string &text,
                                 const std::vector<std::pair<std::string, std::string>> &environment, int output,
                                 int errors);

// Describes how a command failed, such as "ended with exit code 1". Returns an empty string on success.
std::string end_of_command(int wait_status);

// PART
// runs operators' commands in a separate systemd service, if one is installed.
//
// pgbalancer's own service has few rights, and systemd ends all its processes when it stops. A recovery command may
// need more rights, and the server that it starts must keep running. So the forked child sends the command to a socket,
// for which systemd starts `pgbalancer run-command`. The child stands in for the command: it exits with the command's
// status, and the command is killed if the child dies.

// Returns the path of the command service's socket. Empty if there is none; commands then run in pgbalancer's service.
std::string outside_socket();

// Called in the child after fork: runs the command in the command service. Returns only if it could not be sent.
void stand_in_for_command(const std::string &socket, const std::string &text,
                          const std::vector<std::pair<std::string, std::string>> &environment, int output, int errors);

// Implements `pgbalancer run-command`: runs the command received on standard input, a socket. Returns the exit code.
int run_outside_command();

// PART
// runs an operator's command in its own process group, with a time limit. Blocks, so the process of
// an operation may use it, but never the supervisor.

class CommandProcess final : public CommandRunner {
  public:
    CommandProcess() = default;
    // If the socket path `outside` is not empty, commands run in a separate service; see outside_command.h.
    explicit CommandProcess(std::string outside) : outside_(std::move(outside)) {}
    Status run(const Command &command, Listener &listener) override;

  private:
    std::string outside_;
};

} // namespace pgbalancer
