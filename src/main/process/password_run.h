// password_run.h: password_command under way, for one login. In the process of the password desk.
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

// The command with the login it is run for. Logins that differ only in what the command does not mention are equal.
struct PasswordCommand : ShellCommand {
    bool operator<(const PasswordCommand &other) const { return environment < other.environment; }
};
struct PasswordQuestion;
PasswordCommand password_command_for(std::string_view command, const PasswordQuestion &question);

// The password among what it has printed: one line, with or without its end.
Result<SecretText> printed_password(std::string_view output);

class PasswordRun {
  public:
    class Owner {
      public:
        // The last call. The run must outlive it.
        virtual void on_run_ended(PasswordRun &run, Result<SecretText> password) = 0;

      protected:
        ~Owner() = default;
    };

    PasswordRun(EventLoop &loop, Owner &owner) : loop_(loop), owner_(owner) {}
    ~PasswordRun(); // ends the command, and what it has started
    PasswordRun(const PasswordRun &) = delete;
    PasswordRun &operator=(const PasswordRun &) = delete;

    Status start(const PasswordCommand &command, std::chrono::milliseconds limit);
    // What it has said on standard error so far, by lines; without those that have the password in them.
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
    SecretText said_; // may show what is secret
    IoEvent on_output_, on_errors_, on_end_;
    TimerEvent limit_;
};

} // namespace pgbalancer
