// supervisor_upgrade.cpp: the supervisor on both sides of an upgrade's exec(). upgrade.h has the steps before it.
//
// The new workers restore their sessions, and wait at a *gate*, which is a pipe. Until the supervisor opens the gate,
// no byte of a client has been read, so the former program can still take over again.
#include "common/clock.h"
#include "common/log.h"
#include "common/version.h"
#include "main/supervisor.h"

#include <algorithm>
#include <csignal>
#include <poll.h>
#include <sys/wait.h>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

// These say where the running instance is, and what it may do.
constexpr std::string_view kFixedParameters[] = {"work_dir", "pid_file_name", "pgbalancer_user", "use_watchdog",
                                                 "pgbalancer_node_id"};

constexpr auto kAnnouncementTime = 200ms; // for the leader's next heartbeat to reach its peers
constexpr auto kExitBeforeExec = 250ms;   // for the children that are no workers
constexpr auto kFallbackAwaitsLead = 1s;  // for the election that the failing program's watchdog has begun
constexpr auto kGateInterval = 1ms;
// How long the gate waits for the first checks of all nodes, for the primary, and for the other pgbalancers.
constexpr auto kGateAwaitsNodes = 250ms;
constexpr auto kGateAwaitsPrimary = 1s;
constexpr auto kGateAwaitsPeers = 10s;
constexpr auto kGateAwaitsWorkers = 20s;

// Reaps the process. Kills it first if it has not exited by the deadline.
void await_exit(pid_t pid, std::chrono::nanoseconds deadline) {
    while (monotonic_now() < deadline) {
        if (reap_process(pid, WNOHANG) != 0) {
            return;
        }
        poll(nullptr, 0, 1);
    }
    kill(pid, SIGKILL);
    reap_process(pid, 0);
}

// Lets the next watchdog process succeed this one. Returns false if this pgbalancer is not the leader.
bool bequeath_lead(const WatchdogShm &watchdog, Inheritance &next) {
    WatchdogView view;
    if (!watchdog.view.read(view) || view.leader < 0 || view.leader != view.self) {
        return false;
    }
    next.led_term = view.term;
    next.led_until_us = std::min<int64_t>(watchdog.leads_until_us, monotonic_now_us());
    return true;
}

std::string sessions_text(const Inheritance &inheritance) {
    std::string text = fmt::format("sessions kept: {}, ended: {}; clients waited {} ms", inheritance.sessions,
                                   inheritance.ended_sessions, (monotonic_now_us() - inheritance.held_since_us) / 1000);
    if (inheritance.disconnected != 0) {
        text += fmt::format("; warning: this pgbalancer lost the leadership and the virtual address during the "
                            "upgrade, which disconnected {} client{}",
                            inheritance.disconnected, inheritance.disconnected == 1 ? "" : "s");
    }
    return text;
}

} // namespace

// ---- The former program ----

std::string Supervisor::why_no_upgrade() const {
    if (config_.pgbouncer_process || config_.work_dir.empty()) {
        return "an upgrade needs the command pgbalancer, and a work_dir";
    }
    if (stopping_ || waiting_ || shared_.is_leaving()) {
        return "pgbalancer is shutting down";
    }
    if (parts_.inheritance.former_version.empty() ? !service_ready_ : parts_.inheritance.is_pending()) {
        return "pgbalancer is still starting";
    }
    if (operations_.running() || (shared_.hold() & (kHoldsToStop | kHoldFailover)) != 0 ||
        (watchdog_ && watchdog_->awaits_agreed_result())) {
        return "an operation on the servers is running; see \"bctl operations\"";
    }
    if (nodes_.is_draining()) {
        return "a node is being drained";
    }
    if (address_.busy()) {
        return "this pgbalancer is the leader, and would have to undo if_up_cmd or wd_escalation_command; upgrade the "
               "others first, and then hand leadership over with \"bctl watchdog transfer\"";
    }
    const std::string error = shared_.storage_error();
    return error.empty() ? shared_.state_file_problem() : "the state cannot be saved in work_dir: " + error;
}

std::chrono::milliseconds Supervisor::announce_upgrade(bool is_coming) {
    shared_.watchdog().upgrades = is_coming;
    (void)address_.take_disconnected(); // earlier resets do not count for this upgrade
    return shared_.watchdog().leads_until_us != 0 ? kAnnouncementTime : 0ms;
}

bool Supervisor::give_up_vote() {
    if (!shared_.watchdog().is_vote_needed) {
        return true;
    }
    shared_.watchdog().gives_up_vote = true;
    return false;
}

