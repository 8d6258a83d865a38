// supervisor_processes.cpp: the life cycle of the supervisor's children: how they are started and replaced, what each
// kind runs, and how they are stopped.
#include "authenticator/authenticator.h"
#include "authenticator/password_check.h"
#include "child/credentials.h"
#include "child/worker.h"
#include "common/clock.h"
#include "common/descriptors.h"
#include "common/log.h"
#include "common/text.h"
#include "config.h"
#include "config/value_text.h"
#include "health/health.h"
#include "main/process/child_policy.h"
#include "main/process/daemon.h"
#include "main/supervisor.h"
#include "restapi/restapi.h"
#include "watchdog/watchdog.h"

#include <algorithm>
#include <cerrno>
#include <csignal>
#include <cstring>
#include <iterator>
#include <sys/wait.h>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

// A child whose control channel is closed gets this long to end by itself.
constexpr auto kLostChildGrace = 5000ms;
constexpr auto kForkRetry = 1000ms;

void keep(ChildSpec &spec, const std::vector<int> &descriptors) {
    std::ranges::copy_if(descriptors, std::back_inserter(spec.keep), [](int descriptor) { return descriptor >= 0; });
}

} // namespace

// ---- Starting and replacing children ----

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

// Creates the eventfds by which the children wake each other. A failure is not fatal: sessions then learn later of the
// other pgbalancers, and of the standbys' positions.
void Supervisor::make_wakeups() {
    wakeup_to_health_ = make_wakeup();
    wakeup_to_workers_ = make_wakeup();
    for (int i = 0; config_.use_watchdog && i <= config_.num_init_children; i++) {
        wakeups_.push_back(make_wakeup());
    }
}

void Supervisor::make_auth_channel() {
    auto ends = ControlChannel::make_pair();
    if (!ends) {
        log_at(LogLevel::error, "{}: logins by ldap and pam will fail", ends.error().message);
        return;
    }
    auth_channel_ = std::move(*ends);
}

// Starts the authenticator once a pool_hba rule needs it (ldap or pam).
void Supervisor::start_authenticator_if_needed() {
    ChildRecord &child = children_.authenticator();
    if (!child.wanted && auth_channel_.child_end && has_external_auth(config_)) {
        child.wanted = true;
        spawn(child);
    }
}

Inbox *Supervisor::inbox_of(const ChildRecord &child) {
    return child.kind == ChildKind::worker && !inboxes_.empty() ? &inboxes_[child.index] : nullptr;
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
        if (waiting_) {
            send_shutdown(child, *waiting_);
        }
    }
    log_at(LogLevel::info, "{} started with PID {}", child.name(), *pid);
}

void Supervisor::reap(pid_t pid, int wait_status) {
    if (children_.find(pid) == nullptr) {
        log_crash(pid, wait_status);
    }
    if (operations_.current().reap(pid, wait_status)) {
        // The operation may have changed the servers, so have health check them all now.
        for (int node = 0; node < nodes_.size(); node++) {
            suspect(node);
        }
        check_nodes();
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
    if (passwords_.reap(pid) || secrets_.reap(pid, wait_status) || event_command_.reap(pid) ||
        slots_.reap(pid, wait_status) || parameters_.reap(pid, wait_status) || upgrade_.reap(pid, wait_status) ||
        guard_.reap(pid, wait_status)) {
        return;
    }
    ChildRecord *child = children_.find(pid);
    if (child == nullptr) {
        return; // a child of the program before an upgrade, or an orphan that process 1 of a container inherits
    }
    on_child_ended(*child, wait_status);
}

void Supervisor::on_child_ended(ChildRecord &child, int wait_status) {
    const std::string how = fmt::format("{} (PID {}) {}", child.name(), child.pid(), describe_end(wait_status));
    child.end();
    requests_.forget(child);
    report_reload();
    if (child.kind == ChildKind::worker) {
        shared_.clear_worker(child.index);
    }
    if (child.kind == ChildKind::watchdog && watchdog_) {
        watchdog_->on_watchdog_gone();
    }
    if (Inbox *inbox = inbox_of(child); inbox != nullptr && stopping_) {
        inbox->discard_clients(loop_);
    }
    if (stopping_) {
        log_at(has_crashed(wait_status) ? LogLevel::error : LogLevel::info, "{}", how);
        continue_shutdown();
        return;
    }
    log_at(LogLevel::error, "{}", how);
    give_back_sessions(how);
    shared_.append_event(new_event(EventType::worker_died, how));

    const auto lifetime = monotonic_now() - child.forked_at;
    child.early_exits = is_early_exit(lifetime) ? child.early_exits + 1 : 0;
    const bool needed =
        child.kind == ChildKind::health || (child.kind == ChildKind::worker && !children_.other_worker_left(child));
    const SpawnDecision decision = decide_spawn({.wait_status = wait_status,
                                                 .lifetime = lifetime,
                                                 .early_exits = child.early_exits,
                                                 .service_ready = service_ready_,
                                                 .needed_by_clients = is_needed_by_clients(child.kind),
                                                 .needed_to_serve = needed});
    if (decision.action == SpawnAction::stop_service) {
        stop_service(decision.exit_code, how);
    } else {
        replace(child, decision);
    }
    check_drained();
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
               child.name(), child.early_exits, decision.delay.count());
        child.arm_timer(loop_, decision.delay);
        return;
    }
    spawn(child);
}

