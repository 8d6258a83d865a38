// event_loop.h: owning types for libevent. This is the only file that uses libevent's event functions (its HTTP
// functions are wrapped elsewhere).
//
// A process creates its EventLoop after its fork and never hands it to a child. Callbacks are noexcept member
// functions, bound at compile time: no allocation and no std::function. An event belongs to the object that owns the
// descriptor, and is declared after the descriptor so that it is destroyed first. Single-threaded.
#pragma once

#include "common/log.h"
#include "common/unique_fd.h"

#include <atomic>
#include <chrono>
#include <cstdint>
#include <cstdlib>
#include <event2/event.h>
#include <event2/event_struct.h>
#include <memory>
#include <sys/timerfd.h>
#include <unistd.h>

namespace pgbalancer {

class EventLoop {
  public:
    struct Options {
        // Ordinary timers can be late by a kernel tick, up to 10 ms. Precise ones cost a system call in each turn.
        bool precise_timers = false;
        // Set this in a process that forks. Otherwise a disarmed descriptor leaves the epoll set only at the next turn,
        // which saves system calls but fails after close(). A child's copy would then keep the descriptor in the set,
        // and its events would reach the next descriptor with that number.
        bool forks = false;
    };

    EventLoop() : EventLoop(Options{}) {}
    explicit EventLoop(Options options) {
        // By default libevent writes to standard error, for example a false warning when a child process sets up its
        // own signals after the parent did.
        event_set_log_callback([](int severity, const char *message) {
            log_at(severity == EVENT_LOG_ERR ? LogLevel::error : LogLevel::debug, "libevent: {}", message);
        });
        event_config *config = event_config_new();
        if (config == nullptr) {
            abort();
        }
        // Only one thread uses this base, so it needs no locks.
        event_config_set_flag(config, EVENT_BASE_FLAG_NOLOCK);
        event_config_set_flag(config, options.forks ? 0 : EVENT_BASE_FLAG_EPOLL_USE_CHANGELIST);
        event_config_set_flag(config, EVENT_BASE_FLAG_NO_CACHE_TIME);
        event_config_set_flag(config, options.precise_timers ? EVENT_BASE_FLAG_PRECISE_TIMER : 0);
        base_ = event_base_new_with_config(config);
        event_config_free(config);
        if (base_ == nullptr) {
            abort();
        }
    }
    ~EventLoop() { event_base_free(base_); }
    EventLoop(const EventLoop &) = delete;
    EventLoop &operator=(const EventLoop &) = delete;

    // Runs one turn: waits for events and runs their callbacks. Returns false if no event is registered, or on failure.
    [[nodiscard]] bool turn() { return event_base_loop(base_, EVLOOP_ONCE) == 0; }
    // Runs the callbacks of the events that are ready now.
    void turn_without_waiting() { event_base_loop(base_, EVLOOP_NONBLOCK); }
    event_base *raw() { return base_; }

  private:
    event_base *base_;
};

// Readiness of one descriptor. Level-triggered and persistent: stays registered until disarmed.
class IoEvent {
  public:
    IoEvent() = default;
    ~IoEvent() { disarm(); }
    IoEvent(const IoEvent &) = delete;
    IoEvent &operator=(const IoEvent &) = delete;

    // Calls owner->*Method(EV_READ | EV_WRITE | EV_CLOSED bits) while `what` holds. Arming again changes `what`.
    template <auto Method, class Owner> void arm(EventLoop &loop, int fd, short what, Owner *owner) {
        disarm();
        event_assign(&event_, loop.raw(), fd, static_cast<short>(what | EV_PERSIST), &trampoline<Method, Owner>, owner);
        if (event_add(&event_, nullptr) != 0) {
            abort();
        }
        interest_ = what;
    }
    void disarm() {
        if (interest_ != 0) {
            event_del(&event_);
            interest_ = 0;
        }
    }
    bool armed() const { return interest_ != 0; }
    short interest() const { return interest_; } // 0: not armed

  private:
    template <auto Method, class Owner> static void trampoline(evutil_socket_t, short what, void *owner) noexcept {
        (static_cast<Owner *>(owner)->*Method)(what);
    }
    struct event event_{};
    short interest_ = 0;
};

// Calls owner->*Method() after an interval, once or (repeating) until disarmed.
class TimerEvent {
  public:
    TimerEvent() = default;
    ~TimerEvent() { disarm(); }
    TimerEvent(const TimerEvent &) = delete;
    TimerEvent &operator=(const TimerEvent &) = delete;

    template <auto Method, class Owner>
    void arm(EventLoop &loop, std::chrono::microseconds after, Owner *owner, bool repeat = false) {
        disarm();
        event_assign(&event_, loop.raw(), -1, repeat ? EV_PERSIST : 0, &trampoline<Method, Owner>, owner);
        const timeval tv{.tv_sec = static_cast<time_t>(after.count() / 1000000),
                         .tv_usec = static_cast<suseconds_t>(after.count() % 1000000)};
        if (event_add(&event_, &tv) != 0) {
            abort();
        }
        used_ = true;
    }
    void disarm() {
        if (used_) {
            event_del(&event_);
            used_ = false;
        }
    }
    bool pending() const { return used_ && event_pending(&event_, EV_TIMEOUT, nullptr) != 0; }

