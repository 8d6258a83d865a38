#include "cli/typed_password.h"

#include <array>
#include <openssl/evp.h>
#include <termios.h>
#include <unistd.h>

namespace pgbalancer {

namespace {

// Turns the terminal's echo off before the prompt. OpenSSL does so only after the prompt, and restores the prior state.
class NoEcho {
  public:
    NoEcho() {
        known_ = tcgetattr(STDIN_FILENO, &before_) == 0;
        termios silent = before_;
        silent.c_lflag &= ~static_cast<tcflag_t>(ECHO);
        known_ = known_ && tcsetattr(STDIN_FILENO, TCSANOW, &silent) == 0;
    }
    ~NoEcho() {
        if (known_) {
            (void)tcsetattr(STDIN_FILENO, TCSANOW, &before_);
        }
    }
    NoEcho(const NoEcho &) = delete;
    NoEcho &operator=(const NoEcho &) = delete;

  private:
    termios before_{};
    bool known_ = false;
};

Result<SecretText> ask_on_terminal(const std::string &user, bool twice) {
    if (isatty(STDIN_FILENO) == 0) {
        return Error{"a password is needed for " + user +
                     ", but there is no terminal for a prompt; set PGPASSWORD or use ~/.pgpass"};
    }
    const NoEcho silence;
    std::array<char, 4096> typed{};
    const std::string prompt = "Password for " + user + ": ";
    const int failed = EVP_read_pw_string_min(typed.data(), 0, typed.size() - 1, prompt.c_str(), twice ? 1 : 0);
    SecretText password(typed.data());
    wipe(typed.data(), typed.size());
    return failed != 0 ? Result<SecretText>(Error{"could not read the password; nothing was changed"})
                       : std::move(password);
}

} // namespace

Result<SecretText> type_password(const std::string &user) { return ask_on_terminal(user, false); }

Result<SecretText> type_new_password(const std::string &user) { return ask_on_terminal(user, true); }

} // namespace pgbalancer