void Supervisor::take_back_vote() { shared_.watchdog().gives_up_vote = false; }

bool Supervisor::can_renew() const {
    return !config_.pgbouncer_process && !config_.work_dir.empty() &&
           std::ranges::find_first_of(pending_, kFixedParameters) == pending_.end();
}

Inheritance Supervisor::bequest() const {
    Inheritance next;
    next.program = parts_.inheritance.program;
    next.config_file = config_.source_path;
    next.is_in_foreground = parts_.inheritance.is_in_foreground;
    next.former_version = version_with_commit();
    next.former_edition = kDefaultsEdition;
    next.former_layers = parts_.config_layers;
    for (const std::string &name : pending_) { // a new value may be why the next program fails
        if (const auto line = configuration_line(name, parameter_value(config_, name, Viewer::importer))) {
            std::string &overrides = next.former_layers.texts[Layer::override];
            overrides = merge_overrides(overrides, *line);
        }
    }
    for (const std::string_view name : kFixedParameters) {
        next.fixed.emplace_back(name, parameter_value(config_, name).value_or(""));
    }
    next.ssl_passphrase = config_.ssl_passphrase;
    next.console_holds = shared_.console_holds();
    next.paused_since_us = requests_.paused_since_us();
    next.last_connection_number = shared_.pools().last_connection_number;
    next.had_primary = nodes_.primary() >= 0;
    next.has_served = shared_.supervision().served_monotonic_us != 0;
    bequeath_lead(shared_.watchdog(), next);
    return next;
}

// Returns only if the upgrade is called off.
void Supervisor::replace_program() {
    // From now on, signals stay pending for the next program. One more turn handles those that have arrived.
    sigset_t all;
    sigset_t before;
    sigfillset(&all);
    sigprocmask(SIG_SETMASK, &all, &before);
    loop_.turn_without_waiting();
    state_.save();
    upgrade_.advance();
    Inheritance next = bequest();
    upgrade_.add_to(next);
    next.note_disconnected(address_.take_disconnected());
    for (const Listeners *listeners : {&parts_.listeners, &parts_.rest_listeners, &parts_.peer_listeners}) {
        listeners->add_to(next.kept);
    }
    parts_.control_socket.add_to(next.kept);
    if (parts_.pid_file != nullptr) {
        next.kept.add_lock(parts_.pid_file->path(), parts_.pid_file->descriptor());
    }
    if (const Status sealed = upgrade_.is_saved() ? next.seal() : Ok{}; !sealed) {
        upgrade_.fail(sealed.error().message);
    }
    if (!upgrade_.is_saved()) {
        sigprocmask(SIG_SETMASK, &before, nullptr);
        return;
    }
    log_at(LogLevel::notice, "upgrade: handing over {} sessions", next.sessions);
    upgrade_.dismiss_workers(); // they exit, or go on as relays; the next program reaps them
    stop_others(ShutDownMode::immediate);
    const std::chrono::nanoseconds deadline = monotonic_now() + kExitBeforeExec;
    for (const auto &child : children_.all()) {
        if (child->kind != ChildKind::worker && child->running()) {
            await_exit(child->pid(), deadline);
        }
    }
    disk_.finish_all();
    const Error error = next.execute(upgrade_.program());
    next.fall_back(error.message);
    log_at(LogLevel::fatal, "upgrade: {}", error.message);
    exit(kExitRestart);
}

// ---- The next program ----

// Call this before the first fork.
void Supervisor::take_inheritance() {
    const Inheritance &inheritance = parts_.inheritance;
    if (!gate_.open()) {
        give_back_sessions(system_error("could not create a pipe").message);
    }
    upgrade_.set_outcome(AnswerCode::begun, "the sessions are being restored");
    requests_.adopt(inheritance.paused_since_us, shared_.maintenance_since_us());
    for (const auto &[key, reasons] : inheritance.console_holds) {
        shared_.restore_console_hold(key, reasons);
    }
    shared_.pools().last_connection_number = inheritance.last_connection_number;
    shared_.note_defaults_digest(inheritance.defaults_digest);
    shared_.supervision().served_monotonic_us = inheritance.has_served ? monotonic_now_us() : 0;
    for (const SavedWorker &worker : inheritance.workers) { // an earlier release has not done this
        std::ranges::for_each(worker.sockets, std::bind_front(allow_foreign_source, std::cref(config_)));
    }
    shared_.watchdog().upgrades = inheritance.can_fall_back(); // so the peers would wait for the former program too
    shared_.watchdog().upgraded_in_term = static_cast<int64_t>(inheritance.led_term);
    if (inheritance.had_primary) {
        nodes_.trust_last_primary();
        operations_.current().set_former_primary(nodes_.lineage().last_primary);
    }
    // Its requests wait in the kernel's queue. So a load balancer does not see a moment without a primary.
    if (ChildRecord *restapi = children_.restapi()) {
        restapi->wanted = false;
    }
    gate_closed_at_ = monotonic_now();
    gate_timer_.arm<&Supervisor::check_gate>(loop_, kGateInterval, this, true);
}