  private:
    template <auto Method, class Owner> static void trampoline(evutil_socket_t, short, void *owner) noexcept {
        (static_cast<Owner *>(owner)->*Method)();
    }
    struct event event_{};
    bool used_ = false;
};

// Calls owner->*Method() at each interval, until disarmed. Uses a timerfd, because a loop without a pending TimerEvent
// does not need to read the clock at each turn.
class IntervalEvent {
  public:
    IntervalEvent() = default;
    ~IntervalEvent() { disarm(); }
    IntervalEvent(const IntervalEvent &) = delete;
    IntervalEvent &operator=(const IntervalEvent &) = delete;

    // `interval` must be shorter than a second.
    template <auto Method, class Owner> void arm(EventLoop &loop, std::chrono::nanoseconds interval, Owner *owner) {
        disarm();
        const timespec each{.tv_sec = 0, .tv_nsec = static_cast<long>(interval.count())};
        const itimerspec times{.it_interval = each, .it_value = each};
        timer_ = UniqueFd(timerfd_create(CLOCK_MONOTONIC, TFD_NONBLOCK | TFD_CLOEXEC));
        if (!timer_ || timerfd_settime(timer_.get(), 0, &times, nullptr) != 0) {
            abort();
        }
        event_assign(&event_, loop.raw(), timer_.get(), EV_READ | EV_PERSIST, &trampoline<Method, Owner>, owner);
        if (event_add(&event_, nullptr) != 0) {
            abort();
        }
    }
    void disarm() {
        if (timer_) {
            event_del(&event_);
            timer_.reset();
        }
    }

  private:
    template <auto Method, class Owner> static void trampoline(evutil_socket_t timer, short, void *owner) noexcept {
        uint64_t times = 0;
        if (read(timer, &times, sizeof times) == sizeof times) {
            (static_cast<Owner *>(owner)->*Method)();
        }
    }
    UniqueFd timer_;
    struct event event_{};
};

// A Unix signal, delivered inside the loop.
class SignalEvent {
  public:
    SignalEvent() = default;
    ~SignalEvent() { disarm(); }
    SignalEvent(const SignalEvent &) = delete;
    SignalEvent &operator=(const SignalEvent &) = delete;

    template <auto Method, class Owner> void arm(EventLoop &loop, int signal, Owner *owner) {
        disarm();
        event_assign(&event_, loop.raw(), signal, EV_SIGNAL | EV_PERSIST, &trampoline<Method, Owner>, owner);
        if (event_add(&event_, nullptr) != 0) {
            abort();
        }
        armed_ = true;
    }
    void disarm() {
        if (armed_) {
            event_del(&event_);
            armed_ = false;
        }
    }

  private:
    template <auto Method, class Owner> static void trampoline(evutil_socket_t signal, short, void *owner) noexcept {
        (static_cast<Owner *>(owner)->*Method)(static_cast<int>(signal));
    }
    struct event event_{};
    bool armed_ = false;
};

// ---- The heartbeat ----
// How a child of the supervisor shows that it still works.
//
// Each child has a counter word in shared memory, and changes it at least once a second. The supervisor replaces a
// child whose word stops changing (ChildWatch in main/process). Like the log sink, the word is global to the process.
// In a process without a word, such as a command-line call or a test, these functions do nothing.

inline constexpr std::chrono::milliseconds kHeartbeatPeriod{1000};
// This bit of the word is set during a BlockingCall; the bits above it count beats.
inline constexpr uint32_t kHeartbeatBlocks = 1;

// Set right after the fork; null if the process is not monitored. This process is the only writer of the word.
inline std::atomic<uint32_t> *heartbeat_word = nullptr;

// Call from a timer of the event loop, or from a loop that waits. Only BlockingCall passes `blocks`.
inline void heartbeat(uint32_t blocks = 0) {
    if (heartbeat_word != nullptr) {
        const uint32_t next = (heartbeat_word->load(std::memory_order_relaxed) | kHeartbeatBlocks) + 1;
        heartbeat_word->store(next | blocks, std::memory_order_relaxed);
    }
}

// Calls heartbeat() periodically while the event loop runs. For a process that has no suitable timer of its own.
class HeartbeatTimer {
  public:
    explicit HeartbeatTimer(EventLoop &loop) {
        timer_.arm<&HeartbeatTimer::on_timer>(loop, kHeartbeatPeriod, this, true);
    }

  private:
    void on_timer() { heartbeat(); }
    TimerEvent timer_;
};

// Create this object around a call that may block for long, such as a name lookup. While it exists, the supervisor
// waits longer for a heartbeat.
class BlockingCall {
  public:
    BlockingCall() { heartbeat(kHeartbeatBlocks); }
    ~BlockingCall() { heartbeat(); }
    BlockingCall(const BlockingCall &) = delete;
    BlockingCall &operator=(const BlockingCall &) = delete;
};

} // namespace pgbalancer
