#include "main/process/command_process.h"

#include "common/clock.h"
#include "common/heartbeat.h"
#include "common/unique_fd.h"
#include "main/process/command_child.h"
#include "main/process/outside_command.h"

#include <array>
#include <cerrno>
#include <csignal>
#include <cstdlib>
#include <cstring>
#include <fcntl.h>
#include <poll.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

namespace pgbalancer {

namespace {

using namespace std::chrono_literals;

// How often the listener is asked whether the command should continue.
constexpr auto kTurn = 100ms;
constexpr size_t kLongestLine = 4096;

// Splits a command's output into lines. A carriage return also ends a line, because progress displays use it.
class LineReader {
  public:
    LineReader(UniqueFd fd, CommandRunner::Listener &listener) : fd_(std::move(fd)), listener_(listener) {}

    int fd() const { return fd_.get(); }
    // Reads all available output. Returns false at end of file or on an error.
    bool read_on() {
        std::array<char, 4096> buffer;
        for (;;) {
            const ssize_t n = read(fd_.get(), buffer.data(), buffer.size());
            if (n < 0 && errno == EINTR) {
                continue;
            }
            if (n <= 0) {
                return n < 0 && errno == EAGAIN;
            }
            for (const char c : std::string_view(buffer.data(), static_cast<size_t>(n))) {
                take(c);
            }
        }
    }
    void finish() {
        read_on();
        take('\n');
    }

  private:
    void take(char c) {
        if (c != '\n' && c != '\r') {
            if (line_.size() < kLongestLine) {
                line_ += c;
            }
        } else if (!line_.empty()) {
            listener_.on_line(line_);
            line_.clear();
        }
    }

    UniqueFd fd_;
    CommandRunner::Listener &listener_;
    std::string line_;
};

Error failed(const std::string &how) { return Error{how}; }

Status outcome(int status) {
    const std::string end = end_of_command(status);
    return end.empty() ? Status(Ok{}) : failed(end);
}

} // namespace

Status CommandProcess::run(const Command &command, Listener &listener) {
    int ends[2];
    if (pipe2(ends, O_CLOEXEC) != 0) {
        return failed(std::string("could not create a pipe: ") + strerror(errno));
    }
    LineReader lines(UniqueFd(ends[0]), listener);
    UniqueFd output(ends[1]);
    fcntl(lines.fd(), F_SETFL, O_NONBLOCK);
    const pid_t pid = fork();
    if (pid == 0) {
        if (!outside_.empty()) {
            stand_in_for_command(outside_, command.text, command.environment, output.get(), output.get());
        }
        become_command(command.text, command.environment, output.get(), output.get());
    }
    if (pid < 0) {
        return failed(std::string("could not fork: ") + strerror(errno));
    }
    output.reset();
    // Wait for the process to exit, not for the end of its output: a server that it started keeps the pipe open.
    const UniqueFd process(static_cast<int>(syscall(SYS_pidfd_open, pid, 0)));
    const auto began = monotonic_now();
    bool open = true;
    std::string why;
    int status = 0;
    while (waitpid(pid, &status, WNOHANG) == 0) {
        heartbeat();
        const bool late = command.timeout > 0ms && monotonic_now() - began >= command.timeout;
        if (why.empty() && (late || !listener.go_on())) {
            why = late ? "did not finish within " + std::to_string(command.timeout.count()) + " ms" : "was canceled";
        }
        if (!why.empty()) {
            kill(-pid, SIGKILL); // repeated in every turn: the child may not have created its process group yet
        }
        std::array<pollfd, 2> watched{pollfd{.fd = process.get(), .events = POLLIN, .revents = 0},
                                      pollfd{.fd = open ? lines.fd() : -1, .events = POLLIN, .revents = 0}};
        poll(watched.data(), watched.size(), static_cast<int>(kTurn.count()));
        open = open && lines.read_on();
    }
    lines.finish();
    return why.empty() ? outcome(status) : failed(why);
}

} // namespace pgbalancer
