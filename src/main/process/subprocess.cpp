#include "main/process/subprocess.h"

#include "common/clock.h"
#include "common/descriptors.h"
#include "common/heartbeat.h"
#include "common/unique_fd.h"
#include "common/words.h"
#include "ipc/control_channel.h"

#include <algorithm>
#include <array>
#include <cerrno>
#include <csignal>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <fcntl.h>
#include <optional>
#include <poll.h>
#include <string_view>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

namespace pgbalancer {

// The command may start a process that runs for good, such as a server, so it must not inherit pgbalancer's state.
void become_command(const std::string &text, const std::vector<std::pair<std::string, std::string>> &environment,
                    int output, int errors) {
    setsid();
    for (int number = 1; number < NSIG; number++) {
        signal(number, SIG_DFL);
    }
    sigset_t none;
    sigemptyset(&none);
    sigprocmask(SIG_SETMASK, &none, nullptr);
    const int input = open("/dev/null", O_RDONLY | O_CLOEXEC);
    dup2(input, STDIN_FILENO);
    dup2(output, STDOUT_FILENO);
    dup2(errors, STDERR_FILENO);
    close_descriptors(STDERR_FILENO + 1);
    for (const auto &[name, value] : environment) {
        setenv(name.c_str(), value.c_str(), 1);
    }
    execl("/bin/sh", "sh", "-c", text.c_str(), nullptr);
    _exit(127);
}

std::string end_of_command(int wait_status) {
    if (WIFSIGNALED(wait_status)) {
        return std::string("was terminated by signal ") + strsignal(WTERMSIG(wait_status));
    }
    return WEXITSTATUS(wait_status) == 0 ? std::string()
                                         : "ended with exit code " + std::to_string(WEXITSTATUS(wait_status));
}

namespace {

constexpr const char *kVariable = "PGBALANCER_COMMAND_SOCKET";
constexpr int kPatienceMs = 10000; // time limit for events that should follow at once
constexpr int kLost = 126;

// Environment variables that describe pgbalancer's own service, and are not passed to the command.
constexpr std::string_view kOwnVariables[] = {kVariable,    "NOTIFY_SOCKET",    "INVOCATION_ID", "JOURNAL_STREAM",
                                              "LISTEN_FDS", "LISTEN_FDNAMES",   "LISTEN_PID",    "WATCHDOG_USEC",
                                              "MAINPID",    "SYSTEMD_EXEC_PID", "WATCHDOG_PID"};

bool is_passed_on(std::string_view name) { return std::ranges::find(kOwnVariables, name) == std::end(kOwnVariables); }

// Builds the request: the command, then its environment variables, each followed by a zero byte.
std::string request_text(const std::string &text, const std::vector<std::pair<std::string, std::string>> &environment) {
    std::string request = text + '\0';
    for (char **variable = environ; *variable != nullptr; variable++) {
        const std::string_view assignment(*variable);
        if (is_passed_on(assignment.substr(0, assignment.find('=')))) {
            request.append(assignment).push_back('\0');
        }
    }
    for (const auto &[name, value] : environment) {
        if (is_passed_on(name)) {
            request.append(name).append("=").append(value).push_back('\0');
        }
    }
    return request;
}

bool await_packet(int socket, int timeout_ms) {
    pollfd state{.fd = socket, .events = POLLIN, .revents = 0};
    int ready = 0;
    do {
        ready = poll(&state, 1, timeout_ms);
    } while (ready < 0 && errno == EINTR);
    return ready > 0;
}

[[noreturn]] void end_as(int wait_status) {
    if (WIFSIGNALED(wait_status)) {
        signal(WTERMSIG(wait_status), SIG_DFL);
        raise(WTERMSIG(wait_status));
    }
    _exit(WIFEXITED(wait_status) ? WEXITSTATUS(wait_status) : kLost);
}

// Waits for the command and returns its wait status. Kills its process group if the `asker` socket closes first.
int await_end(pid_t pid, int asker) {
    const UniqueFd process(static_cast<int>(syscall(SYS_pidfd_open, pid, 0)));
    const int timeout_ms = process ? -1 : 50; // Linux has no pidfd before 5.3
    int status = 0;
    while (waitpid(pid, &status, WNOHANG) == 0) {
        std::array<pollfd, 2> watched{pollfd{.fd = process.get(), .events = POLLIN, .revents = 0},
                                      pollfd{.fd = asker, .events = POLLIN | POLLRDHUP, .revents = 0}};
        if (poll(watched.data(), watched.size(), timeout_ms) > 0 && watched[1].revents != 0) {
            kill(-pid, SIGKILL);
            poll(watched.data(), 1, kPatienceMs / 100); // then retry: the process group may not exist yet
        }
    }
    return status;
}

int refuse_request(const char *why) {
    fprintf(stderr, "pgbalancer run-command: %s\n", why);
    return 1;
}

} // namespace

std::string outside_socket() {
    const char *path = getenv(kVariable);
    return path == nullptr ? std::string() : path;
}

void stand_in_for_command(const std::string &socket, const std::string &text,
                          const std::vector<std::pair<std::string, std::string>> &environment, int output, int errors) {
    setsid();
    const auto service = connect_privately(socket);
    const auto request = seal_text(request_text(text, environment));
    if (!service || !request || !pass_descriptor(service->get(), request->get()) ||
        !pass_descriptor(service->get(), output) || !pass_descriptor(service->get(), errors)) {
        dprintf(errors, "could not send the command to %s; running it inside pgbalancer's own service\n",
                socket.c_str());
        return;
    }
    int status = 0;
    if (!await_packet(service->get(), -1) || recv(service->get(), &status, sizeof status, 0) != sizeof status) {
        dprintf(errors, "the result of the command is unknown: see systemctl status 'pgbalancer-command*'\n");
        _exit(kLost);
    }
    end_as(status);
}

int run_outside_command() {
    if (!is_our_own(STDIN_FILENO)) {
        return refuse_request("standard input is not a socket of this account; only systemd should start this command");
    }
    std::array<UniqueFd, 3> passed; // request, output, errors
    for (UniqueFd &fd : passed) {
        auto taken = await_packet(STDIN_FILENO, kPatienceMs) ? take_descriptor(STDIN_FILENO) : std::nullopt;
        if (!taken) {
            return refuse_request("no command was received");
        }
        fd = std::move(*taken);
    }
    const auto request = read_sealed_text(passed[0]);
    if (!request) {
        return refuse_request(request.error().message.c_str());
    }
    std::string_view rest = *request;
    const std::string text(take_until(rest, '\0'));
    std::vector<std::pair<std::string, std::string>> environment;
    while (!rest.empty()) {
        std::string_view assignment = take_until(rest, '\0');
        const std::string name(take_until(assignment, '='));
        environment.emplace_back(name, assignment);
    }
    const pid_t pid = fork();
    if (pid == 0) {
        clearenv();
        become_command(text, environment, passed[1].get(), passed[2].get());
    }
    if (pid < 0) {
        return refuse_request("could not fork");
    }
    const int status = await_end(pid, STDIN_FILENO);
    (void)send(STDIN_FILENO, &status, sizeof status, MSG_NOSIGNAL);
    return 0;
}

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