// The number of workers may have changed.
std::vector<SavedWorker> Supervisor::saved_for(int worker) const {
    std::vector<SavedWorker> saved;
    const std::vector<SavedWorker> &all = parts_.inheritance.workers;
    for (auto i = static_cast<size_t>(worker); i < all.size(); i += static_cast<size_t>(children_.worker_count())) {
        saved.push_back(all[i]);
    }
    return saved;
}

void Supervisor::check_gate() {
    const std::chrono::nanoseconds waited = monotonic_now() - gate_closed_at_;
    const bool are_restored = children_.ready(ChildKind::worker) == children_.worker_count();
    const bool knows_nodes = (nodes_.primary() >= 0 || !parts_.inheritance.had_primary) &&
                             (nodes_.cluster().first_check_over || waited >= kGateAwaitsNodes);
    const bool may_write = shared_.watchdog().writes_until_us > monotonic_now_us();
    const bool is_late = waited >= (config_.use_watchdog ? kGateAwaitsPeers : kGateAwaitsPrimary);
    if (!are_restored && waited >= kGateAwaitsWorkers) {
        give_back_sessions("the workers did not restore the sessions in time");
    }
    // The outcome must say whether the clients of the virtual address are kept.
    const bool must_open = stopping_ || waited >= kGateAwaitsWorkers || (are_restored && is_late);
    if ((must_open || (are_restored && knows_nodes && may_write)) && address_.settle(must_open)) {
        open_gate();
    }
}

void Supervisor::open_gate() {
    Inheritance &inheritance = parts_.inheritance;
    gate_timer_.disarm();
    inheritance.finish(); // a worker's close() must end the connection
    gate_ = {};
    shared_.watchdog().upgrades = false;
    inheritance.note_disconnected(address_.take_disconnected());
    const std::string kept = sessions_text(inheritance);
    const bool has_failed = !inheritance.failure.empty();
    const std::string outcome =
        has_failed ? fmt::format("the former program and configuration serve again ({}): {}", kept, inheritance.failure)
                   : fmt::format("pgbalancer {} has taken over from {}; {}", version_with_commit(),
                                 inheritance.former_version, kept);
    const LogLevel level = inheritance.disconnected != 0 ? LogLevel::warning : LogLevel::notice;
    log_at(has_failed ? LogLevel::error : level, "upgrade: {}", outcome);
    upgrade_.set_outcome(has_failed ? AnswerCode::conflict : AnswerCode::done, outcome);
    if (stopping_) {
        return;
    }
    pass_to_workers(parts_.listeners.take_displaced());
    if (ChildRecord *restapi = children_.restapi()) {
        restapi->wanted = true;
        spawn(*restapi);
    }
}

// Executes the former program. Returns if there is none to go back to.
void Supervisor::give_back_sessions(const std::string &why) {
    if (!parts_.inheritance.can_fall_back()) {
        return;
    }
    // This program's watchdog begins a new term. The former program can succeed it only if it knows that term.
    const bool awaits_lead =
        parts_.inheritance.led_term != 0 && std::ranges::any_of(children_.all(), [](const auto &child) {
            return child->kind == ChildKind::watchdog && child->running();
        });
    const std::chrono::nanoseconds deadline = monotonic_now() + kFallbackAwaitsLead;
    for (Inheritance lead; awaits_lead && monotonic_now() < deadline; poll(nullptr, 0, 1)) {
        if (bequeath_lead(shared_.watchdog(), lead) && lead.led_until_us != 0) {
            break;
        }
    }
    (void)address_.settle(false); // renews the address
    parts_.inheritance.amend_manifest([this](Inheritance &former) {
        bequeath_lead(shared_.watchdog(), former);
        former.note_disconnected(address_.take_disconnected());
    });
    for (const auto &child : children_.all()) {
        if (child->running()) {
            await_exit(child->pid(), 0ns);
        }
    }
    parts_.inheritance.fall_back(why);
    log_at(LogLevel::fatal, "upgrade: {}, and the former program could not be executed", why);
    exit(kExitRestart);
}

} // namespace pgbalancer
