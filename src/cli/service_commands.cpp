#include "cli/commands.h"

#include "common/unique_fd.h"
#include "main/process/lock_file.h"
#include "main/process/status_file.h"

#include <cerrno>
#include <csignal>
#include <cstdio>
#include <cstring>
#include <fcntl.h>
#include <optional>
#include <poll.h>
#include <string>
#include <sys/syscall.h>
#include <unistd.h>

namespace pgbalancer {

namespace {

constexpr int kUnknown = 4;

struct Instance {
    pid_t pid;
    // A pidfd, which unlike a pid never refers to another process. Empty on Linux before 5.3, or if a container runtime
    // forbids it.
    UniqueFd process;
};

// Returns the running instance, or nullopt. If the lookup itself fails, prints the error and sets `failed`.
std::optional<Instance> find_instance(const Config &config, bool &failed) {
    failed = false;
    const auto owner = find_owner(config.pid_file_name);
    if (!owner) {
        fprintf(stderr, "pgbalancer: %s\n", owner.error().message.c_str());
        failed = true;
        return std::nullopt;
    }
    if (!*owner) {
        return std::nullopt;
    }
    // glibc's own pidfd_open (2.36) cannot be called from C++: its header lacks extern "C".
    Instance instance{.pid = **owner, .process = UniqueFd(static_cast<int>(syscall(SYS_pidfd_open, **owner, 0)))};
    // Check that the process still holds the lock. This proves that its pid was not reused before pidfd_open.
    const auto again = find_owner(config.pid_file_name);
    if (!again || *again != *owner) {
        return std::nullopt;
    }
    return instance;
}

int signal_of(ShutDownMode mode) {
    switch (mode) {
    case ShutDownMode::smart: return SIGTERM;
    case ShutDownMode::fast: return SIGINT;
    case ShutDownMode::immediate: return SIGQUIT;
    }
    return SIGTERM;
}

bool send_signal(const Instance &instance, int signal) {
    const int status =
        instance.process ? static_cast<int>(syscall(SYS_pidfd_send_signal, instance.process.get(), signal, nullptr, 0))
                         : kill(instance.pid, signal);
    if (status == 0) {
        return true;
    }
    fprintf(stderr, "pgbalancer: could not signal process %d: %s\n", instance.pid, strerror(errno));
    return false;
}

// Returns true if the process exits within `timeout`.
bool await_end(const Instance &instance, std::chrono::milliseconds timeout) {
    if (instance.process) {
        pollfd ended{.fd = instance.process.get(), .events = POLLIN, .revents = 0}; // readable when its process ends
        return poll(&ended, 1, static_cast<int>(timeout.count())) == 1;
    }
    constexpr std::chrono::milliseconds kInterval{50};
    for (auto left = timeout; left.count() > 0; left -= kInterval) {
        if (kill(instance.pid, 0) != 0 && errno == ESRCH) {
            return true;
        }
        poll(nullptr, 0, static_cast<int>(kInterval.count()));
    }
    return false;
}

} // namespace

int stop_instance(const Config &config, ShutDownMode mode, std::chrono::seconds timeout) {
    bool failed = false;
    const auto instance = find_instance(config, failed);
    if (!instance) {
        if (!failed) {
            fprintf(stderr, "pgbalancer: not running\n");
        }
        return failed ? 1 : 0;
    }
    if (!send_signal(*instance, signal_of(mode))) {
        return 1;
    }
    if (await_end(*instance, timeout)) {
        printf("pgbalancer has stopped\n");
        return 0;
    }
    fprintf(stderr, "pgbalancer: process %d has not stopped within %lld s%s\n", instance->pid,
            static_cast<long long>(timeout.count()),
            mode == ShutDownMode::smart ? ": clients are still in transactions; use \"stop -m fast\" to disconnect them"
                                        : "");
    return 1;
}

int reload_instance(const Config &config) {
    bool failed = false;
    const auto instance = find_instance(config, failed);
    if (!instance) {
        if (!failed) {
            fprintf(stderr, "pgbalancer: not running\n");
        }
        return 1;
    }
    return send_signal(*instance, SIGHUP) ? 0 : 1;
}

int show_instance_status(const Config &config) {
    bool failed = false;
    const auto instance = find_instance(config, failed);
    if (!instance) {
        if (!failed) {
            printf("pgbalancer is not running\n");
        }
        return failed ? kUnknown : kExitNotRunning;
    }
    printf("pgbalancer is running (PID %d)\n", instance->pid);
    const UniqueFd fd(open(StatusFile::path_in(config.work_dir).c_str(), O_RDONLY | O_CLOEXEC));
    char text[4096];
    ssize_t n = 0;
    while (fd && (n = read(fd.get(), text, sizeof text)) > 0) {
        fwrite(text, 1, static_cast<size_t>(n), stdout);
    }
    return 0;
}

} // namespace pgbalancer
