#include "main/process/subprocess.h"

#include "common/clock.h"
#include "common/descriptors.h"
#include "common/event_loop.h"
#include "common/text.h"
#include "ipc/control_channel.h"

#include <algorithm>
#include <array>
#include <cerrno>
#include <csignal>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <fcntl.h>
#include <poll.h>
#include <string_view>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/wait.h>

namespace pgbalancer {

namespace {

// ---- In the forked child ----

constexpr const char *kSocketVariable = "PGBALANCER_COMMAND_SOCKET";
constexpr int kExitResultUnknown = 126;

// Environment variables that describe pgbalancer's own service, and are not passed to the command service.
constexpr std::string_view kOwnVariables[] = {kSocketVariable, "NOTIFY_SOCKET",    "INVOCATION_ID", "JOURNAL_STREAM",
                                              "LISTEN_FDS",    "LISTEN_FDNAMES",   "LISTEN_PID",    "WATCHDOG_USEC",
                                              "MAINPID",       "SYSTEMD_EXEC_PID", "WATCHDOG_PID"};

bool is_passed_on(std::string_view name) { return !std::ranges::contains(kOwnVariables, name); }

// Builds the request to the command service: the command, then its environment variables, each followed by a zero byte.
std::string service_request(const ShellCommand &command) {
    std::string request = command.text + '\0';
    for (char **variable = environ; *variable != nullptr; variable++) {
        const std::string_view assignment(*variable);
        if (is_passed_on(assignment.substr(0, assignment.find('=')))) {
            request.append(assignment).push_back('\0');
        }
    }
    for (const auto &[name, value] : command.environment) {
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

// Runs the command in the command service, and exits as the command did. Returns only if it could not be sent.
void run_in_service(const ShellCommand &command, const Subprocess::Options &options) {
    const auto service = connect_private_socket(options.service_socket);
    const auto request = seal_text(service_request(command));
    if (!service || !request || !pass_descriptor(service->get(), request->get()) ||
        !pass_descriptor(service->get(), options.output) || !pass_descriptor(service->get(), options.errors)) {
        dprintf(options.errors, "could not send the command to %s; running it inside pgbalancer's own service\n",
                options.service_socket.c_str());
        return;
    }
    int status = 0;
    if (!await_packet(service->get(), -1) || recv(service->get(), &status, sizeof status, 0) != sizeof status) {
        dprintf(options.errors, "the result of the command is unknown: see systemctl status 'pgbalancer-command*'\n");
        _exit(kExitResultUnknown);
    }
    if (WIFSIGNALED(status)) {
        signal(WTERMSIG(status), SIG_DFL);
        raise(WTERMSIG(status));
    }
    _exit(WIFEXITED(status) ? WEXITSTATUS(status) : kExitResultUnknown);
}

[[noreturn]] void exec_command(const ShellCommand &command, const Subprocess::Options &options) {
    if (options.detached) {
        setsid();
        if (!options.service_socket.empty()) {
            run_in_service(command, options);
        }
        for (int number = 1; number < NSIG; number++) {
            signal(number, SIG_DFL);
        }
        sigset_t none;
        sigemptyset(&none);
        sigprocmask(SIG_SETMASK, &none, nullptr);
        dup2(open("/dev/null", O_RDONLY | O_CLOEXEC), STDIN_FILENO);
    }
    dup2(options.output, STDOUT_FILENO);
    dup2(options.errors, STDERR_FILENO);
    if (options.detached) {
        close_descriptors(STDERR_FILENO + 1);
    }
    if (!options.inherits_environment) {
        clearenv();
    }
    for (const auto &[name, value] : command.environment) {
        setenv(name.c_str(), value.c_str(), 1);
    }
    if (options.program.empty()) {
        execl("/bin/sh", "sh", "-c", command.text.c_str(), nullptr);
    } else {
        std::vector<char *> words;
        words.reserve(options.program.size() + 1);
        for (const std::string &word : options.program) {
            words.push_back(const_cast<char *>(word.c_str()));
        }
        words.push_back(nullptr);
        execvp(words[0], words.data());
    }
    _exit(127);
}

// ---- In the parent ----

// Splits a command's output into lines. A carriage return also ends a line, because progress displays use it.
class LineReader {
  public:
    LineReader(int fd, const CommandSpec &command) : fd_(fd), command_(command) {}

    // Reads all available output. Returns false at end of file or on an error.
    bool read() {
        return read_available(fd_, [this](std::string_view text) {
            for (const char c : text) {
                add(c);
            }
        });
    }
    void finish() {
        read();
        add('\n');
    }

  private:
    static constexpr size_t kMaxLineBytes = 4096;

    void add(char c) {
        if (c != '\n' && c != '\r') {
            if (line_.size() < kMaxLineBytes) {
                line_ += c;
            }
        } else if (!line_.empty()) {
            command_.on_line(line_);
            line_.clear();
        }
    }

    int fd_;
    const CommandSpec &command_;
    std::string line_;
};

int refuse_request(const char *why) {
    fprintf(stderr, "pgbalancer run-command: %s\n", why);
    return 1;
}

} // namespace

Subprocess::~Subprocess() {
    if (pid_ != 0) {
        kill_group();
        kill(pid_, SIGKILL); // the child may not have created its process group yet
        wait();
    }
}

bool Subprocess::start(const ShellCommand &command, const Options &options) {
    const pid_t pid = fork();
    if (pid == 0) {
        exec_command(command, options);
    }
    if (pid < 0) {
        return false;
    }
    pid_ = pid;
    pidfd_.reset(static_cast<int>(syscall(SYS_pidfd_open, pid, 0)));
    return true;
}

std::optional<int> Subprocess::try_wait() {
    int status = 0;
    if (pid_ != 0 && waitpid(pid_, &status, WNOHANG) == 0) {
        return std::nullopt;
    }
    pid_ = 0;
    return status;
}

int Subprocess::wait() {
    int status = 0;
    while (pid_ != 0 && waitpid(pid_, &status, 0) < 0 && errno == EINTR) {
    }
    pid_ = 0;
    return status;
}

void Subprocess::kill_group() const {
    if (pid_ != 0) {
        kill(-pid_, SIGKILL);
    }
}

std::string command_failure(int wait_status) {
    if (WIFSIGNALED(wait_status)) {
        return fmt::format("was terminated by signal {}", strsignal(WTERMSIG(wait_status)));
    }
    const int code = WEXITSTATUS(wait_status);
    return code == 0 ? std::string() : fmt::format("ended with exit code {}", code);
}

Status run_shell_command(const CommandSpec &command, const std::string &service_socket) {
    constexpr int kTurnMs = 100; // how often keep_running is called
    Pipe output;
    if (!output.open()) {
        return system_error("could not create a pipe");
    }
    fcntl(output.read_end.get(), F_SETFL, O_NONBLOCK);
    Subprocess process;
    if (!process.start(
            {command.text, command.environment},
            {.output = output.write_end.get(), .errors = output.write_end.get(), .service_socket = service_socket})) {
        return system_error("could not fork");
    }
    output.write_end.reset();
    LineReader lines(output.read_end.get(), command);
    const auto began = monotonic_now();
    bool open = true;
    std::string failure;
    // Wait for the process to exit, not for the end of its output: a server that it started keeps the pipe open.
    std::optional<int> status = process.try_wait();
    for (; !status; status = process.try_wait()) {
        heartbeat();
        const bool late = command.timeout.count() > 0 && monotonic_now() - began >= command.timeout;
        if (failure.empty() && (late || !command.keep_running())) {
            failure = late ? fmt::format("did not finish within {} ms", command.timeout.count()) : "was canceled";
        }
        if (!failure.empty()) {
            process.kill_group();
        }
        std::array<pollfd, 2> watched{pollfd{.fd = process.exit_fd(), .events = POLLIN, .revents = 0},
                                      pollfd{.fd = open ? output.read_end.get() : -1, .events = POLLIN, .revents = 0}};
        poll(watched.data(), watched.size(), kTurnMs);
        open = open && lines.read();
    }
    lines.finish();
    if (failure.empty()) {
        failure = command_failure(*status);
    }
    return failure.empty() ? Status(Ok{}) : Error{failure};
}

// ---- The command service ----

std::string command_service_socket() {
    const char *path = getenv(kSocketVariable);
    return path == nullptr ? std::string() : path;
}

int run_command_service() {
    constexpr int kRequestTimeoutMs = 10000; // the descriptors should arrive at once
    constexpr int kKillRetryMs = 100;
    if (!is_peer_same_user_or_root(STDIN_FILENO)) {
        return refuse_request("standard input is not a socket of this account; only systemd should start this command");
    }
    std::array<UniqueFd, 3> passed; // request, output, errors
    for (UniqueFd &fd : passed) {
        auto taken = await_packet(STDIN_FILENO, kRequestTimeoutMs) ? take_descriptor(STDIN_FILENO) : std::nullopt;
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
    ShellCommand command{.text = std::string(take_until(rest, '\0')), .environment = {}};
    while (!rest.empty()) {
        std::string_view assignment = take_until(rest, '\0');
        const std::string name(take_until(assignment, '='));
        command.environment.emplace_back(name, assignment);
    }
    Subprocess process;
    if (!process.start(command,
                       {.output = passed[1].get(), .errors = passed[2].get(), .inherits_environment = false})) {
        return refuse_request("could not fork");
    }
    // Wait for the command. Kill it if the process that sent it closes the socket first.
    const int timeout_ms = process.exit_fd() >= 0 ? -1 : static_cast<int>(Subprocess::kPollPeriod.count());
    std::optional<int> status = process.try_wait();
    for (; !status; status = process.try_wait()) {
        std::array<pollfd, 2> watched{pollfd{.fd = process.exit_fd(), .events = POLLIN, .revents = 0},
                                      pollfd{.fd = STDIN_FILENO, .events = POLLIN | POLLRDHUP, .revents = 0}};
        if (poll(watched.data(), watched.size(), timeout_ms) > 0 && watched[1].revents != 0) {
            process.kill_group();
            poll(watched.data(), 1, kKillRetryMs);
        }
    }
    (void)send(STDIN_FILENO, &*status, sizeof(int), MSG_NOSIGNAL);
    return 0;
}

} // namespace pgbalancer
