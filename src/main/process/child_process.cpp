#include "main/process/child_process.h"

#include "common/descriptors.h"
#include "common/heartbeat.h"
#include "common/log.h"
#include "common/rights.h"
#include "common/unique_fd.h"
#include "main/process/child_watch.h"
#include "main/process/process_title.h"

#include <algorithm>
#include <cerrno>
#include <csignal>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <poll.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

namespace pgbalancer {

namespace {

// A child must not run the supervisor's signal handlers: libevent's would write to the supervisor's wake-up socket.
void reset_signals() {
    for (const int ignored : {SIGINT, SIGTERM, SIGQUIT, SIGHUP, SIGUSR1, SIGUSR2, SIGPIPE}) {
        signal(ignored, SIG_IGN);
    }
    signal(SIGCHLD, SIG_DFL);
    sigset_t none;
    sigemptyset(&none);
    sigprocmask(SIG_SETMASK, &none, nullptr);
}

// Closes all inherited descriptors except `keep`. This matters most for other children's control channels: while a copy
// is open, those children cannot see the supervisor die. The supervisor's event loop is closed by descriptor only,
// because its destructor would change the epoll set that the supervisor still uses.
void close_others(std::vector<int> keep) {
    keep.push_back(STDERR_FILENO);
    keep.push_back(log_descriptor());
    std::ranges::sort(keep);
    int from = STDERR_FILENO + 1;
    for (const int fd : keep) {
        if (fd >= from) {
            close_descriptors(from, fd - 1);
            from = fd + 1;
        }
    }
    close_descriptors(from);
}

// Returns true if the supervisor is dead, so that its locks are released and its children reparented. The control
// channel closes a moment before that, so a child that exits without being `ordered` to waits up to a second here.
bool supervisor_died(const UniqueFd &supervisor, pid_t pid, bool ordered) {
    constexpr int kMomentMs = 1000;
    if (!supervisor) {
        return getppid() != pid; // no pidfd: the kernel is older than 5.3
    }
    pollfd state{.fd = supervisor.get(), .events = POLLIN, .revents = 0};
    return poll(&state, 1, ordered ? 0 : kMomentMs) > 0;
}

std::string title_of(const ChildSpec &spec) {
    return spec.number < 0 ? spec.role : spec.role + " " + std::to_string(spec.number);
}

[[noreturn]] void run_child(ProcessTitle &title, const ChildSpec &spec, pid_t supervisor) {
    reset_signals();
    // Wake the child if the supervisor dies. A stopped child would otherwise keep the port from a successor.
    prctl(PR_SET_PDEATHSIG, SIGCONT);
    close_others(spec.keep);
    give_up_file_rights();
    if (!spec.keeps_network_rights) {
        give_up_network_rights();
    }
    title.set(title_of(spec));
    log_set_role(spec.role, spec.number);
    const UniqueFd watched(static_cast<int>(syscall(SYS_pidfd_open, supervisor, 0)));
    const int code = spec.body();
    if (!spec.left_files.empty() && supervisor_died(watched, supervisor, code == 0)) {
        for (const LeftFile &left : spec.left_files) {
            remove_abandoned(left, supervisor);
        }
    }
    // exit() rather than _exit(), so that a sanitizer can report. The supervisor's objects are not destroyed, because
    // the stack is not unwound.
    exit(code);
}

} // namespace

Result<pid_t> fork_child(ProcessTitle &title, const ChildSpec &spec) {
    sigset_t all;
    sigset_t before;
    sigfillset(&all);
    sigprocmask(SIG_SETMASK, &all, &before);
    // Flush stdio first, or both processes would write the buffered output.
    fflush(nullptr);
    const pid_t supervisor = getpid();
    HeartbeatShm *beats = spec.watch == nullptr ? nullptr : spec.watch->free_heartbeat();
    const pid_t pid = fork();
    if (pid == 0) {
        use_heartbeat(beats);
        run_child(title, spec, supervisor);
    }
    const int error = errno;
    sigprocmask(SIG_SETMASK, &before, nullptr);
    if (pid < 0) {
        return Error{std::string("could not fork: ") + strerror(error)};
    }
    if (beats != nullptr) {
        spec.watch->add(pid, title_of(spec), *beats);
    }
    return pid;
}

} // namespace pgbalancer
