#include "main/supervisor.h"

#include "common/log.h"
#include "common/passwords.h"
#include "common/text.h"
#include "config.h"
#include "ipc/survey.h"
#include "main/nodes/cluster_report.h"
#include "main/process/daemon.h"
#include "main/service.h"
#include "restapi/restapi.h"

#include <algorithm>
#include <cerrno>
#include <csignal>
#include <cstring>
#include <fmt/core.h>
#include <sys/wait.h>

namespace pgbalancer {

using namespace std::chrono_literals;

Supervisor::Supervisor(Config config, Parts parts)
    : config_(std::move(config)), parts_(std::move(parts)), shared_(parts_.shared), watch_(shared_.heartbeats()),
      operations_({.loop = loop_,
                   .shared = shared_,
                   .nodes = nodes_,
                   .title = parts_.title,
                   .config = config_,
                   .watch = &watch_,
                   .configure = std::bind_front(&Supervisor::reload, this)}),
      scheduler_(shared_, nodes_, operations_), requests_(loop_, shared_, nodes_, operations_, scheduler_, *this),
      address_({.loop = loop_, .shared = shared_, .title = parts_.title, .config = config_, .watch = &watch_}),
      passwords_(loop_, parts_.title, watch_), children_({.workers = config_.num_init_children,
                                                          .watchdog = config_.use_watchdog,
                                                          .restapi = has_restapi_process(config_)},
                                                         *this),
      control_(loop_, parts_.control_socket, requests_, nodes_) {
    random_bytes(login_key_);
    if (config_.use_watchdog) {
        watchdog_ = std::make_unique<WatchdogClient>(WatchdogClient::Parts{.loop = loop_,
                                                                           .shared = shared_,
                                                                           .config = config_,
                                                                           .disk = disk_,
                                                                           .files = files_,
                                                                           .nodes = nodes_,
                                                                           .operation = operations_.current(),
                                                                           .scheduler = scheduler_,
                                                                           .requests = requests_,
                                                                           .host = *this});
    } else {
        alone_ = std::make_unique<GroupOfOne>(GroupOfOne::Parts{.shared = shared_,
                                                                .files = files_,
                                                                .state = state_,
                                                                .nodes = nodes_,
                                                                .operation = operations_.current(),
                                                                .scheduler = scheduler_,
                                                                .requests = requests_,
                                                                .check_nodes = [this] { check_nodes(); }});
    }
}

int Supervisor::run() {
    arm_signals();
    if (parts_.inheritance.is_pending()) {
        take_inheritance();
    }
    make_inboxes();
    make_auth_channel();
    make_wakeups();
    passwords_.serve(config_);
    // First, so that the watchdog cannot wrongly report that this machine has no address.
    address_.begin(parts_.inheritance);
    for (const auto &child : children_.all()) {
        if (child->wanted) {
            spawn(*child);
        }
    }
    start_authenticator_if_needed();
    Event event = new_event(EventType::started);
    event.time_us = shared_.start_time_us();
    event.text.set(!parts_.inheritance.is_pending()     ? ""
                   : parts_.inheritance.failure.empty() ? "by an upgrade"
                                                        : "after a failed upgrade");
    shared_.append_event(event);
    if (!watchdog_) {
        scheduler_.drop_missed(); // only without peers: another pgbalancer may have run them
    }
    update_status();
    check_nodes();
    state_.save();
    on_tick();
    waits_timer_.arm<&Supervisor::report_waits>(loop_, 1s, this, true);
    while (!finished_ && loop_.turn()) {
        guard_.check(stopping_.has_value());
        group().after_turn();
        state_.after_turn();
        wake_workers_after_change();
        event_command_.check();
        slots_.check(stopping_.has_value(), operations_.running());
        parameters_.check(stopping_.has_value());
        upgrade_.advance();
        if (upgrade_.is_saved()) {
            replace_program();
        }
    }
    state_.save();
    disk_.finish_all();
    return exit_code_;
}

// ---- Signals ----

void Supervisor::arm_signals() {
    if (config_.pgbouncer_process) {
        size_t next = 0;
        for (const int signal : {SIGTERM, SIGINT, SIGQUIT, SIGHUP, SIGUSR1, SIGUSR2}) {
            pgbouncer_signals_.at(next++).arm<&Supervisor::on_pgbouncer_signal>(loop_, signal, this);
        }
    } else {
        stop_smart_.arm<&Supervisor::on_stop_signal>(loop_, SIGTERM, this);
        stop_fast_.arm<&Supervisor::on_stop_signal>(loop_, SIGINT, this);
        stop_immediate_.arm<&Supervisor::on_stop_signal>(loop_, SIGQUIT, this);
        reload_.arm<&Supervisor::on_reload_signal>(loop_, SIGHUP, this);
        reopen_.arm<&Supervisor::on_reopen_signal>(loop_, SIGUSR1, this);
    }
    child_.arm<&Supervisor::on_child_signal>(loop_, SIGCHLD, this);
    // Unblock the signals, which hold_signals() blocked before any file was created.
    sigset_t none;
    sigemptyset(&none);
    sigprocmask(SIG_SETMASK, &none, nullptr);
}

void Supervisor::on_stop_signal(int signal) {
    switch (signal) {
    case SIGTERM: begin_leaving(); break;
    case SIGINT: begin_shutdown(ShutDownMode::fast); break;
    default: begin_shutdown(ShutDownMode::immediate); break;
    }
}

void Supervisor::on_reopen_signal(int) { (void)reopen_logs(); }

void Supervisor::on_reload_signal(int) {
    if (!stopping_) {
        (void)reload({});
    }
}

// The log lines are pgbouncer's, because scripts wait for them.
void Supervisor::on_pgbouncer_signal(int signal) {
    const auto log = [signal](std::string_view text) {
        log_at(LogLevel::notice, "got SIG{}{}", sigabbrev_np(signal), text);
    };
    const uint64_t flags = shared_.hold() & kConsoleHolds;
    const bool is_ending = waiting_ || stopping_;
    switch (signal) {
    case SIGHUP:
        log(", re-reading config");
        on_reload_signal(signal);
        break;
    case SIGUSR1:
        log(flags == 0 ? ", pausing all activity" : ", but already paused/suspended");
        if (flags == 0) {
            shared_.set_hold(kHoldConsolePause, true);
        }
        break;
    case SIGUSR2:
        log(is_ending                    ? " while shutting down, ignoring"
            : flags == 0                 ? ", but not paused/suspended"
            : flags == kHoldConsolePause ? ", continuing from PAUSE"
                                         : ", continuing from SUSPEND");
        if (!is_ending) {
            shared_.set_hold(kConsoleHolds, false);
        }
        break;
    default:
        if (signal == SIGQUIT || is_ending) {
            log(signal == SIGQUIT ? ", fast exit" : " while shutting down, fast exit");
            begin_shutdown(ShutDownMode::immediate);
        } else if ((flags & kHoldSuspend) != 0) { // no client could finish its work
            log(" while suspended, going down immediately");
            exit_code_ = 1;
            begin_shutdown(ShutDownMode::immediate);
        } else {
            log(signal == SIGTERM ? ", shutting down, waiting for all clients disconnect"
                                  : ", shutting down, waiting for all servers connections to be released");
            begin_waiting(signal == SIGTERM ? ShutDownMode::wait_for_clients : ShutDownMode::wait_for_servers);
        }
    }
}

void Supervisor::on_child_signal(int) {
    for (;;) {
        int status = 0;
        const pid_t pid = waitpid(-1, &status, WNOHANG);
        if (pid <= 0) {
            return;
        }
        watch_.remove(pid);
        reap(pid, status);
        publish_unresponsive();
    }
}

Status Supervisor::reopen_logs() {
    const bool reopened = log_reopen();
    const int error = errno;
    for (const auto &child : children_.all()) {
        if (child->running() && !child->link()->send(ControlType::reopen_logs)) {
            log_at(LogLevel::warning, "could not ask {} to reopen its log", child->name());
        }
    }
    if (!reopened) {
        const std::string why = std::string("could not reopen the log file: ") + strerror(error);
        log_at(LogLevel::error, "{}", why);
        return Error{why};
    }
    return Ok{};
}

// ---- Messages ----

// Handles a child's message. Returns false if the message is malformed, or this child may not send it.
bool Supervisor::handle(ChildRecord &child, ControlMessage &message) {
    switch (message.type) {
    case ControlType::ready: on_ready(child); return message.body.empty();
    case ControlType::reload_done:
        if (!message.body.empty()) {
            missing_ += missing_.empty() ? "" : "; ";
            missing_.append(reinterpret_cast<const char *>(message.body.data()), message.body.size());
        }
        on_reload_answer(child, true);
        return true;
    case ControlType::reload_refused: on_reload_answer(child, false); return message.body.empty();
    case ControlType::drained:
        log_at(LogLevel::info, "{}: the last session has ended", child.name());
        child.drained = true;
        check_drained();
        return message.body.empty();
    case ControlType::wake_up: // the console has changed a hold; see wake_workers_after_change()
    case ControlType::facts_changed: return message.body.empty();
    case ControlType::node_suspect: return forward_node_suspect(message);
    case ControlType::server_needed: check_sleep(); return message.body.empty();
    case ControlType::cancel:
    case ControlType::cancel_done:
    case ControlType::survey_answer: return child.kind == ChildKind::worker && relay(child, message);
    case ControlType::survey_question:
        return (child.kind == ChildKind::worker || child.kind == ChildKind::restapi) && relay(child, message);
    case ControlType::node_report: {
        const auto body = message.body_as<NodeBody>();
        if (child.kind != ChildKind::health || !body || body->node < 0 || body->node >= nodes_.size()) {
            return false;
        }
        if (nodes_.observe(body->node)) {
            update_status();
        }
        if (nodes_.has_second_primary() && body->node != nodes_.primary()) {
            suspect(nodes_.primary());
        }
        check_nodes();
        return true;
    }
    case ControlType::sync_report:
        state_.save_soon();
        nodes_.synchronous().update_promise();
        return child.kind == ChildKind::health && message.body.empty();
    case ControlType::members: return child.kind == ChildKind::health && take_members(message);
    case ControlType::request: return take_request(child, message);
    case ControlType::agreed:
    case ControlType::proposed:
    case ControlType::leader_request:
    case ControlType::leader_answer:
    case ControlType::ddl_for_peers:
    case ControlType::remote_cancel: return handle_peer_message(child, message);
    default: return false; // no child sends this type to the supervisor
    }
}

void Supervisor::on_ready(ChildRecord &child) {
    child.ready = true;
    publish_unresponsive();
    if (child.kind == ChildKind::worker && child.running()) {
        shared_.worker(child.index).state.store(static_cast<uint32_t>(WorkerState::serving), std::memory_order_release);
    }
    if (child.kind == ChildKind::health && !nodes_.cluster().first_check_over) {
        nodes_.limit_first_check();
        check_nodes();
    }
    if (!service_ready_ && !stopping_ && children_.all_ready()) {
        service_ready_ = true;
        const std::string where = fmt::format("serving on {}", parts_.listeners.description());
        log_at(LogLevel::notice, "{}pgbalancer " PGBALANCER_VERSION " is {} with {} workers",
               config_.pgbouncer_messages ? fmt::format("process up: {}, ", kPgbouncerVersion) : "", where,
               children_.worker_count());
        parts_.notice.report(0);
        notify_ready(where);
    }
    update_status();
}

bool Supervisor::take_request(ChildRecord &child, const ControlMessage &message) {
    const auto request = RequestHandler::read(message);
    // The REST API process may send every request, and a worker those of the console.
    constexpr std::array kOfConsole{RequestKind::reload, RequestKind::set, RequestKind::resume, RequestKind::stop};
    if (!request || (child.kind != ChildKind::restapi &&
                     (child.kind != ChildKind::worker || std::ranges::count(kOfConsole, request->kind) == 0))) {
        return false;
    }
    requests_.handle(*request, message.fd, child);
    return true;
}

namespace {

// Returns nullopt if the message is malformed.
std::optional<ProcessAddress> recipient_of(const ControlMessage &message) {
    const auto worker_in = [](const auto &body) {
        return body && body->worker <= INT32_MAX
                   ? std::optional(ProcessAddress{static_cast<int32_t>(body->worker), body->worker_generation})
                   : std::nullopt;
    };
    switch (message.type) {
    case ControlType::cancel: return worker_in(message.body_as<CancelBody>());
    case ControlType::cancel_done: return worker_in(message.body_as<CancelSender>());
    default: return survey_recipient(message);
    }
}

} // namespace

// Passes a message to the process that it names. If that process has exited, its sessions have ended with it, and the
// message is obsolete. Returns false if the message is malformed.
bool Supervisor::relay(const ChildRecord &from, const ControlMessage &message) {
    const auto address = recipient_of(message);
    if (!address || address->worker < ProcessAddress::kRestApi || address->worker >= children_.worker_count()) {
        return false;
    }
    ChildRecord *to = running_child_at(*address);
    if (to != nullptr && !to->link()->send(message.type, message.body) && relay_warnings_.allow()) {
        log_at(LogLevel::warning, "could not pass a message from {} to {}: that process has exited or hangs",
               from.name(), to->name());
    }
    return true;
}

ChildRecord *Supervisor::running_child_at(ProcessAddress address) const {
    if (address.worker == ProcessAddress::kRestApi) {
        ChildRecord *child = children_.find(static_cast<pid_t>(address.generation));
        return child != nullptr && child->running() && child->kind == ChildKind::restapi ? child : nullptr;
    }
    ChildRecord &worker = children_.worker(address.worker);
    return worker.running() && running_generation(shared_, worker.index) == address.generation ? &worker : nullptr;
}

// Called once per turn. Wakes the workers if nodes or holds have changed. A sleeping worker would otherwise notice only
// with its next client, and its waiting sessions would keep waiting.
void Supervisor::wake_workers_after_change() {
    const uint64_t nodes = shared_.nodes_generation();
    const uint64_t hold = shared_.hold();
    if (nodes == nodes_seen_ && hold == hold_seen_) {
        return;
    }
    nodes_seen_ = nodes;
    if (std::exchange(hold_seen_, hold) != hold) {
        update_status();
    }
    for (const auto &child : children_.all()) {
        if (child->kind == ChildKind::worker && child->running()) {
            (void)child->link()->send(ControlType::wake_up); // if this fails, the worker has unread messages to wake it
        }
    }
}

// ---- Status ----

// Logs why clients wait, at most once a minute. A cause gets one event when it begins, also at most once a minute.
// A problem can last for days, so it is logged only with its event.
void Supervisor::report_waits() {
    std::vector<WaitExplanation> causes = shared_.wait_explanations().value_or(std::vector<WaitExplanation>());
    std::erase_if(causes, [](const WaitExplanation &why) { return why.is_planned; });
    if (!causes.empty() && !is_problem(causes.front().cause) && wait_warnings_.allow()) {
        const WaitExplanation &worst = causes.front();
        log_at(LogLevel::warning, "clients wait: {} {}", worst.sentence.view(), worst.advice.view());
    }
    const auto key_of = [](const WaitExplanation &why) { return std::pair(why.cause, why.subject); };
    for (auto &[key, events] : wait_events_) {
        events.is_reported = events.is_reported && std::ranges::count(causes, key, key_of) > 0;
    }
    for (const WaitExplanation &why : causes) {
        if (WaitEvents &events = wait_events_[key_of(why)]; !events.is_reported && events.throttle.allow()) {
            events.is_reported = true;
            if (is_problem(why.cause)) {
                log_at(LogLevel::warning, "problem: {} {}", why.sentence.view(), why.advice.view());
            }
            shared_.append_event(new_event(is_problem(why.cause) ? EventType::problem : EventType::clients_wait,
                                           shortened(why.sentence.view(), decltype(Event::text)::kMaxBytes)));
        }
    }
}

void Supervisor::update_status() {
    const bool paused = (shared_.hold() & kHoldPause) != 0;
    const char *state = stopping_ || waiting_ || shared_.is_leaving() ? "shutting down"
                        : paused                                      ? "paused: new transactions wait"
                        : (shared_.hold() & kHoldSleep) != 0
                            ? "serving; the servers are not checked until a client needs one"
                        : service_ready_ ? "serving"
                                         : "starting";
    const std::string text = fmt::format(
        "since: {}\nstate: {}\n{}listening: {}\nworkers: {} of {} ready\nhealth: {}\n{}",
        utc_time(shared_.start_time_us()), state, shared_.in_maintenance() ? maintenance_text(shared_) + "\n" : "",
        parts_.listeners.description(), children_.ready(ChildKind::worker), children_.worker_count(),
        children_.health().ready ? "ready" : "not ready", nodes_.description());
    const Status written = parts_.status_file.write(text);
    if (!std::exchange(status_outdated_, !written) && !written) {
        log_at(LogLevel::warning, "{}", written.error().message);
    }
}

} // namespace pgbalancer
