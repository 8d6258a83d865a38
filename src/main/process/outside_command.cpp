#include "main/process/outside_command.h"

#include "common/passed_descriptor.h"
#include "common/private_socket.h"
#include "common/words.h"
#include "ipc/control_channel.h"
#include "main/process/command_child.h"

#include <algorithm>
#include <array>
#include <cerrno>
#include <csignal>
#include <cstdio>
#include <cstdlib>
#include <optional>
#include <poll.h>
#include <string_view>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

namespace pgbalancer {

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

} // namespace pgbalancer
