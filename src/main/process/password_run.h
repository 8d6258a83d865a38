// password_run.h: one run of password_command, for one login. Used in the password process (password_desk.h).
#pragma once

#include "common/auth_crypto.h"
#include "common/event_loop.h"
#include "common/result.h"
#include "common/shell_command.h"
#include "common/unique_fd.h"
#include "main/process/subprocess.h"

#include <chrono>
#include <functional>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

struct PasswordQuestion;
// Returns password_command with the values of one login. Its environment has only the values that the command uses.
ShellCommand password_command_for(std::string_view command, const PasswordQuestion &question);

// Extracts the password from the command's output, which must be one line, with or without a line ending.
Result<SecretText> printed_password(std::string_view output);

// Destroying a run kills the command's process group.
class PasswordRun {
  public:
    // Receives the result. It is the run's last callback, and must not destroy the run.
    using Callback = std::function<void(Result<SecretText>)>;
    PasswordRun(EventLoop &loop, Callback on_end) : loop_(loop), on_end_(std::move(on_end)) {}

    Status start(const ShellCommand &command, std::chrono::milliseconds timeout);
    // Returns the lines that the command has written to standard error. Lines that contain `password` are hidden.
    std::vector<std::string> error_lines(std::string_view password) const;

  private:
    void on_output(short what);
    void on_errors(short what);
    void on_exit_event(short) { check_exit(); }
    void check_exit();
    void on_timeout() { finish(Error{"did not finish in time"}); }
    void finish(Result<SecretText> password);

    EventLoop &loop_;
    Callback on_end_;
    UniqueFd output_, errors_;
    Subprocess process_;
    SecretText output_text_;
    SecretText error_text_; // standard error, which may contain secrets
    IoEvent output_event_, errors_event_, exit_event_;
    TimerEvent exit_poll_; // replaces exit_event_ if the kernel has no pidfd
    TimerEvent timeout_;
};

} // namespace pgbalancer
