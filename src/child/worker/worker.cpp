#include "child/worker.h"
#include "child/session/serving_worker.h"
#include "child/worker/handover.h"
#include "child/worker/saved_sessions.h"
#include "child/worker/worker_process.h"
#include "common/assertion.h"
#include "common/clock.h"
#include "common/event_loop.h"
#include "common/log.h"
#include "common/network.h"
#include "common/privileges.h"
#include "config/config.h"
#include "config/config_loader.h"
#include "pgclient/connection.h"

#include <algorithm>
#include <cerrno>
#include <csignal>
#include <fcntl.h>
#include <poll.h>
#include <sched.h>
#include <sys/socket.h>
#include <utility>

namespace pgbalancer {

namespace {

constexpr std::chrono::milliseconds kTick{100};
// How long an exiting worker tries to cancel the statements that its clients left running.
constexpr int64_t kCancelTimeMs = 1000;
// How long a shutdown waits for the startup packets of clients that have just connected.
constexpr int64_t kStartupTimeMs = 1000;
constexpr const char *kShutdownMessage = "terminating connection due to administrator command";

constexpr std::chrono::milliseconds kNoDescriptorTime{100};

} // namespace

int run_worker(WorkerContext context) {
    log_set_role("worker", context.index);
    signal(SIGPIPE, SIG_IGN);
    (void)clear_libpq_environment();
    const std::function<void()> on_relay = context.on_relay;
    auto worker = std::make_unique<WorkerProcess>(std::move(context));
    const int exit_code = worker->run();
    const std::chrono::milliseconds user_timeout = worker->config().tcp_user_timeout;
    std::vector<RelayedSocket> relayed = worker->take_relayed();
    worker.reset();
    if (!relayed.empty()) {
        on_relay();
        release_free_memory();
        run_relay(std::move(relayed), user_timeout);
    }
    return exit_code;
}

WorkerProcess::WorkerProcess(WorkerContext given)
    : ServingWorker(std::move(given)), descriptors_(shared().worker(index()).workload),
      handover_(*this, descriptors_, context().inbox, context().outboxes),
      acceptor_(*this, handover_, descriptors_, context().listeners), console_(*this, control()) {}

int WorkerProcess::run() {
    start();
    while (turn()) {
    }
    return exit_code();
}

void WorkerProcess::start() {
    if (!load_credentials()) {
        finish(kExitDoNotRestart);
        return;
    }
    control().queue_when_full(loop());
    control_event_.arm<&WorkerProcess::on_control>(loop(), control().fd(), EV_READ, this);
    tick_.arm<&WorkerProcess::on_tick>(loop(), kTick, this);
    topology().assume_primary(context().former_primary);
    start_serving();
    pools().apply_configuration();
    configure_io_uring();
    apply_tcp_timeouts();
    renewals_ = context().gate >= 0 ? 0 : shared().renewals(); // every renewal applies to inherited connections
    handover_.start();
    acceptor_.start();
    if (context().gate >= 0) {
        take_inherited_sessions();
    } else if (!control().send(ControlType::ready)) {
        finish(kExitRestart);
    }
}

// Until the gate opens, the supervisor can give the sessions back to the former program.
void WorkerProcess::take_inherited_sessions() {
    SavedSessions sessions(*this, console_);
    for (const SavedWorker &saved : context().saved) {
        auto state = read_sealed_text(UniqueFd(saved.state));
        std::vector<UniqueFd> sockets(saved.sockets.begin(), saved.sockets.end());
        // An unreadable state counts as an empty one, which is invalid.
        if (const Status restored = sessions.restore(state ? *state : std::string_view(), std::move(sockets));
            !restored) {
            log_at(LogLevel::fatal, "upgrade: {}", restored.error().message);
            finish(kExitDoNotRestart);
            return;
        }
        wipe(state->data(), state->size());
        heartbeat();
    }
    apply_tcp_timeouts();
    (void)control().send(ControlType::ready); // without a supervisor, the gate opens and the first turn ends the worker
    const UniqueFd gate(context().gate);
    await_descriptor(gate.get(), POLLIN);
    read_clocks();
    sessions.resume();
    between_turns();
}

bool WorkerProcess::turn() {
    if (exiting()) {
        return false;
    }
    forget_turn_time();
    if (!loop().turn()) {
        log_at(LogLevel::fatal, "the event loop failed");
        finish(kExitRestart);
        return false;
    }
    // If only one socket is ready, batching gains nothing, so send at once. The exception is a watched write mandate,
    // which send_all() must check before anything goes to the primary.
    batched_sends().send_at_once(batched_receives().holds_one_socket() && batched_sends().empty() &&
                                 !write_mandate().watched());
    batched_receives().deliver();
    between_turns();
    batched_sends().send_at_once(false);
    if (kHasAssertions && !exiting()) { // after an upgrade, the sessions have no sockets
        assert_waits(*this);
    }
    return !exiting();
}

// Does the work that must not happen inside a callback, and the checks that run once per turn.
void WorkerProcess::between_turns() {
    pools().login_checks().between_turns();
    send_all();
    request_sample();
    if (has_offers() || !pools().movable().empty()) {
        handover_.send_offered();
        handover_.place_tls_clients();
    }
    pools().reap();
    read_clocks();
    if (exit_deadline_ms_ != 0 && end_sessions() && (pools().cancels().all_sent() || now_ms() >= exit_deadline_ms_)) {
        finish(kExitNormal);
        return;
    }
    catch_up();
    if (pools().hold().lets_pass() || stall_.is_active()) [[unlikely]] {
        stall_.advance();
        upgrade_.follow_stall();
    }
    // Acknowledge a hold right after catch_up(): a hold waits for every worker, and the next turn may be far off.
    pools().between_turns();
    listeners().between_turns(pools().waiting() > 0);
    forget_closed_sessions();
    if (const uint64_t renewals = shared().renewals(); renewals_ != renewals) {
        pools().replacements().renew(shared().renewed(std::exchange(renewals_, renewals), renewals));
    }
    console_.between_turns();
    send_all();
    if (upgrade_.is_due()) [[unlikely]] {
        upgrade_.advance() ? finish(kExitNormal) : send_all();
    }
}

// Sends all queued output. Runs before the loop waits, and before any client moves to another worker.
void WorkerProcess::send_all() {
    to_servers().flush();
    to_clients().flush();
    if (write_mandate().watched() && !batched_sends().empty()) {
        write_mandate().refresh(); // if the write mandate has expired, this holds back the output for the primary
    }
    batched_sends().deliver();
}

void WorkerProcess::on_tick() {
    heartbeat();
    tick_cancels();
    pools().tick(now_ms());
    listeners().tick();
    drop_silent_peers();
    uint32_t active = 0;
    for_each_session([this, &active](Session &session) {
        if (is_active_since(session, last_tick_ms_)) {
            active++;
            shared().client(index(), session.index()).note_activity(session.activity_ms() * 1000);
        }
        if (session.phase() == Phase::login) {
            session.login.admit_administrator(session);
        }
        check_limits(session, now_ms());
        gauges_.count(session);
    });
    gauges_.publish();
    top().tick(now_ms(), top_capacity());
    trend_feed().tick(*this);
    spread_dismissals();
    last_tick_ms_ = now_ms();
    if (index() == 0) {
        watch_certificate();
    }
    publish_statistics();
    const int64_t now_ns = monotonic_now().count();
    const auto wall_ns = static_cast<uint64_t>(now_ns - std::exchange(measured_ns_, now_ns));
    const auto passed = processor_.lap();
    if (passed) {
        update_scheduling(*passed, wall_ns);
    }
    descriptors_.check();
    handover_.tick(passed, wall_ns, active);
    acceptor_.set_accepting(waiting_shutdown_ || handover_.should_accept());
    console_.tick();
    if (waiting_shutdown_) {
        drain_waiting();
    } else if (draining() && exit_deadline_ms_ == 0) {
        drain();
    }
}

// Enforces tcp_user_timeout, in ten rounds per timeout, or one round per second if that is more.
void WorkerProcess::drop_silent_peers() {
    const int64_t limit_ms = config().tcp_user_timeout.count();
    if (limit_ms == 0 || now_ms() - silence_round_ms_ < std::min<int64_t>(limit_ms / 10, 1000)) {
        return;
    }
    const int64_t last_round_ms = std::exchange(silence_round_ms_, now_ms());
    silence_.begin_round(now_ms(), config().tcp_user_timeout);
    for_each_session([&](Session &session) {
        // A client without a server connection is examined once, some time after its last traffic. It is examined again
        // only while it has not acknowledged everything.
        const int64_t due_ms = session.activity_ms() + limit_ms / 4;
        const int fd = session.descriptor();
        if ((session.server() != nullptr || (due_ms >= last_round_ms && due_ms < now_ms()) ||
             silence_.is_watched(fd)) &&
            silence_.is_silent(fd)) {
            log_at(LogLevel::notice, "session {}: client {} did not respond within tcp_user_timeout", session.index(),
                   session.client_address());
            discard_on_close(fd);
            session.close();
        }
    });
    for (int slot = 0; slot < pools().slot_count(); slot++) {
        ServerConnection *server = pools().at(slot);
        if (server != nullptr && !server->is_opening() && silence_.is_silent(server->descriptor())) {
            server->time_out();
        }
    }
    pools().closing().drop_silent(silence_);
}

void WorkerProcess::publish_statistics() {
    // Add only the increase since the last call, because the shared counters include the counts of earlier workers.
    const StatementCache::Counters &now = statements().counters();
    const StatementCache::Counters before = std::exchange(published_, now);
    bump(counters().statement_hits, now.hits - before.hits);
    bump(counters().statement_misses, now.misses + now.uncached - before.misses - before.uncached);
}

void WorkerProcess::update_scheduling(const ProcessorTime &passed, uint64_t wall_ns) {
    const bool batch = scheduling_.decide(passed, wall_ns, now_ms());
    if (batch != uses_batch_ && may_use_batch_) {
        const sched_param normal{.sched_priority = 0};
        // If the call is forbidden, only the saving of processor time is lost.
        (void)sched_setscheduler(0, batch ? SCHED_BATCH : SCHED_OTHER, &normal);
        uses_batch_ = batch;
    }
}

// -- Messages from the supervisor.

bool WorkerProcess::on_message(const ControlMessage &message) {
    switch (message.type) {
    case ControlType::wake_up: return true; // only wakes the worker; between_turns() reads the changes
    case ControlType::cancel:
        return message.with_body<CancelBody>([this](const CancelBody &body) { on_cancel_message(body); });
    case ControlType::cancel_done:
        return message.with_body<CancelSender>([this](const CancelSender &body) { on_cancel_done(body); });
    case ControlType::last_client: take_client(UniqueFd(fcntl(message.fd.get(), F_DUPFD_CLOEXEC, 0))); return true;
    case ControlType::upgrade: upgrade_.begin(UniqueFd(fcntl(message.fd.get(), F_DUPFD_CLOEXEC, 0))); return true;
    case ControlType::survey_question:
        handover_.receive(); // the answer must cover the sessions that were sent here before the question
        return console_.on_survey_message(message);
    case ControlType::survey_answer: return console_.on_survey_message(message);
    case ControlType::answer:
        return message.with_body<AnswerBody>([this](const AnswerBody &body) { console_.on_supervisor_answer(body); });
    default: return false;
    }
}

void WorkerProcess::log_lost_supervisor(const Error &why) const {
    log_at(LogLevel::fatal, "lost the connection to the supervisor process: {}", why.message);
}

void WorkerProcess::log_invalid_message(ControlType) const {
    log_at(LogLevel::fatal, "received an invalid control message from the supervisor process");
}

void WorkerProcess::on_reload(ConfigLoad load) {
    if (load.config->stateless_function_list != config().stateless_function_list) {
        pools().outdate_facts();
    }
    const TcpTimeouts before = config().tcp_timeouts();
    apply_configuration(std::move(*load.config));
    if (config().tcp_timeouts() != before) {
        apply_tcp_timeouts();
    }
    const LogOptions log = log_options(config());
    if (!log_configure(log)) {
        log_at(LogLevel::error, "reload: could not open the log destination");
    }
    (void)load_credentials(); // logs its own errors
    handover_.apply_configuration();
    pools().apply_configuration();
    configure_io_uring();
    refresh_nodes();
    (void)control().send(ControlType::reload_done);
}

// Sets the options of the listeners, from which new clients inherit them, and of all open connections.
void WorkerProcess::apply_tcp_timeouts() {
    const TcpTimeouts timeouts = config().tcp_timeouts();
    for (const int listener : context().listeners) {
        set_tcp_options(listener, timeouts);
    }
    for_each_session([&timeouts](const Session &session) { set_tcp_options(session.descriptor(), timeouts); });
    for (int slot = 0; slot < pools().slot_count(); slot++) {
        if (const ServerConnection *server = pools().at(slot)) {
            set_tcp_options(server->descriptor(), timeouts);
        }
    }
}

void WorkerProcess::configure_io_uring() {
    std::shared_ptr<SocketRing> ring;
    std::string status = "off";
    if (config().io_uring == IoUringMode::automatic) {
        auto made = SocketRing::make();
        status = made ? "on, so sends and receives are batched" : made.error().message;
        ring = made ? std::move(*made) : nullptr;
    }
    // All workers get the same result, so only the first worker logs it.
    if (index() == 0 && status != logged_ring_status_) {
        log_at(LogLevel::notice, "io_uring: {}{}", status,
               ring == nullptr ? "; each send and receive uses a separate system call" : "");
        logged_ring_status_ = status;
    }
    batched_sends().use(ring);
    batched_receives().use(std::move(ring));
}

void WorkerProcess::on_shut_down(ShutDownMode mode) {
    upgrade_.call_off();
    handover_.set_stopped(true);
    if (is_waiting(mode)) {
        acceptor_.stop_tcp();
        refuse_logins();
        waiting_shutdown_ = mode;
        reported_drained_ = false;
        drain_waiting();
        return;
    }
    waiting_shutdown_.reset();
    acceptor_.stop();
    handover_.receive(); // take the clients that are moving here, so that they get the shutdown error too
    start_draining();
    startup_deadline_ms_ = turn_ms() + (mode == ShutDownMode::immediate ? 0 : kStartupTimeMs);
    if (mode == ShutDownMode::smart) {
        drain();
        return;
    }
    end_sessions();
    pools().close_all();
    exit_deadline_ms_ = now_ms() + (mode == ShutDownMode::fast ? kCancelTimeMs : 0);
}

// A client cannot show an error that comes in place of its TLS handshake. So a shutdown lets the client send its
// startup packet, and the login then refuses it.
bool WorkerProcess::awaits_startup(const Session &session) const {
    return session.phase() < Phase::authenticating && now_ms() < startup_deadline_ms_;
}

// Fast shutdown. Returns false if the startup packet of a client is still awaited.
bool WorkerProcess::end_sessions() {
    bool has_ended_all = true;
    for_each_session([&](Session &session) {
        if (awaits_startup(session)) {
            has_ended_all = false;
        } else {
            session.end({"57P01", kShutdownMessage});
        }
    });
    return has_ended_all;
}

// During shutdown_spread, ends sessions between their transactions at an even rate.
void WorkerProcess::spread_dismissals() {
    const int64_t end_ms = shared().supervision().dismissal_end_ms.load();
    const int64_t from_ms = std::max(shared().supervision().dismissal_begin_ms.load(), last_tick_ms_);
    if (now_ms() <= from_ms || now_ms() >= end_ms || draining()) {
        return;
    }
    add_dismissals(static_cast<double>(now_ms() - from_ms) / static_cast<double>(end_ms - from_ms));
    for_each_session([this](Session &session) {
        if (wants_dismissal() && session.logged_in() && at_boundary(session)) {
            dismiss(session);
        }
    });
}

// Smart shutdown: ends each session that is between transactions, or whose next transaction cannot begin.
void WorkerProcess::drain() {
    handover_.receive();
    for_each_session([this](Session &session) {
        if (!awaits_startup(session) && (at_boundary(session) || waits_for_unavailable_node(session))) {
            session.end({"57P01", kShutdownMessage});
        }
    });
    if (session_count() == 0) {
        pools().close_all();
        (void)control().send(ControlType::drained);
        finish(kExitNormal);
    }
}

// pgbouncer's shutdowns. The worker serves the console until all workers have reported that they are drained.
void WorkerProcess::drain_waiting() {
    handover_.receive();
    const bool waits_for_servers = waiting_shutdown_ == ShutDownMode::wait_for_servers;
    bool is_drained = true;
    for_each_session([&](Session &session) {
        if (session.pool() == nullptr || session.phase() == Phase::console) {
            return;
        }
        // All databases are paused, so a session without a server connection would never get one. As in pgbouncer, it
        // ends when it asks for one.
        const bool is_pinned = session.server() != nullptr && is_pinned_and_idle(*session.server());
        if (waits_for_servers && session.is_open() && (session.is_kept_waiting() || is_pinned)) {
            session.end({"57P01", kShutdownMessage}, "server shutting down");
        }
        const bool is_awaited = !waits_for_servers || session.server() != nullptr || session.blocked();
        is_drained = is_drained && (session.phase() == Phase::closed || !is_awaited);
    });
    if (is_drained && !reported_drained_) {
        reported_drained_ = control().send(ControlType::drained);
    }
}

// ---- Acceptor ----

Acceptor::Acceptor(ServingWorker &worker, Handover &handover, DescriptorWatch &descriptors,
                   const std::vector<int> &listeners)
    : worker_(worker), handover_(handover), descriptors_(descriptors) {
    for (const int fd : listeners) {
        listeners_.push_back(std::make_unique<Listener>());
        listeners_.back()->acceptor = this;
        listeners_.back()->fd = fd;
    }
}

void Acceptor::start() {
    running_ = true;
    poll_listeners();
}

void Acceptor::stop() {
    running_ = false;
    pause_.disarm();
    poll_listeners();
}

void Acceptor::stop_tcp() {
    std::erase_if(listeners_, [](const auto &listener) {
        int family = 0;
        socklen_t size = sizeof family;
        return getsockopt(listener->fd, SOL_SOCKET, SO_DOMAIN, &family, &size) != 0 || family != AF_UNIX;
    });
}

void Acceptor::set_accepting(bool accepting) {
    if (accepting != accepting_) {
        accepting_ = accepting;
        poll_listeners();
    }
}

void Acceptor::poll_listeners() {
    const bool polls = running_ && accepting_ && !pause_.pending();
    for (const auto &listener : listeners_) {
        if (polls) {
            listener->io.arm<&Listener::on_ready>(worker_.loop(), listener->fd, EV_READ, listener.get());
        } else {
            listener->io.disarm();
        }
    }
}

void Acceptor::pause(std::chrono::microseconds time) {
    pause_.arm<&Acceptor::poll_listeners>(worker_.loop(), time, this);
    poll_listeners();
}

// Accepts one client per event. Usually only one is waiting, and another accept() would cost as much as the next poll.
void Acceptor::accept_one(int listener) {
    sockaddr_storage storage{};
    socklen_t size = sizeof storage;
    UniqueFd fd(accept4(listener, reinterpret_cast<sockaddr *>(&storage), &size, SOCK_NONBLOCK | SOCK_CLOEXEC));
    if (!fd) {
        if (errno == EMFILE || errno == ENFILE || errno == ENOBUFS || errno == ENOMEM) {
            descriptors_.note_failure(errno);
            pause(kNoDescriptorTime);
        }
        return;
    }
    descriptors_.note_opened(fd.get());
    if (descriptors_.lacks()) {
        pause(kNoDescriptorTime); // by then another worker polls the listeners, if one has room
    }
    const auto address = PeerAddress::from_sockaddr(reinterpret_cast<const sockaddr *>(&storage), size);
    if (address && !handover_.pass_on(fd)) {
        worker_.add_client(std::move(fd), *address);
    }
}

} // namespace pgbalancer
