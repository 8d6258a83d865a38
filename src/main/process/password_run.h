// password_run.h: one run of password_command, for one login. Used in the password process (password_desk.h).
#pragma once

#include "common/auth_crypto.h"
#include "common/event_loop.h"
#include "common/result.h"
#include "common/shell_command.h"
#include "common/unique_fd.h"

#include <chrono>
#include <string>
#include <string_view>
#include <sys/types.h>
#include <vector>

namespace pgbalancer {

// password_command with the values of one login. Logins compare equal if they agree in the values that it uses.
struct PasswordCommand : ShellCommand {
    bool operator<(const PasswordCommand &other) const { return environment < other.environment; }
};
struct PasswordQuestion;
PasswordCommand password_command_for(std::string_view command, const PasswordQuestion &question);

// Extracts the password from the command's output, which must be one line, with or without a line ending.
Result<SecretText> printed_password(std::string_view output);

class PasswordRun {
  public:
    class Owner {
      public:
        // Reports the result. This is the last callback; it must not destroy `run`.
        virtual void on_run_ended(PasswordRun &run, Result<SecretText> password) = 0;

      protected:
        ~Owner() = default;
    };

    PasswordRun(EventLoop &loop, Owner &owner) : loop_(loop), owner_(owner) {}
    ~PasswordRun(); // kills the command's process group
    PasswordRun(const PasswordRun &) = delete;
    PasswordRun &operator=(const PasswordRun &) = delete;

    Status start(const PasswordCommand &command, std::chrono::milliseconds limit);
    // Returns the lines that the command has written to standard error. Lines that contain `password` are hidden.
    std::vector<std::string> complaints(std::string_view password) const;

  private:
    void on_output(short what);
    void on_errors(short what);
    void on_end(short what);
    void on_limit();

    EventLoop &loop_;
    Owner &owner_;
    pid_t pid_ = 0;
    UniqueFd output_, errors_, process_;
    SecretText printed_;
    SecretText said_; // standard error, which may contain secrets
    IoEvent on_output_, on_errors_, on_end_;
    TimerEvent limit_;
};

} // namespace pgbalancer