// Restarts abandoned children after a reload, which may have corrected the cause of their failure.
void Supervisor::restart_abandoned() {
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
    publish_unresponsive();
    check_storage();
    check_sleep();
    if (!stopping_) {
        const auto primary = [this] {
            const int index = shared_.primary_node();
            return index < 0 ? nullptr : &config_.backends[static_cast<size_t>(index)];
        };
        check_secrets(primary());
        std::atomic<int64_t> &served_us = shared_.supervision().served_monotonic_us;
        if (primary() != nullptr && (served_us != 0 || admits_clients(*primary()))) {
            served_us = monotonic_now_us();
        }
    }
    shared_.supervision().checked_monotonic_us.store(monotonic_now_us(), std::memory_order_relaxed);
    tick_.arm<&Supervisor::on_tick>(loop_, kSupervisorTick, this);
}

// Whether the primary accepts logins, and pgbalancer has a way to check a client.
bool Supervisor::admits_clients(const BackendConfig &primary) {
    NodeLogins logins;
    const auto works = [&](LoginPurpose purpose) {
        return !needs_login(purpose, config_, primary) || logins.of(purpose).state == LoginVerdict::accepted;
    };
    if (!shared_.read_logins(shared_.primary_node(), logins) || !works(LoginPurpose::health)) {
        return false;
    }
    const ClientAuthMethod method = config_.client_auth_method;
    const bool asks_passwords = method == ClientAuthMethod::scram_sha_256 || method == ClientAuthMethod::md5 ||
                                method == ClientAuthMethod::password;
    const auto has_auth_user = [](const DatabaseConfig &entry) { return !entry.auth_user.empty(); };
    return (!config_.auth_user.empty() && works(LoginPurpose::passwords)) ||
           std::ranges::any_of(config_.databases, has_auth_user) ||
           (config_.enable_pool_hba
                ? (config_.auth_user.empty() && config_.pool_passwd.empty()) || has_external_auth(config_)
                : !asks_passwords) ||
           secrets_.has_working_user();
}

