#include "common/password_prompt.h"

#include "common/text.h"
#include "common/unique_fd.h"

#include <array>
#include <csignal>
#include <cstdio>
#include <fcntl.h>
#include <fmt/core.h>
#include <termios.h>
#include <unistd.h>

namespace pgbalancer {

namespace {

constexpr size_t kMaxTypedBytes = 4096;
constexpr char kControlC = 3; // arrives as a byte if the terminal does not turn it into a signal

// These signals cancel a hidden prompt. By default they would end or suspend the program, and leave the echo off.
constexpr std::array kPromptSignals{SIGINT, SIGQUIT, SIGTSTP, SIGTERM, SIGHUP, SIGALRM, SIGPIPE};
volatile sig_atomic_t prompt_cancelled = 0;

void on_prompt_signal(int) { prompt_cancelled = 1; }

// Reads a line byte by byte, so that later input stays available for the next prompt.
std::optional<SecretText> read_typed_line() {
    SecretText line;
    char c = 0;
    ssize_t n = 0;
    while (prompt_cancelled == 0 && (n = read(STDIN_FILENO, &c, 1)) == 1 && c != '\n' && c != kControlC &&
           line.view().size() < kMaxTypedBytes) {
        line.append({&c, 1});
    }
    const bool cancelled = prompt_cancelled != 0 || c == kControlC;
    return cancelled || n < 0 || (n == 0 && line.empty()) ? std::nullopt : std::optional(std::move(line));
}

// Turns the terminal's echo off and catches kPromptSignals, for its lifetime. That precedes the prompt, because the
// user may type as soon as the prompt appears.
class HiddenPrompt {
  public:
    // `when` is TCSAFLUSH to discard what the user has typed ahead, or TCSANOW to keep it.
    HiddenPrompt(int output, int when) : output_(output), when_(when) {
        struct sigaction cancel{}; // without SA_RESTART, so that the signal interrupts read()
        cancel.sa_handler = on_prompt_signal;
        for (size_t i = 0; i < kPromptSignals.size(); i++) {
            sigaction(kPromptSignals[i], &cancel, &old_actions_[i]);
        }
        changed_ = tcgetattr(STDIN_FILENO, &before_) == 0;
        termios hidden = before_;
        hidden.c_lflag &= ~static_cast<tcflag_t>(ECHO);
        changed_ = changed_ && tcsetattr(STDIN_FILENO, when_, &hidden) == 0;
    }
    ~HiddenPrompt() {
        if (changed_) {
            // Discard a half-typed password, which the shell would read and show.
            (void)tcsetattr(STDIN_FILENO, prompt_cancelled != 0 ? TCSAFLUSH : when_, &before_);
        }
        for (size_t i = 0; i < kPromptSignals.size(); i++) {
            sigaction(kPromptSignals[i], &old_actions_[i], nullptr);
        }
        prompt_cancelled = 0;
    }
    HiddenPrompt(const HiddenPrompt &) = delete;
    HiddenPrompt &operator=(const HiddenPrompt &) = delete;

    void print(const std::string &text) const { dprintf(output_, "%s", text.c_str()); }
    std::optional<SecretText> ask(const std::string &prompt) const {
        print(prompt);
        auto line = read_typed_line();
        print(changed_ ? "\n" : ""); // the user's newline was not echoed
        return line;
    }

  private:
    int output_;
    int when_;
    termios before_{};
    std::array<struct sigaction, kPromptSignals.size()> old_actions_{};
    bool changed_ = false;
};

Result<SecretText> prompt_on_terminal(const std::string &user, bool twice) {
    if (isatty(STDIN_FILENO) == 0) {
        return make_error(
            "a password is needed for {}, but there is no terminal for a prompt; set PGPASSWORD or use ~/.pgpass",
            user);
    }
    const UniqueFd terminal(open("/dev/tty", O_WRONLY | O_CLOEXEC));
    const HiddenPrompt prompt(terminal ? terminal.get() : STDERR_FILENO, TCSANOW);
    const auto password = prompt.ask(fmt::format("Password for {}: ", user));
    const auto again = password && twice ? prompt.ask(fmt::format("Verifying - Password for {}: ", user)) : password;
    if (again && again->view() == password->view()) {
        return *password;
    }
    prompt.print(again ? "Verify failure\n" : "");
    return Error{"could not read the password; nothing was changed"};
}

} // namespace

std::optional<SecretText> prompt_line(const std::string &prompt, Echo echo) {
    const bool is_terminal = isatty(STDIN_FILENO) != 0;
    if (is_terminal && echo == Echo::off) {
        return HiddenPrompt(STDERR_FILENO, TCSAFLUSH).ask(prompt);
    }
    fputs(is_terminal ? prompt.c_str() : "", stderr);
    return read_typed_line();
}

bool confirm(const std::string &text) {
    const auto answer = prompt_line(text + "Continue? [y/N] ", Echo::on);
    const std::string word = answer ? lower_case(trimmed(answer->view())) : std::string();
    return word == "y" || word == "yes";
}

Result<SecretText> prompt_password(const std::string &user) { return prompt_on_terminal(user, false); }
Result<SecretText> prompt_new_password(const std::string &user) { return prompt_on_terminal(user, true); }

} // namespace pgbalancer
