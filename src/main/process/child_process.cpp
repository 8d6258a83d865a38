#include "main/process/child_process.h"

#include "common/descriptors.h"
#include "common/log.h"
#include "common/privileges.h"
#include "main/process/child_policy.h"

#include <algorithm>
#include <cerrno>
#include <csignal>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <ctime>
#include <fcntl.h>
#include <poll.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>
#include <utility>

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
        if (fd > from) {
            close_descriptors(from, fd - 1);
        }
        from = std::max(from, fd + 1);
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
    return spec.number < 0 ? spec.role : fmt::format("{} {}", spec.role, spec.number);
}

[[noreturn]] void run_child(ProcessTitle &title, const ChildSpec &spec, pid_t supervisor) {
    reset_signals();
    // Wake the child if the supervisor dies. A stopped child would otherwise keep the port from a successor.
    prctl(PR_SET_PDEATHSIG, SIGCONT);
    log_set_role(spec.role, spec.number);
    close_others(spec.keep);
    if (!spec.keeps_file_capabilities) {
        drop_file_capabilities();
    }
    if (!spec.keeps_network_capabilities) {
        drop_network_capabilities();
    }
    title.set(title_of(spec));
    const UniqueFd watched(static_cast<int>(syscall(SYS_pidfd_open, supervisor, 0)));
    const int code = spec.body();
    if (!spec.leftover_files.empty() && supervisor_died(watched, supervisor, code == 0)) {
        for (const LeftoverFile &left : spec.leftover_files) {
            remove_abandoned(left, supervisor);
        }
    }
    // exit() rather than _exit(), so that a sanitizer can report. The supervisor's objects are not destroyed, because
    // the stack is not unwound.
    exit(code);
}

// Returns 0 if the kernel does not report the time; the child then counts as not running.
std::chrono::nanoseconds processor_time_of(pid_t pid) {
    clockid_t clock = 0;
    timespec used{};
    if (clock_getcpuclockid(pid, &clock) != 0 || clock_gettime(clock, &used) != 0) {
        return {};
    }
    return std::chrono::seconds(used.tv_sec) + std::chrono::nanoseconds(used.tv_nsec);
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
        heartbeat_word = beats;
        run_child(title, spec, supervisor);
    }
    const int error = errno;
    sigprocmask(SIG_SETMASK, &before, nullptr);
    if (pid < 0) {
        return make_error("could not fork: {}", strerror(error));
    }
    if (beats != nullptr) {
        spec.watch->add(pid, title_of(spec), *beats);
    }
    return pid;
}

std::string describe_end(int status) {
    if (WIFSIGNALED(status)) {
        const int signal = WTERMSIG(status);
        return fmt::format("was killed by signal {} ({})", signal, strsignal(signal));
    }
    return fmt::format("ended with exit code {}", WEXITSTATUS(status));
}

bool has_crashed(int status) {
    constexpr int kCrashes[] = {SIGABRT, SIGBUS, SIGFPE, SIGILL, SIGSEGV, SIGSYS, SIGTRAP};
    return WIFSIGNALED(status) && std::ranges::count(kCrashes, WTERMSIG(status)) != 0;
}

void log_crash(pid_t pid, int status) {
    if (has_crashed(status)) {
        log_at(LogLevel::error, "process {} {}", pid, describe_end(status));
    }
}

pid_t reap_process(pid_t pid, int options) {
    int status = 0;
    const pid_t ended = waitpid(pid, &status, options);
    log_crash(ended, status);
    return ended;
}

// ---- ChildWatch ----

HeartbeatShm *ChildWatch::free_heartbeat() const {
    std::vector<bool> taken(heartbeats_.size());
    for (const Child &child : children_) {
        taken[static_cast<size_t>(child.heartbeat - heartbeats_.data())] = true;
    }
    for (size_t i = 0; i < taken.size(); i++) {
        if (!taken[i]) {
            heartbeats_[i].store(0, std::memory_order_relaxed);
            return &heartbeats_[i];
        }
    }
    return nullptr;
}

