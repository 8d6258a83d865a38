#include "bctl/password.h"

#include <cstdio>
#include <termios.h>
#include <unistd.h>

namespace pgbalancer::bctl {

namespace {

constexpr size_t kMaxPasswordBytes = 4096;
constexpr char kControlC = 3;

// Turns off the terminal's echo for the lifetime of this object.
class Silence {
  public:
    Silence() : changed_(tcgetattr(STDIN_FILENO, &before_) == 0) {
        termios silent = before_;
        // Make Control-C end the line. As a signal, it would end the program and leave the echo off.
        silent.c_lflag &= ~static_cast<tcflag_t>(ECHO | ISIG);
        silent.c_cc[VEOL] = kControlC;
        changed_ = changed_ && tcsetattr(STDIN_FILENO, TCSAFLUSH, &silent) == 0;
    }
    ~Silence() {
        if (changed_) {
            tcsetattr(STDIN_FILENO, TCSAFLUSH, &before_);
            fputc('\n', stderr); // the user's newline was not echoed
        }
    }
    Silence(const Silence &) = delete;
    Silence &operator=(const Silence &) = delete;

  private:
    termios before_{};
    bool changed_;
};

// Reads a line byte by byte, so that later input stays available for the next prompt.
Attempt<std::string> read_bytes() {
    std::string line;
    char c = 0;
    ssize_t got = 0;
    while ((got = read(STDIN_FILENO, &c, 1)) == 1 && c != '\n' && c != kControlC && line.size() < kMaxPasswordBytes) {
        line += c;
    }
    if (got < 0 || (got == 0 && line.empty()) || c == kControlC) {
        return Failure{.code = ExitCode::usage, .message = "nothing was entered"};
    }
    return line;
}

} // namespace

Attempt<std::string> read_line(const char *prompt, Echo echo) {
    if (isatty(STDIN_FILENO) == 0) {
        return read_bytes();
    }
    if (echo == Echo::on) {
        fputs(prompt, stderr);
        return read_bytes();
    }
    const Silence silence; // turn the echo off first, because the user may type as soon as the prompt appears
    fputs(prompt, stderr);
    return read_bytes();
}

} // namespace pgbalancer::bctl
