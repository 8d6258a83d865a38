#include "main/process/daemon.h"

#include "common/descriptors.h"
#include "common/system_error.h"

#include <cerrno>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <fcntl.h>
#include <sys/wait.h>

namespace pgbalancer {

namespace {

// The pipe carries one byte with the exit code, then the message up to end of file.
[[noreturn]] void wait_for_notice(const UniqueFd &pipe, pid_t intermediate) {
    waitpid(intermediate, nullptr, 0);
    std::string notice;
    char buffer[1024];
    for (;;) {
        const ssize_t n = read(pipe.get(), buffer, sizeof buffer);
        if (n > 0) {
            notice.append(buffer, static_cast<size_t>(n));
        } else if (n == 0 || errno != EINTR) {
            break;
        }
    }
    if (notice.empty()) {
        fprintf(stderr, "pgbalancer: the daemon exited before startup was complete\n");
        exit(1);
    }
    if (notice.size() > 1) {
        fprintf(stderr, "pgbalancer: %s\n", notice.c_str() + 1);
    }
    exit(static_cast<unsigned char>(notice[0]));
}

// Redirects the standard streams to /dev/null. Otherwise a reader of the output would wait until the service ends.
Status detach_standard_streams() {
    const UniqueFd null(open("/dev/null", O_RDWR | O_CLOEXEC));
    if (!null) {
        return system_error("/dev/null");
    }
    for (const int stream : {STDIN_FILENO, STDOUT_FILENO, STDERR_FILENO}) {
        if (dup2(null.get(), stream) < 0) {
            return system_error("dup2");
        }
    }
    return Ok{};
}

} // namespace

void StartNotice::tell(int exit_code, std::string_view message) {
    if (pipe_) {
        const std::string notice = static_cast<char>(exit_code) + std::string(message);
        // A write error is ignored: it means that the original process no longer waits.
        [[maybe_unused]] const ssize_t n = write(pipe_.get(), notice.data(), notice.size());
    }
    pipe_.reset();
}

Result<StartNotice> become_daemon() {
    int ends[2];
    if (pipe2(ends, O_CLOEXEC) != 0) {
        return system_error("pipe");
    }
    UniqueFd reader(ends[0]);
    UniqueFd writer(ends[1]);
    fflush(nullptr);
    const pid_t intermediate = fork();
    if (intermediate < 0) {
        return system_error("fork");
    }
    if (intermediate > 0) {
        writer.reset();
        wait_for_notice(reader, intermediate);
    }
    // A new session has no terminal. The second fork makes the daemon a non-leader, which can never acquire one.
    setsid();
    const pid_t daemon = fork();
    if (daemon != 0) {
        _exit(daemon < 0 ? 1 : 0);
    }
    if (chdir("/") != 0) {
        return system_error("chdir");
    }
    // Close all inherited descriptors: another process may be waiting for the last copy of one to be closed.
    constexpr int kFirst = STDERR_FILENO + 1;
    reader.reset();
    if (writer.get() != kFirst) {
        writer.reset(dup3(writer.get(), kFirst, O_CLOEXEC));
    }
    if (!writer) {
        return system_error("dup3");
    }
    close_descriptors(kFirst + 1);
    if (Status detached = detach_standard_streams(); !detached) {
        return detached.error();
    }
    return StartNotice(std::move(writer));
}

} // namespace pgbalancer
