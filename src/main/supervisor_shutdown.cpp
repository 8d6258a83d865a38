// supervisor_shutdown.cpp: stops the workers first and then the other children, as decide_shutdown() directs.
#include "common/clock.h"
#include "common/log.h"
#include "main/process/child_policy.h"
#include "main/process/daemon.h"
#include "main/supervisor.h"

namespace pgbalancer {

using namespace std::chrono_literals;

void Supervisor::stop_service(int exit_code, const std::string &why) {
    failure_ = fmt::format("cannot continue: {}; see the earlier log messages of that process", why);
    exit_code_ = exit_code;
    log_at(LogLevel::fatal, "{}", failure_);
    begin_shutdown(ShutDownMode::fast);
}

void Supervisor::begin_shutdown(ShutDownMode mode) {
    if (stopping_ && mode <= *stopping_) {
        return;
    }
    static constexpr const char *kNames[] = {"smart", "fast", "immediate"};
    log_at(LogLevel::notice, "{} shutdown started", kNames[static_cast<size_t>(mode)]);
    const bool first = !stopping_;
    stopping_ = mode;
    operations_.stop();
    address_.stop();
    shutdown_phase_began_ = monotonic_now();
    stop_workers(mode);
    if (first) {
        notify_stopping();
        parts_.listeners.close();
    }
    if (others_stopping_) {
        stop_others(mode);
    }
    continue_shutdown();
    update_status();
}

void Supervisor::continue_shutdown() {
    if (children_.running(ChildKind::worker) == 0) {
        address_.give_up();
    }
    const ShutdownView view{.mode = *stopping_,
                            .workers = children_.running(ChildKind::worker),
                            .others = children_.others_running(),
                            .others_stopping = others_stopping_,
                            .operation = operations_.running() || address_.busy(),
                            .in_phase = monotonic_now() - shutdown_phase_began_,
                            .leave = children_.running(ChildKind::watchdog) == 0 ? Leave::none
                                     : left_                                     ? Leave::begun
                                                                                 : Leave::due};
    switch (decide_shutdown(view)) {
    case ShutdownStep::wait: {
        const auto grace = others_stopping_ ? kOthersGrace : left_ ? kLeaveGrace : kFastGrace;
        if ((others_stopping_ || left_ || *stopping_ == ShutDownMode::fast) && !shutdown_timer_.pending()) {
            shutdown_timer_.arm<&Supervisor::continue_shutdown>(
                loop_, std::chrono::duration_cast<std::chrono::microseconds>(grace - view.in_phase) + 1ms, this);
        }
        break;
    }
    case ShutdownStep::leave:
        left_ = true;
        shutdown_phase_began_ = monotonic_now();
        shutdown_timer_.disarm();
        (void)children_.watchdog()->link()->send(ControlType::leave); // if this fails, the watchdog is stopped later
        continue_shutdown();
        break;
    case ShutdownStep::stop_others:
        others_stopping_ = true;
        shutdown_phase_began_ = monotonic_now();
        shutdown_timer_.disarm();
        stop_others(*stopping_);
        continue_shutdown();
        break;
    case ShutdownStep::kill_all:
        for (const auto &child : children_.all()) {
            if (child->running()) {
                log_at(*stopping_ == ShutDownMode::immediate ? LogLevel::info : LogLevel::warning, "killing {}",
                       child->name());
                kill_child(*child);
            }
        }
        break;
    case ShutdownStep::await_operation:
        operations_.let_go();
        shutdown_timer_.arm<&Supervisor::continue_shutdown>(
            loop_, std::chrono::duration_cast<std::chrono::microseconds>(kOperationGrace - view.in_phase) + 1ms, this);
        break;
    case ShutdownStep::finish:
        finished_ = true;
        log_at(LogLevel::notice, "pgbalancer has shut down");
        break;
    }
}

void Supervisor::stop_workers(ShutDownMode mode) {
    for (const auto &child : children_.all()) {
        if (child->kind == ChildKind::worker && child->running()) {
            shared_.worker(child->index)
                .state.store(static_cast<uint32_t>(WorkerState::stopping), std::memory_order_release);
            send_shutdown(*child, mode);
        }
    }
}

void Supervisor::stop_others(ShutDownMode mode) {
    for (const auto &child : children_.all()) {
        if (child->kind != ChildKind::worker && child->running()) {
            send_shutdown(*child, mode);
        }
    }
}

void Supervisor::send_shutdown(ChildRecord &child, ShutDownMode mode) {
    if (!child.link()->send_body(ControlType::shut_down, ShutDownBody{.mode = mode})) {
        log_at(LogLevel::warning, "could not ask {} to shut down", child.name());
    }
}

} // namespace pgbalancer