void Supervisor::publish_unresponsive() {
    const ChildRecord &health = children_.health();
    const bool away = watch_.is_silent(health.pid()) || (service_ready_ && !health.ready);
    shared_.supervision().health_unavailable.store(away, std::memory_order_relaxed);
    FixedText<128> names;
    names.set(shortened(watch_.silent_names(), names.kMaxBytes));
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

// ---- The kinds of children ----
//
// Each role names the descriptors that the child keeps, and the body that runs in the child.

ChildSpec Supervisor::role_of(const ChildRecord &child, UniqueFd &control) {
    ChildSpec spec;
    switch (child.kind) {
    case ChildKind::worker: spec = worker_role(child, control); break;
    case ChildKind::restapi: spec = restapi_role(control); break;
    case ChildKind::watchdog: spec = watchdog_role(control); break;
    case ChildKind::authenticator: spec = authenticator_role(control); break;
    case ChildKind::health:
        spec.role = "health";
        keep(spec, {wakeup_to_health_.get(), wakeup_to_workers_.get()});
        spec.body = [this, &control] {
            return run_health(
                {.config = config_, .shared = &shared_, .control = std::move(control), .wakeups = position_wakeups()});
        };
        break;
    }
    spec.leftover_files = parts_.leftover_files;
    spec.watch = &watch_;
    spec.keep.push_back(control.get());
    return spec;
}

ChildSpec Supervisor::worker_role(const ChildRecord &child, UniqueFd &control) {
    ChildSpec spec;
    spec.role = "worker";
    spec.number = child.index;
    const std::vector<int> listeners = parts_.listeners.descriptors();
    keep(spec, listeners);
    std::vector<int> outboxes;
    std::ranges::transform(inboxes_, std::back_inserter(outboxes), &Inbox::sender);
    keep(spec, outboxes);
    int inbox = -1;
    if (Inbox *own = inbox_of(child)) {
        own->give_to_worker();
        inbox = own->receiver();
    }
    const int wakeup = wakeups_.empty() ? -1 : wakeups_[static_cast<size_t>(child.index) + 1].get();
    const int watchdog_wakeup = wakeups_.empty() ? -1 : wakeups_.front().get();
    const int questions = auth_channel_.supervisor_end.get();
    keep(spec, {inbox, wakeup, watchdog_wakeup, questions});
    keep(spec, {wakeup_to_health_.get(), wakeup_to_workers_.get()});
    const uint32_t generation = shared_.begin_worker(child.index);
    // A relay closes the descriptors that a worker only borrows.
    std::vector<int> borrowed = listeners;
    borrowed.insert(borrowed.end(),
                    {wakeup, watchdog_wakeup, questions, wakeup_to_health_.get(), wakeup_to_workers_.get()});
    const auto on_relay = [this, borrowed] {
        parts_.title.set("relay");
        std::ranges::for_each(borrowed, close);
        if (log_descriptor() > STDERR_FILENO) {
            close(log_descriptor());
        }
        heartbeat_word = nullptr;
        const SharedState unmapped = std::move(shared_);
    };
    keep(spec, {gate_.read_end.get()});
    for (const SavedWorker &saved : saved_for(child.index)) {
        keep(spec, saved.sockets);
        keep(spec, {saved.state});
    }
    spec.body = [this, &control, index = child.index, generation, listeners, inbox, outboxes, wakeup, watchdog_wakeup,
                 questions, on_relay] {
        // This runs after the fork. Without a copy, all workers share the memory of the entries.
        return run_worker({.config = std::move(config_),
                           .shared = &shared_,
                           .index = index,
                           .generation = generation,
                           .listeners = listeners,
                           .control = std::move(control),
                           .login_key = login_key_,
                           .inbox = inbox,
                           .outboxes = outboxes,
                           .wakeup = wakeup,
                           .watchdog_wakeup = watchdog_wakeup,
                           .authenticator = questions,
                           .position_wakeups = position_wakeups(),
                           .saved = saved_for(index),
                           .gate = gate_.read_end.get(),
                           .former_primary = gate_.read_end ? nodes_.lineage().last_primary : -1,
                           .on_relay = on_relay});
    };
    return spec;
}

ChildSpec Supervisor::restapi_role(UniqueFd &control) {
    ChildSpec spec;
    spec.role = "restapi";
    const std::vector<int> listeners = parts_.rest_listeners.descriptors();
    keep(spec, listeners);
    keep(spec, {parts_.control_socket.api_fd()});
    spec.body = [this, &control, listeners] {
        return run_restapi({.config = config_,
                            .config_layers = parts_.config_layers,
                            .shared = &shared_,
                            .listeners = listeners,
                            .private_listener = parts_.control_socket.api_fd(),
                            .control = std::move(control)});
    };
    return spec;
}

ChildSpec Supervisor::authenticator_role(UniqueFd &control) {
    ChildSpec spec;
    spec.role = "authenticator";
    const int questions = auth_channel_.child_end.get();
    keep(spec, {questions});
    spec.body = [this, &control, questions] {
        const auto fork_check = [this](int socket) {
            ChildSpec check;
            check.role = "authentication";
            check.keep.push_back(socket);
            check.body = [socket] { return run_password_check(socket); };
            return fork_child(parts_.title, check);
        };
        return run_authenticator({.config = config_,
                                  .control = ControlChannel(std::move(control)),
                                  .requests = questions,
                                  .fork_check = fork_check,
                                  .kill_check = [](pid_t pid) { kill(pid, SIGKILL); },
                                  .reap_check = [] { return reap_process(-1, WNOHANG); }});
    };
    return spec;
}

ChildSpec Supervisor::watchdog_role(UniqueFd &control) {
    ChildSpec spec;
    spec.role = "watchdog";
    const std::vector<int> listeners = parts_.peer_listeners.descriptors();
    keep(spec, listeners);
    std::vector<int> wakeups;
    std::ranges::transform(wakeups_, std::back_inserter(wakeups), &UniqueFd::get);
    keep(spec, wakeups);
    spec.body = [&, listeners, wakeups] {
        if constexpr (PGBALANCER_HAS_WATCHDOG == 0) {
            return 0; // unreachable: a build without the watchdog refuses use_watchdog
        } else {
            return run_watchdog({.config = config_,
                                 .shared = &shared_,
                                 .listeners = listeners,
                                 .control = std::move(control),
                                 .wakeup = wakeups.front(),
                                 .worker_wakeups = {wakeups.begin() + 1, wakeups.end()}});
        }
    };
    return spec;
}

// ---- Shutdown ----
//
// A shutdown stops the workers first and then the other children, as decide_shutdown() directs.

void Supervisor::stop_service(int exit_code, const std::string &why) {
    failure_ = fmt::format("cannot continue: {}; see the earlier log messages of that process", why);
    exit_code_ = exit_code;
    log_at(LogLevel::fatal, "{}", failure_);
    begin_shutdown(ShutDownMode::fast);
}

void Supervisor::stop(ShutDownMode mode) {
    if (is_waiting(mode)) {
        begin_waiting(mode);
    } else if (mode == ShutDownMode::smart) {
        begin_leaving();
    } else {
        begin_shutdown(mode);
    }
}

// Begins a smart shutdown. During shutdown_delay and shutdown_spread, the service runs as usual, with reloads and
// failovers. Only the checks of load balancers fail, and the workers dismiss their clients.
void Supervisor::begin_leaving() {
    static constexpr std::chrono::milliseconds kLeavingDelay = 5s; // for a load balancer to notice the failing checks
    static constexpr std::chrono::milliseconds kSpreadPerClient = 10ms;
    static constexpr std::chrono::milliseconds kLongestSpread = 10s;
    if (stopping_ || shared_.is_leaving()) {
        return;
    }
    // A virtual address stays here until the end, so dismissed clients would only come back.
    const bool has_successors =
        (shared_.instances().peers.load() > 0 || !shared_.instances().others().empty()) && config_.delegate_ip.empty();
    const auto choose = [&](std::chrono::milliseconds configured, std::chrono::milliseconds automatic) {
        return configured >= 0ms ? configured : has_successors ? automatic : 0ms;
    };
    const auto clients = static_cast<int64_t>(shared_.clients_total());
    const auto delay = choose(config_.shutdown_delay, kLeavingDelay);
    const auto time = delay + choose(config_.shutdown_spread, std::min(clients * kSpreadPerClient, kLongestSpread));
    if (time == 0ms) {
        end_leaving();
        return;
    }
    const auto now = std::chrono::duration_cast<std::chrono::milliseconds>(monotonic_now());
    shared_.supervision().dismissal_begin_ms.store((now + delay).count());
    shared_.supervision().dismissal_end_ms.store((now + time).count());
    log_at(LogLevel::notice, "smart shutdown requested: no longer ready; clients are disconnected within {}",
           duration_text(time));
    notify_stopping();
    update_status();
    leaving_timer_.arm<&Supervisor::end_leaving>(loop_, time, this);
}

// Begins one of pgbouncer's shutdowns. These can last for hours, so reloads and failovers go on meanwhile.
void Supervisor::begin_waiting(ShutDownMode mode) {
    if (stopping_ || (waiting_ && mode <= *waiting_)) {
        return;
    }
    waiting_ = mode;
    notify_stopping();
    pass_to_workers(parts_.listeners.close_tcp());
    if (mode == ShutDownMode::wait_for_servers) {
        shared_.set_hold(kHoldConsolePause, true);
    }
    stop_workers(mode);
    update_status();
    check_drained();
}

// Spreads the last clients of the closed listeners over the workers, which tell them of the shutdown. Call this before
// stop_workers(), so that a worker has its clients before it may exit.
void Supervisor::pass_to_workers(std::vector<UniqueFd> clients) {
    std::vector<ChildLink *> workers;
    for (const auto &child : children_.all()) {
        if (child->kind == ChildKind::worker && child->running() && !watch_.is_silent(child->pid())) {
            workers.push_back(child->link());
        }
    }
    for (; !clients.empty() && !workers.empty(); clients.pop_back()) {
        (void)workers[clients.size() % workers.size()]->send(ControlType::last_client, {}, clients.back().get());
    }
}

void Supervisor::check_drained() {
    const auto is_busy = [](const auto &child) {
        return child->kind == ChildKind::worker && child->running() && !child->drained;
    };
    if (waiting_ && !stopping_ && std::ranges::none_of(children_.all(), is_busy)) {
        log_at(LogLevel::notice, "{} connections dropped, exiting",
               waiting_ == ShutDownMode::wait_for_clients ? "client" : "server");
        begin_shutdown(ShutDownMode::fast);
    }
}

void Supervisor::begin_shutdown(ShutDownMode mode) {
    if (stopping_ && mode <= *stopping_) {
        return;
    }
    static constexpr const char *kNames[] = {"smart", "fast", "immediate"};
    log_at(config_.pgbouncer_messages ? LogLevel::info : LogLevel::notice, "{} shutdown started",
           kNames[static_cast<size_t>(mode)]);
    const bool first = !stopping_;
    stopping_ = mode;
    operations_.current().stop();
    address_.stop();
    shutdown_phase_began_ = monotonic_now();
    if (first) {
        notify_stopping();
        pass_to_workers(parts_.listeners.close());
    }
    stop_workers(mode);
    if (others_stopping_) {
        stop_others(mode);
    }
    continue_shutdown();
    update_status();
}

void Supervisor::continue_shutdown() {
    if (children_.running(ChildKind::worker) == 0) {
        address_.drop_now();
    }
    const ShutdownView view{.mode = *stopping_,
                            .workers = children_.running(ChildKind::worker),
                            .others = children_.others_running(),
                            .others_stopping = others_stopping_,
                            .operation = operations_.running() || address_.busy(),
                            .in_phase = monotonic_now() - shutdown_phase_began_,
                            .leave = children_.running(ChildKind::watchdog) == 0 ? Leave::none
                                     : left_                                     ? Leave::begun
                                                                                 : Leave::due,
                            .holds_sessions = operations_.current().holds_sessions() ||
                                              (watchdog_ && watchdog_->awaits_agreed_result())};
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
        operations_.current().abandon();
        shutdown_timer_.arm<&Supervisor::continue_shutdown>(
            loop_, std::chrono::duration_cast<std::chrono::microseconds>(kOperationGrace - view.in_phase) + 1ms, this);
        break;
    case ShutdownStep::finish:
        finished_ = true;
        log_at(config_.pgbouncer_messages ? LogLevel::info : LogLevel::notice, "pgbalancer has shut down");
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
    child.drained = false;
    if (!child.link()->send_body(ControlType::shut_down, ShutDownBody{.mode = mode})) {
        log_at(LogLevel::warning, "could not ask {} to shut down", child.name());
    }
}

} // namespace pgbalancer
