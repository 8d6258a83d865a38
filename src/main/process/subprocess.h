// subprocess.h: runs an operator's shell command, or another program, in a child process.
//
// pgbalancer's own systemd service has few rights, and systemd ends all its processes when it stops. A recovery command
// may need more rights, and the server that it starts must keep running. So commands can run in a separate *command
// service*, if one is installed. The forked child then sends the command to a socket, for which systemd starts
// `pgbalancer run-command`. The child stands in for the command: it exits with the command's status, and the command is
// killed if the child dies.
#pragma once

#include "common/result.h"
#include "common/shell_command.h"
#include "common/unique_fd.h"

#include <chrono>
#include <optional>
#include <string>
#include <sys/types.h>
#include <unistd.h>
#include <vector>

namespace pgbalancer {

class Subprocess {
  public:
    struct Options {
        int output = STDOUT_FILENO;
        int errors = STDERR_FILENO;
        // A detached command gets a new session without a terminal, /dev/null as input, default signal handling, and
        // none of pgbalancer's descriptors. It may start a process that runs for good, such as a server.
        bool detached = true;
        bool inherits_environment = true;      // false: the command gets only ShellCommand::environment
        std::string service_socket = {};       // if not empty, the command runs in the command service
        std::vector<std::string> program = {}; // if not empty, these words are executed in place of /bin/sh
    };
    // How often to call try_wait() if exit_fd() is -1.
    static constexpr std::chrono::milliseconds kPollPeriod{50};

    Subprocess() = default;
    ~Subprocess(); // kills and reaps a process that still runs, with its process group
    Subprocess(const Subprocess &) = delete;
    Subprocess &operator=(const Subprocess &) = delete;

    // Forks the process. Returns false, with errno set, if that fails. A failed exec gives exit code 127.
    [[nodiscard]] bool start(const ShellCommand &command, const Options &options);
    // Returns a pidfd, which becomes readable when the process exits. Returns -1 before Linux 5.3.
    int exit_fd() const { return pidfd_.get(); }
    // Reaps the process and returns its wait status, or returns nullopt if it still runs.
    std::optional<int> try_wait();
    int wait();
    // Kills a detached command's process group. Callers repeat this, because the child may not have created the group
    // yet.
    void kill_group() const;

  private:
    pid_t pid_ = 0; // 0: not started, or reaped
    UniqueFd pidfd_;
};

// Describes how a command failed, such as "ended with exit code 1". Returns an empty string on success.
std::string command_failure(int wait_status);

// Runs a detached command and waits until it ends; see CommandRunner. Blocks, so the process of an operation may call
// this, but never the supervisor. For `service_socket`, see Subprocess::Options.
Status run_shell_command(const CommandSpec &command, const std::string &service_socket = {});

// Returns the path of the command service's socket. Empty if there is none; commands then run in pgbalancer's service.
std::string command_service_socket();
// Implements `pgbalancer run-command`: runs the command received on standard input, a socket. Returns the exit code.
int run_command_service();

} // namespace pgbalancer