void ChildWatch::add(pid_t pid, std::string name, HeartbeatShm &heartbeat) {
    children_.push_back({.pid = pid, .name = std::move(name), .heartbeat = &heartbeat});
}

void ChildWatch::remove(pid_t pid) {
    std::erase_if(children_, [pid](const Child &child) { return child.pid == pid; });
}

void ChildWatch::tick(std::chrono::milliseconds timeout) {
    for (Child &child : children_) {
        // A process that waits for a disk may survive SIGKILL for a while. It counts as silent until it is reaped.
        if (!child.killed) {
            check_child(child, timeout);
        }
    }
}

void ChildWatch::check_child(Child &child, std::chrono::milliseconds timeout) {
    const uint32_t beat = child.heartbeat->load(std::memory_order_relaxed);
    const auto used = processor_time_of(child.pid);
    child.silence = add_silence(child.silence, {.beat = std::exchange(child.last_beat, beat) != beat,
                                                .blocks = (beat & kHeartbeatBlocks) != 0,
                                                .processor_time = used - std::exchange(child.processor_time, used)});
    const SilenceVerdict verdict = judge_silence(child.silence, timeout);
    const bool silent = verdict != SilenceVerdict::responds;
    const bool was_silent = std::exchange(child.silent, silent);
    if (verdict == SilenceVerdict::kill) {
        log_at(LogLevel::error, "{} (PID {}) did not respond within child_response_timeout; killing the process",
               child.name, child.pid);
        kill(child.pid, SIGKILL); // the child has not been reaped, so its pid cannot have been reused
        child.killed = true;
    } else if (silent != was_silent) {
        log_at(silent ? LogLevel::warning : LogLevel::notice, "{} (PID {}) {}", child.name, child.pid,
               silent ? "does not respond" : "responds again");
    }
}

bool ChildWatch::is_silent(pid_t pid) const {
    return std::ranges::any_of(children_, [pid](const Child &child) { return child.pid == pid && child.silent; });
}

std::string ChildWatch::silent_names() const {
    std::string names;
    for (const Child &child : children_) {
        if (child.silent) {
            names += (names.empty() ? "" : ", ") + child.name;
        }
    }
    return names;
}

// ---- ChildLink ----

ChildLink::ChildLink(EventLoop &loop, UniqueFd fd, Owner &owner) : owner_(owner), channel_(std::move(fd)) {
    channel_.queue_when_full(loop);
    event_.arm<&ChildLink::on_readable>(loop, channel_.fd(), EV_READ, this);
}

bool ChildLink::send(ControlType type, std::span<const std::byte> body, int fd) {
    return !lost_ && channel_.send(type, body, fd);
}

void ChildLink::drain() {
    while (!lost_) {
        auto received = channel_.receive();
        if (!received) {
            lost_ = true;
            event_.disarm();
            owner_.on_link_lost(received.error());
            return;
        }
        if (!*received) {
            return;
        }
        owner_.on_message(std::move(**received));
    }
}

// ---- HelperProcess ----

Status HelperProcess::start(const std::string &role, const std::function<int(int)> &body, std::vector<int> keep) {
    Pipe pipe;
    if (!pipe.open()) {
        return system_error("could not create a pipe");
    }
    keep.push_back(pipe.read_end.get());
    const Result<pid_t> pid = fork_child(title_, {.role = role,
                                                  .keep = std::move(keep),
                                                  .body = [&] { return body(pipe.read_end.get()); },
                                                  .leftover_files = {},
                                                  .keeps_network_capabilities = true,
                                                  .watch = watch_});
    if (!pid) {
        return pid.error();
    }
    pid_ = *pid;
    dismissal_ = std::move(pipe.write_end);
    return Ok{};
}

bool HelperProcess::reap(pid_t pid) {
    if (pid != pid_ || pid == 0) {
        return false;
    }
    pid_ = 0;
    dismissal_.reset();
    return true;
}

bool is_dismissed(int dismissal, int wait_ms) {
    heartbeat();
    pollfd closed{.fd = dismissal, .events = 0, .revents = 0};
    return poll(&closed, 1, wait_ms) > 0;
}

} // namespace pgbalancer
