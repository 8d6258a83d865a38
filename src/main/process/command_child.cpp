#include "main/process/command_child.h"

#include "common/descriptors.h"

#include <csignal>
#include <cstdlib>
#include <cstring>
#include <fcntl.h>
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

} // namespace pgbalancer
