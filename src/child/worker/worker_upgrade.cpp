#include "child/worker/worker_upgrade.h"

#include "child/server/statement_replay.h"
#include "child/worker/saved_sessions.h"
#include "child/worker/worker_process.h"

#include <cerrno>
#include <new>
#include <poll.h>
#include <sys/socket.h>

namespace pgbalancer {

namespace {

// How long clients are held for the obstacles to end. One that has already lasted this long probably would not.
constexpr int64_t kLongObstacleMs = 1000;
// The same, once transactions have passed the hold (stall_policy.h).
constexpr int64_t kStalledHoldMs = 1500;
// How long the worker waits for unneeded server connections to end, so that the next program stays within the limits.
constexpr int64_t kUnneededConnectionsMs = 200;
constexpr std::chrono::milliseconds kObstacleCheckInterval{2};

int64_t obstacle_since_ms(const Session &session) {
    const ServerConnection *server = session.server();
    return session.phase() < Phase::login                       ? session.login.connected_ms()
           : server != nullptr && server->block_began_ms() != 0 ? server->block_began_ms()
           : server != nullptr && server->batch_began_ms() != 0 ? server->batch_began_ms()
                                                                : session.activity_ms();
}

// A client that has not logged in can claim any name.
std::string describe_obstacle(Session &session) {
    const std::string names = session.phase() < Phase::login
                                  ? ""
                                  : fmt::format("user {}, database {}, ", session.user_name(), session.database_name());
    return fmt::format("session {} ({}client {}) {}", session.number(), names, session.client_address(),
                       upgrade_obstacle(session));
}

ClientError ended_by_upgrade() { return {"57P01", "terminating connection because pgbalancer is being upgraded"}; }

} // namespace

void await_descriptor(int fd, short events) {
    pollfd state{.fd = fd, .events = events, .revents = 0};
    while (poll(&state, 1, static_cast<int>(kHeartbeatPeriod.count() / 2)) <= 0) {
        heartbeat();
    }
}

// -- Orders.

void WorkerUpgrade::begin(UniqueFd channel) {
    call_off();
    if (channel) { // without a free descriptor, the supervisor finds the channel closed
        channel_.emplace(std::move(channel));
        began_ms_ = worker_.now_ms();
        lets_pass_ = true;
        readable_.arm<&WorkerUpgrade::on_readable>(worker_.loop(), channel_->fd(), EV_READ, this);
    }
}

void WorkerUpgrade::call_off() {
    readable_.disarm();
    timer_.disarm();
    channel_.reset();
    is_due_ = false;
    set_held(false);
}

void WorkerUpgrade::on_readable(short) { (void)take_order(); }

// Returns false if no order has arrived, and the upgrade goes on.
bool WorkerUpgrade::take_order() {
    const auto message = channel_->receive();
    if (message && !*message) {
        return false;
    }
    const auto order = message ? (*message)->body_as<UpgradeOrderBody>() : std::nullopt;
    if (!order) {
        call_off();
        return true;
    }
    order_ = *order;
    ordered_ms_ = monotonic_now_us() / 1000;
    ended_ = 0;
    is_due_ = true;
    lets_pass_ = is_held_ ? !stall_.has_passed_blocks() : lets_pass_;
    set_held(order_.step != UpgradeStep::watch);
    if (!is_held_) {
        worker_.pools().trust_login_checks_since(std::max(began_ms_, ordered_ms_ - kLoginRecheckMs));
    }
    return true;
}

void WorkerUpgrade::set_held(bool is_held) {
    if (std::exchange(is_held_, is_held) || is_held) {
        handover_.set_stopped(is_held);
        worker_.pools().hold_for_upgrade(is_held,
                                         is_held && order_.step == UpgradeStep::hold && lets_pass_ && !order_.force);
        follow_stall();
    }
}

// New clients wait in the kernel's queue during the hold, unless an open transaction may be waiting for one of them.
void WorkerUpgrade::follow_stall() {
    const bool accepts = !is_held_ || stall_.is_stalled();
    if (std::exchange(accepts_, accepts) != accepts) {
        accepts ? acceptor_.start() : acceptor_.stop();
    }
}

bool WorkerUpgrade::advance() {
    is_due_ = false;
    const bool waits = order_.step != UpgradeStep::watch;
    const int64_t waited_ms = monotonic_now_us() / 1000 - ordered_ms_;
    const bool is_late = waited_ms >= (stall_.has_passed_blocks() ? kStalledHoldMs : kLongObstacleMs);
    UpgradeReportBody report = survey(waits ? 0 : kLongObstacleMs);
    if (waits && report.obstacles > 0 && is_late && order_.force && ended_ == 0) {
        end_obstacles();
        ordered_ms_ += ended_ > 0 ? kUnneededConnectionsMs : 0;
        timer_.arm<&WorkerUpgrade::on_timer>(worker_.loop(), kObstacleCheckInterval, this);
        if (ended_ > 0) {
            return false;
        }
    }
    if (const char *unsettled =
            order_.step == UpgradeStep::save && report.obstacles == 0 ? settle(waited_ms) : nullptr) {
        report.obstacles = 1;
        report.text.set(unsettled);
    }
    timer_.disarm();
    const bool awaits_logins = !waits && report.obstacles == 0 && !worker_.pools().check_logins_for_upgrade();
    // During a stall, a session may still pass in any worker.
    if ((awaits_logins || (waits && (report.obstacles > 0 || stall_.is_stalled()))) && !is_late) {
        timer_.arm<&WorkerUpgrade::on_timer>(worker_.loop(), kObstacleCheckInterval, this);
        return false;
    }
    if (order_.step == UpgradeStep::save && report.obstacles == 0) {
        return save(report);
    }
    if (!send(ControlType::upgrade_report, std::as_bytes(std::span(&report, 1)))) {
        call_off();
    }
    return false;
}

// -- Obstacles.

// Counts only the obstacles that have lasted `shortest_ms`.
UpgradeReportBody WorkerUpgrade::survey(int64_t shortest_ms) {
    UpgradeReportBody report{.ended = ended_, .lasted_ms = -1};
    Session *oldest = nullptr;
    worker_.for_each_session([&](Session &session) {
        report.sessions += stays_in_upgrade(session) ? 1 : 0;
        report.relayed += stays_in_upgrade(session) && session.needs_relay() ? 1 : 0;
        report.replication += session.is_replication() ? 1 : 0;
        if (upgrade_obstacle(session) == nullptr) {
            return;
        }
        const int64_t lasted_ms = std::max<int64_t>(worker_.now_ms() - obstacle_since_ms(session), 0);
        report.obstacles += lasted_ms >= shortest_ms ? 1 : 0;
        if (lasted_ms >= shortest_ms && lasted_ms > report.lasted_ms) {
            report.lasted_ms = lasted_ms;
            oldest = &session;
        }
    });
    const auto lends_locks = [](const ServerConnection *server) {
        return server->session() == nullptr && server->keeps_locks();
    };
    if (oldest != nullptr) {
        report.text.set(describe_obstacle(*oldest));
    } else if (!order_.force && std::ranges::any_of(worker_.pools().slots(), lends_locks)) {
        report.obstacles = 1;
        report.text.set("a session has an advisory lock on a server connection that other sessions share");
    }
    return report;
}

void WorkerUpgrade::end_obstacles() {
    worker_.for_each_session([this](Session &session) {
        if (upgrade_obstacle(session) != nullptr) {
            log_at(LogLevel::warning, "upgrade: {}, and is disconnected", describe_obstacle(session));
            session.abort(ended_by_upgrade());
            ended_++;
        }
    });
}

// Prepares the server connections for saving. Returns what it still waits for, or null. The next program numbers its
// statements anew, so those of this one must go.
const char *WorkerUpgrade::settle(int64_t waited_ms) {
    const size_t sessions = worker_.session_count();
    handover_.receive(); // no worker sends any more
    bool is_busy = worker_.session_count() != sessions;
    for (ServerConnection *server : worker_.pools().slots()) {
        Session *session = session_of(*server);
        if (is_busy || (session != nullptr ? !stays_in_upgrade(*session) : !server->is_shared())) {
            continue;
        }
        if (server->is_at_rest() && server->statements().size() > 0) {
            close_shared_statements(*server);
            session != nullptr
                ? run_own_query(*session, {}, [](Session &same, OwnAnswer &) { same.resume(Wait::own_query); })
                : server->submit({}, [](OwnAnswer &) {});
        }
    }
    is_busy =
        is_busy || std::ranges::any_of(worker_.pools().slots(), [](const ServerConnection *server) {
            return (server->is_shared() || (server->session() != nullptr && stays_in_upgrade(*session_of(*server)))) &&
                   !server->is_at_rest();
        });
    const bool are_closed = worker_.pools().close_replaceable() && worker_.pools().cancels().all_sent();
    return is_busy || worker_.sequences().is_running() || (!are_closed && waited_ms < kUnneededConnectionsMs) ||
                   !worker_.pools().settle_irreplaceable()
               ? "a server has not answered a query of pgbalancer"
               : nullptr;
}

// -- Saving.

bool WorkerUpgrade::save(UpgradeReportBody report) {
    SavedSessions saved(worker_, console_);
    std::vector<UniqueFd> relay_ends;
    Status sent = Ok{};
    try {
        sent = send_sessions(saved, relay_ends);
    } catch (const std::bad_alloc &) { // saving changes no session, so the worker can serve on
        sent = make_error("worker {} has too little memory to save its sessions", worker_.index());
    }
    if (!sent) {
        report.has_failed = true;
        report.text.set(sent.error().message);
    }
    (void)send(ControlType::upgrade_report,
               std::as_bytes(std::span(&report, 1))); // after a failure, the channel is closed
    do {
        await_descriptor(channel_->fd(), POLLIN);
    } while (!take_order());
    if (!channel_ || order_.step != UpgradeStep::leave) {
        return false;
    }
    leave(saved, std::move(relay_ends));
    return true;
}

// `relay_ends` gets an entry for each leaving socket: this process's end of a socket pair, or none.
Status WorkerUpgrade::send_sessions(SavedSessions &saved, std::vector<UniqueFd> &relay_ends) {
    auto state = saved.save();
    const auto sealed = state ? seal_text(*state) : state.error();
    if (!sealed) {
        return sealed.error();
    }
    wipe(state->data(), state->size());
    for (const SavedSessions::Leaving &each : saved.leaving()) {
        int ends[2] = {-1, -1};
        if (each.endpoint->needs_relay() &&
            socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0, ends) != 0) {
            return system_error("could not create a socket for a TLS connection");
        }
        relay_ends.emplace_back(ends[0]);
        const UniqueFd other_end(ends[1]);
        if (!send(ControlType::saved_socket, {}, other_end ? other_end.get() : each.endpoint->descriptor())) {
            return system_error("could not pass a socket to the supervisor");
        }
    }
    return send(ControlType::saved_state, {}, sealed->get())
               ? Status(Ok{})
               : system_error("could not pass the sessions to the supervisor");
}

bool WorkerUpgrade::send(ControlType type, std::span<const std::byte> body, int fd) {
    while (!channel_->send(type, body, fd)) {
        if (errno != EAGAIN) {
            return false;
        }
        await_descriptor(channel_->fd(), POLLOUT);
    }
    return true;
}

void WorkerUpgrade::leave(const SavedSessions &saved, std::vector<UniqueFd> relay_ends) {
    for (size_t i = 0; i < relay_ends.size(); i++) {
        GivenSocket given = saved.leaving()[i].endpoint->give_away();
        if (relay_ends[i]) {
            relayed_.push_back({std::move(given), std::move(relay_ends[i]), saved.leaving()[i].is_server});
        }
    }
    worker_.for_each_session([](Session &session) {
        if (session.phase() == Phase::refused) {
            session.login.send_refusal(session);
        } else if (!session.broken()) {
            session.end(ended_by_upgrade());
        }
    });
}

} // namespace pgbalancer
