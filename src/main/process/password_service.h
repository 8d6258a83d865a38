// password_service.h: PasswordService, the process that runs password_command for all processes that log in to servers.
//
// It is a separate process, because the others must not start or wait for a command, and secrets do not belong in
// shared memory. A process requests a password over a socket (PendingPassword in pgclient). Concurrent requests for a
// login share one run of the command. The password is cached until it expires or a server refuses it.
#pragma once

#include "common/event_loop.h"
#include "common/passwords.h"
#include "common/result.h"
#include "common/shell_command.h"
#include "common/unique_fd.h"
#include "config/config.h"
#include "main/process/child_process.h"

#include <optional>
#include <string>
#include <string_view>
#include <sys/types.h>

namespace pgbalancer {

struct PasswordRequest;
// Returns password_command with the values of one login. Its environment has only the values that the command uses.
ShellCommand password_command_for(std::string_view command, const PasswordRequest &request);

// Extracts the password from the command's output, which must be one line, with or without a line ending.
Result<SecretText> printed_password(std::string_view output);

// The supervisor's side: keeps the password process running while password_command is set.
class PasswordService {
  public:
    PasswordService(EventLoop &loop, ProcessTitle &title, ChildWatch &watch) : loop_(loop), process_(title, &watch) {}

    // Applies a configuration. If that restarts the password process, unanswered requests are sent again to the new
    // one.
    void serve(const Config &config);
    // Returns true if `pid` was the password process.
    bool reap(pid_t pid);

  private:
    void start();

    EventLoop &loop_;
    HelperProcess process_;
    Config config_;
    std::optional<OwnedFile> socket_file_;
    UniqueFd listener_; // stays open, so that requests sent during a restart reach the next process
    TimerEvent restart_timer_;
};

} // namespace pgbalancer
