// supervisor_children.cpp: starts the supervisor's children, replaces those that exit, and publishes their state.
#include "child/credentials.h"
#include "common/clock.h"
#include "common/descriptors.h"
#include "common/log.h"
#include "common/text.h"
#include "main/process/child_policy.h"
#include "main/supervisor.h"

#include <cerrno>
#include <csignal>
#include <cstring>
#include <sys/wait.h>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

// A child whose control channel is closed gets this long to end by itself.
constexpr auto kLostChildGrace = 5000ms;
constexpr auto kForkRetry = 1000ms;

std::string describe_end(int status) {
    if (WIFSIGNALED(status)) {
        const int signal = WTERMSIG(status);
        return fmt::format("was killed by signal {} ({})", signal, strsignal(signal));
    }
    return fmt::format("ended with exit code {}", WEXITSTATUS(status));
}

} // namespace

void Supervisor::make_inboxes() {
    for (int i = 0; config_.num_init_children > 1 && i < config_.num_init_children; i++) {
        auto ends = ControlChannel::make_pair();
        if (!ends) {
            log_at(LogLevel::warning, "{}: clients cannot be moved between workers", ends.error().message);
            inboxes_.clear();
            return;
        }
        inboxes_.emplace_back(std::move(*ends));
    }
}

// Creates the eventfds by which workers and the watchdog wake each other. A failure is not fatal: it affects only
// sessions that wait for information from the other pgbalancers.
void Supervisor::make_bells() {
    for (int i = 0; config_.use_watchdog && i <= config_.num_init_children; i++) {
        bells_.push_back(make_bell());
    }
}

void Supervisor::make_questions() {
    auto ends = ControlChannel::make_pair();
    if (!ends) {
        log_at(LogLevel::error, "{}: logins by ldap and pam will fail", ends.error().message);
        return;
    }
    questions_ = std::move(*ends);
}

// Starts the authenticator once a pool_hba rule needs it (ldap or pam).
void Supervisor::want_authenticator() {
    ChildRecord &child = children_.authenticator();
    if (!child.wanted && questions_.child_end && has_rules_for_others(config_)) {
        child.wanted = true;
        spawn(child);
    }
}

Inbox *Supervisor::inbox_of(const ChildRecord &child) {
    return child.kind == ChildKind::worker && !inboxes_.empty() ? &inboxes_[static_cast<size_t>(child.index)] : nullptr;
}

void Supervisor::spawn(ChildRecord &child) {
    auto ends = ControlChannel::make_pair();
    if (!ends) {
        log_at(LogLevel::error, "{}: {}", child.name(), ends.error().message);
        child.arm_timer(loop_, kForkRetry);
        return;
    }
    const auto pid = fork_child(parts_.title, role_of(child, ends->child_end));
    if (!pid) {
        log_at(LogLevel::error, "{}: {}", child.name(), pid.error().message);
        child.arm_timer(loop_, kForkRetry);
        return;
    }
    child.start(loop_, *pid, std::move(ends->supervisor_end));
    if (child.kind == ChildKind::worker) {
        shared_.worker(child.index).pid.store(*pid, std::memory_order_relaxed);
    }
    log_at(LogLevel::info, "{} started with PID {}", child.name(), *pid);
}

void Supervisor::reap(pid_t pid, int wait_status) {
    if (operations_.reap(pid, wait_status)) {
        // The operation may have changed the servers, so have health check them all now.
        for (int node = 0; node < nodes_.size(); node++) {
            suspect(node);
        }
        look_at_nodes();
        update_status();
        if (stopping_) {
            continue_shutdown();
        }
        return;
    }
    if (address_.reap(pid, wait_status)) {
        if (stopping_) {
            continue_shutdown();
        }
        return;
    }
    if (passwords_.reap(pid)) {
        return;
    }
    ChildRecord *child = children_.find(pid);
    if (child == nullptr) {
        return; // not a known child: as process 1 of a container, the supervisor inherits orphans
    }
    on_child_ended(*child, wait_status);
}

