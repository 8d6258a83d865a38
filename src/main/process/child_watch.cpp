#include "main/process/child_watch.h"

#include "common/heartbeat.h"
#include "common/log.h"
#include "main/process/silence_policy.h"

#include <algorithm>
#include <csignal>
#include <ctime>
#include <utility>

namespace pgbalancer {

namespace {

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
            look_at(child, timeout);
        }
    }
}

void ChildWatch::look_at(Child &child, std::chrono::milliseconds timeout) {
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

} // namespace pgbalancer