void Supervisor::on_child_ended(ChildRecord &child, int wait_status) {
    const std::string how = fmt::format("{} (PID {}) {}", child.name(), child.pid(), describe_end(wait_status));
    child.end();
    requests_.forget(child);
    tell_of_reload();
    if (child.kind == ChildKind::worker) {
        shared_.clear_worker(child.index);
    }
    if (child.kind == ChildKind::watchdog && seat_) {
        seat_->on_watchdog_gone();
    }
    if (Inbox *inbox = inbox_of(child); inbox != nullptr && stopping_) {
        inbox->discard_clients(loop_);
    }
    if (stopping_) {
        log_at(LogLevel::info, "{}", how);
        continue_shutdown();
        return;
    }
    log_at(LogLevel::error, "{}", how);
    Event event;
    event.type = EventType::worker_died;
    event.time_us = wall_now_us();
    event.text.set(how);
    shared_.append_event(event);

    const auto lifetime = monotonic_now() - child.forked_at;
    child.quick_deaths = is_quick_death(lifetime) ? child.quick_deaths + 1 : 0;
    const bool needed =
        child.kind == ChildKind::health || (child.kind == ChildKind::worker && !children_.other_worker_left(child));
    const SpawnDecision decision = decide_spawn({.wait_status = wait_status,
                                                 .lifetime = lifetime,
                                                 .quick_deaths = child.quick_deaths,
                                                 .service_ready = service_ready_,
                                                 .clients_need_it = is_needed_by_clients(child.kind),
                                                 .needed_to_serve = needed});
    if (decision.action == SpawnAction::stop_service) {
        stop_service(decision.exit_code, how);
    } else {
        replace(child, decision);
    }
    update_status();
}

void Supervisor::replace(ChildRecord &child, const SpawnDecision &decision) {
    if (decision.action == SpawnAction::abandon) {
        child.abandoned = true;
        if (Inbox *inbox = inbox_of(child)) {
            inbox->discard_clients(loop_);
        }
        log_at(LogLevel::error, "{} cannot be restarted; pgbalancer continues without this process", child.name());
        return;
    }
    if (decision.delay > 0ms) {
        log_at(LogLevel::warning, "{} exited {} times in a row soon after starting; the next start is in {} ms",
               child.name(), child.quick_deaths, decision.delay.count());
        child.arm_timer(loop_, decision.delay);
        return;
    }
    spawn(child);
}

// Restarts abandoned children after a reload, which may have corrected the cause of their failure.
void Supervisor::give_another_chance() {
    for (const auto &child : children_.all()) {
        if (child->abandoned) {
            child->abandoned = false;
            spawn(*child);
        }
    }
}

void Supervisor::kill_child(const ChildRecord &child) {
    if (child.running() && kill(child.pid(), SIGKILL) != 0) {
        log_at(LogLevel::error, "could not kill {}: {}", child.name(), strerror(errno));
    }
}

// Runs every kSupervisorTick. The timer is rearmed each time, so that ticks missed during a pause are not caught up.
void Supervisor::on_tick() {
    // Do not kill silent children during a fast or immediate shutdown, which has its own time limit.
    const bool kills = !stopping_ || *stopping_ == ShutDownMode::smart;
    watch_.tick(kills ? config_.child_response_timeout : 0ms);
    publish_silence();
    check_storage();
    shared_.supervision().looked_monotonic_us.store(monotonic_now_us(), std::memory_order_relaxed);
    tick_.arm<&Supervisor::on_tick>(loop_, kSupervisorTick, this);
}

void Supervisor::publish_silence() {
    const ChildRecord &health = children_.health();
    const bool away = watch_.is_silent(health.pid()) || (service_ready_ && !health.ready);
    shared_.supervision().health_is_away.store(away, std::memory_order_relaxed);
    FixedText<128> names;
    names.set(shortened(watch_.silent_names(), names.kMost));
    shared_.supervision().silent_children.write(names);
}

void Supervisor::on_child_message(ChildRecord &child, ControlMessage message) {
    if (!handle(child, message)) {
        log_at(LogLevel::error, "{} sent an invalid control message (type {}, {} bytes); killing the process",
               child.name(), static_cast<int>(message.type), message.body.size());
        kill_child(child);
    }
}

void Supervisor::on_child_lost(ChildRecord &child, const Error &why) {
    if (child.running()) {
        log_at(LogLevel::debug, "{}: {}", child.name(), why.message);
        child.arm_timer(loop_, kLostChildGrace);
    }
}

void Supervisor::on_child_timer(ChildRecord &child) {
    if (child.running()) {
        log_at(LogLevel::error, "{} closed its control channel but did not exit; killing the process", child.name());
        kill_child(child);
    } else if (!stopping_) {
        spawn(child);
        update_status();
    }
}

} // namespace pgbalancer
