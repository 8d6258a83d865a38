// failover.cpp: replaces a lost primary: promotes a standby, and makes the other standbys follow it. See
// run_failover().
#include "common/log.h"
#include "common/text.h"
#include "failover/commit_holders.h"
#include "failover/guard_policy.h"
#include "failover/operations/steps.h"
#include "pgclient/server_queries.h"

#include <algorithm>
#include <atomic>
#include <list>
#include <optional>
#include <utility>

namespace pgbalancer {

namespace {

// ---- guard_primary: waiting until the members have fenced their own servers; see guard_policy.h ----

constexpr std::chrono::milliseconds kFencePoll{5};
// For a command that must pass through a member which does not answer the watchdog.
constexpr std::chrono::milliseconds kSilentMemberTime{1500};

// Returns the number of the member that guards the node, or -1.
int guarding_member(const RunningOperation &op, int node) {
    const bool is_guarded = op.config.guard_primary && op.needs_permission && node >= 0 && !op.backend(node).removed;
    return is_guarded ? op.backend(node).member : -1;
}

WatchdogView read_members(RunningOperation &op) {
    WatchdogView view;
    while (!op.shared.watchdog().view.read(view) && !op.reporter.must_stop()) {
        op.pause(kFencePoll);
    }
    return view;
}

// Waits until no guarded server but the `successor` accepts writes. Call it after the promise is agreed. With a
// `successor` of -1, it is called before the promise, and waits only for the members that are silent.
Status await_fences(RunningOperation &op, int successor) {
    if (!op.config.guard_primary || !op.needs_permission) {
        return Ok{};
    }
    const uint64_t promise = read_members(op).revision;
    const int64_t began_us = monotonic_now_us();
    const auto find_unfenced = [&] {
        const WatchdogView view = read_members(op);
        for (int node = 0; node < op.node_count(); node++) {
            const int member = node == successor ? -1 : guarding_member(op, node);
            if (member < 0 || (successor < 0 && view.peers[member].state == PeerState::alive)) {
                continue;
            }
            const PeerView &peer = view.peers[member];
            const GuardedMember known{.has_applied = successor >= 0 && peer.revision >= promise,
                                      .heard_us = peer.heard_us};
            if (monotonic_now_us() < fenced_from(known, view.since_us, began_us)) {
                return node;
            }
        }
        return -1;
    };
    for (int node = -1, reported = -1; (node = find_unfenced()) >= 0; op.pause(kFencePoll)) {
        if (op.reporter.must_stop()) {
            return Error{kStoppedEarly};
        }
        if (successor < 0 && op.shared.primary_node() >= 0) {
            return Error{"the primary is back"};
        }
        if (std::exchange(reported, node) != node) {
            op.reporter.progress(fmt::format("waiting until {} cannot run as a primary", op.name(node)));
        }
    }
    return Ok{};
}

// The promise comes first, because a member fences its server when it learns of the promise.
Status promote_after_fences(RunningOperation &op, int node) {
    if (op.config.guard_primary && op.needs_permission && !op.reporter.await_permission(node)) {
        return make_error("{} was not promoted: this pgbalancer is no longer the leader", op.name(node));
    }
    const Status fenced = await_fences(op, node);
    return fenced ? promote(op, node) : fenced;
}

// ---- Fencing: stopping a primary that pgbalancer cannot reach, but that still sends WAL to a standby ----

constexpr std::chrono::milliseconds kReceiptTime{1000};
// Margin for a primary that dies just after the health check's query, while its last message is still in transit.
constexpr int64_t kLastMessageUs = 200'000;

// How long a quiet primary may take to answer its standbys. The failover waits about as long for PrimaryRecheck anyway.
constexpr std::chrono::milliseconds kKeepaliveTime{250};
constexpr std::chrono::milliseconds kKeepalivePoll{10};

// A new WAL receiver sets last_msg_send_time equal to last_msg_receipt_time, so equal times mean no message yet.
constexpr const char *kReceiptQuery = "SELECT w.sender_host, w.sender_port, (1000000 * pg_catalog.date_part('epoch', "
                                      "pg_catalog.clock_timestamp() - w.last_msg_receipt_time))::pg_catalog.int8, "
                                      "w.last_msg_send_time <> w.last_msg_receipt_time, w.status = 'streaming' "
                                      "FROM (SELECT) one LEFT JOIN pg_catalog.pg_stat_wal_receiver w ON true";
enum ReceiptColumn : size_t { kSenderHost, kSenderPort, kReceiptAge, kHasMessage, kStreams, kReceiptColumns };
using Receipt = std::vector<std::string>;

bool is_sender(const RunningOperation &op, int node, const Receipt &receipt) {
    const ServerAddress sender{.host = receipt[kSenderHost], .port = number_or_zero<uint16_t>(receipt[kSenderPort])};
    const NodeSnapshot known = op.snapshot(node);
    return known.status != NodeStatus::removed &&
           (sender == op.address(node) ||
            (sender.port == known.port && (sender.host == known.hostname.view() || sender.host == known.where())));
}

// A standby whose WAL receiver is connected to the lost primary.
struct Receiver {
    int node;
    int64_t quiet_us; // since the last message
    bool has_heard;   // the primary has sent a message since it stopped answering pgbalancer
    // The sender's address, if it is no node's and the primary's node has never answered. The primary's address is then
    // probably wrong or missing in the configuration.
    std::string stranger;
};

// Returns true if another server answers at the lost primary's address: another cluster's, or another node's standby.
bool leads_elsewhere(const RunningOperation &op, int primary) {
    const NodeSnapshot lost = op.snapshot(primary);
    for (int node = 0; node < op.node_count(); node++) {
        if (node != primary && lost.role == NodeRole::standby && lost.server != 0 &&
            lost.server == op.snapshot(node).server) {
            return true;
        }
    }
    return lost.fault == NodeFault::other_cluster;
}

// Returns true if the server neither answers nor refuses the connection.
bool is_silent(RunningOperation &op, int node) {
    const auto asked_at = monotonic_now();
    return !op.query(node, "SELECT 1", kKeepaliveTime) && monotonic_now() - asked_at >= kKeepaliveTime;
}

// Queries only the standbys that have just answered the survey, so a dead primary causes no delay.
std::vector<Receiver> find_receivers(RunningOperation &op, const Succession &succession) {
    const int primary = op.lost_primary;
    NodeObservation seen;
    const bool is_node = primary >= 0 && op.snapshot(primary).status != NodeStatus::removed;
    const bool is_checked = is_node && op.shared.read_observation(primary, seen) && seen.outcome != CheckOutcome::none;
    // startup_grace may end during the first check that the primary does not answer.
    if (is_checked && seen.silent_since_monotonic_us == 0 && !leads_elsewhere(op, primary) &&
        !(seen.outcome == CheckOutcome::starting && is_silent(op, primary))) {
        return {};
    }
    std::vector<int> standbys;
    for (const Assessment &standby : succession.nodes) {
        if (standby.answers_as_standby) {
            standbys.push_back(standby.node);
        }
    }
    // Each age is measured by one standby's clock, so the clocks need not agree.
    Operation published;
    (void)op.shared.read_operation(op.operation.id, published);
    const int64_t silence_us = seen.silent_since_monotonic_us != 0
                                   ? monotonic_now_us() - seen.silent_since_monotonic_us
                                   : published.outage_us + wall_now_us() - op.operation.started_us;
    const auto queries = op.query_nodes(
        standbys, [](int) { return kReceiptQuery; }, kReceiptTime);
    std::vector<Receiver> receivers;
    for (size_t i = 0; i < queries.size(); i++) {
        const Receipt *row = queries[i].row(kReceiptColumns);
        if (row == nullptr) {
            continue;
        }
        const Receipt &receipt = *row;
        // A standby may know the primary by another name. So a sender is the primary, unless it is known to be another.
        bool is_from_other =
            is_node && !leads_elsewhere(op, primary) && std::ranges::count(op.cascading, standbys[i]) > 0;
        for (int node = 0; node < op.node_count(); node++) {
            is_from_other = is_from_other || is_sender(op, node, receipt);
        }
        const bool is_from_primary = is_node && is_sender(op, primary, receipt);
        const auto quiet_us = number_or_zero<int64_t>(receipt[kReceiptAge]);
        const bool has_heard = receipt[kHasMessage] == "t" && quiet_us + kLastMessageUs < silence_us;
        if ((has_heard || receipt[kStreams] == "t") && (is_from_primary || !is_from_other)) {
            const bool is_identified = is_from_primary || seen.system_identifier != 0;
            receivers.push_back({.node = standbys[i],
                                 .quiet_us = quiet_us,
                                 .has_heard = has_heard,
                                 .stranger = is_identified ? "" : receipt[kSenderHost] + ':' + receipt[kSenderPort]});
        }
    }
    return receivers;
}

// KeepaliveRequest makes a WAL receiver ask its primary for a keepalive now. A receiver does that when half of
// wal_receiver_timeout has passed without a message, so the setting is lowered while this object lives.
class KeepaliveRequest {
  public:
    KeepaliveRequest(RunningOperation &op, const Receiver &receiver) : op_(op), node_(receiver.node) {
        const auto row = op.query_row(node_,
                                      "SELECT pg_catalog.current_setting('server_version_num'), source = 'command "
                                      "line' FROM pg_catalog.pg_settings WHERE name = 'wal_receiver_timeout'",
                                      2);
        const auto before = altered_value(op, node_, kSetting);
        if (!row || row->back() == "t" || !before) {
            return;
        }
        // Since PostgreSQL 16 the time counts from the reload, and before that from the last message.
        constexpr int64_t kShortestHalfMs = 120;
        const bool counts_from_reload = number_or_zero<int>(row->front()) >= 160000;
        const int64_t half_ms = std::max(counts_from_reload ? 0 : receiver.quiet_us / 1000, kShortestHalfMs);
        before_ = *before;
        is_altered_ = bool(alter_setting(op, node_, kSetting, std::to_string(2 * half_ms)));
        is_sent_ = is_altered_ && reload_server(op, node_);
    }
    KeepaliveRequest(const KeepaliveRequest &) = delete;
    KeepaliveRequest &operator=(const KeepaliveRequest &) = delete;
    ~KeepaliveRequest() {
        if (is_altered_ && !(alter_setting(op_, node_, kSetting, before_) && reload_server(op_, node_))) {
            log_at(LogLevel::warning, "{}: could not restore {} in postgresql.auto.conf", op_.name(node_), kSetting);
        }
    }

    bool is_sent() const { return is_sent_; }

  private:
    static constexpr const char *kSetting = "wal_receiver_timeout";

    RunningOperation &op_;
    int node_;
    AlteredValue before_;
    bool is_altered_ = false;
    bool is_sent_ = false;
};

bool requires_stop(const RunningOperation &op, const Receiver &receiver) {
    return (op.config.failover_require_stop || !receiver.stranger.empty()) && !op.force;
}

// Returns a standby which shows that the lost primary is alive. An idle primary sends nothing for half a minute, and a
// dead machine closes no connection. So if the primary must be stopped, the connected standbys ask for a keepalive.
std::optional<Receiver> find_receiving_standby(RunningOperation &op, const Succession &succession) {
    std::optional<Receiver> receiving;
    const auto any_has_heard = [&receiving](const std::vector<Receiver> &receivers) {
        const auto found = std::ranges::find_if(receivers, &Receiver::has_heard);
        receiving = found == receivers.end() ? std::nullopt : std::optional(*found);
        return receiving.has_value();
    };
    const std::vector<Receiver> connected = find_receivers(op, succession);
    if (any_has_heard(connected) ||
        std::ranges::none_of(connected, [&op](const Receiver &one) { return requires_stop(op, one); })) {
        return receiving;
    }
    if (!connected.front().stranger.empty()) { // right after a start, the answer would count as a last message
        op.pause(std::chrono::microseconds(kLastMessageUs));
    }
    std::list<KeepaliveRequest> requests;
    for (const Receiver &receiver : connected) {
        if (!requests.emplace_back(op, receiver).is_sent()) {
            log_at(LogLevel::warning,
                   "{} is connected to the lost primary, which counts as alive: could not change wal_receiver_timeout "
                   "to test the connection",
                   op.name(receiver.node));
            return receiver;
        }
    }
    (void)op.await([&] { return any_has_heard(find_receivers(op, succession)); }, kKeepaliveTime, kKeepalivePoll);
    return receiving;
}

// Stops the lost primary with demote_command. `receiving` is the result of find_receiving_standby(). Returns true if
// the command ran, so the standbys may have more WAL now. An error means the primary must not be replaced
// (failover_require_stop).
Result<bool> stop_unreachable_primary(RunningOperation &op, const Receiver &receiving, int successor) {
    if (!receiving.stranger.empty()) {
        if (op.force) {
            return false;
        }
        return make_error("{} still receives WAL from {}, which is no node that pgbalancer has reached; correct the "
                          "primary's address in the configuration, or stop that server",
                          op.name(receiving.node), receiving.stranger);
    }
    const std::string primary = op.name(op.lost_primary);
    const std::string alive = fmt::format("{} does not answer, but is alive: {} still receives WAL from it", primary,
                                          op.name(receiving.node));
    const int member = guarding_member(op, op.lost_primary);
    const bool is_member_silent = member >= 0 && read_members(op).peers[member].state != PeerState::alive;
    if (member >= 0 && !is_member_silent && !requires_stop(op, receiving)) {
        return false; // the member stops its server before the promotion, and starts it as a standby afterwards
    }
    const bool has_moved = leads_elsewhere(op, op.lost_primary); // the command would stop the wrong server
    const bool has_command = !op.config.demote_command.empty() && !has_moved;
    std::string problem = has_moved ? "its address leads to another server" : "demote_command is not set";
    if (has_command) {
        if (!op.leads()) {
            return make_error("{} was not stopped: this pgbalancer is no longer the leader", primary);
        }
        log_at(LogLevel::warning, "{}; stopping the old primary before a standby is promoted", alive);
        op.reporter.progress(20, "stopping " + primary);
        const BackendConfig *old = &op.backend(op.lost_primary);
        const bool is_brief = is_member_silent && !requires_stop(op, receiving);
        const auto stopped = op.run({.parameter = "demote_command",
                                     .text = op.config.demote_command,
                                     .nodes = {.node = old, .new_primary = &op.backend(successor), .old_primary = old},
                                     .action = "stop",
                                     .timeout = is_brief ? kSilentMemberTime : op.config.failover_command_timeout});
        if (stopped) {
            return true;
        }
        problem = stopped.error().message;
    }
    if (requires_stop(op, receiving)) {
        return make_error("{}; failover_require_stop is on, and {}", alive, problem);
    }
    log_at(LogLevel::warning,
           "{}; the old primary is replaced without being stopped, and may still accept writes from direct "
           "connections: {}",
           alive, problem);
    return has_command;
}

// Starts the stopped primary again. Used when no standby can be promoted after all.
void resume_unreachable_primary(RunningOperation &op, int successor) {
    if (!op.leads()) {
        return;
    }
    if (const auto resumed = op.run_demote_command(successor, "resume"); !resumed) {
        log_at(LogLevel::error, "{}: {}", op.name(op.lost_primary), resumed.error().message);
    }
}

// Disconnection keeps standbys from receiving WAL while this object lives, or until they get a new primary. It loads a
// primary_conninfo that leads nowhere, and then restores postgresql.auto.conf without a reload. So any reload ends the
// disconnection. If this process dies, RejoinWatch finds the standbys by the condition "disconnected".
class Disconnection {
  public:
    explicit Disconnection(RunningOperation &op) : op_(op) {}
    Disconnection(const Disconnection &) = delete;
    Disconnection &operator=(const Disconnection &) = delete;
    ~Disconnection() {
        (void)op_.query_nodes(
            nodes_, [](int) { return "SELECT pg_catalog.pg_reload_conf()"; }, kReceiptTime);
    }

    // A standby that cannot be disconnected causes a warning.
    void disconnect(const std::vector<Receiver> &receivers) {
        std::vector<Standby> standbys;
        for (const Receiver &receiver : receivers) {
            if (Result<Standby> standby = redirect(receiver.node)) {
                standbys.push_back(std::move(*standby));
                nodes_.push_back(receiver.node);
            } else {
                log_at(LogLevel::warning, "could not disconnect a standby from the lost primary: {}",
                       standby.error().message);
            }
        }
        const auto receives = [this](const Standby &standby) { return still_receives(standby); };
        const auto none_receives = [&] { return std::ranges::none_of(standbys, receives); };
        // A standby applies the setting only when its replay has caught up. It keeps receiving until then.
        if (!op_.await(none_receives, kReceiverExitTime, kReceiverExitPoll)) {
            for (const Standby &standby : standbys) {
                if (receives(standby)) {
                    (void)op_.execute(standby.node, fmt::format("COPY (SELECT WHERE false) TO PROGRAM 'kill {}'",
                                                                standby.receiver_pid));
                }
            }
            (void)op_.await(none_receives, kReceiverExitTime, kReceiverExitPoll);
        }
        for (const Standby &standby : standbys) {
            if (receives(standby)) {
                log_at(LogLevel::warning, "{} is still connected to the lost primary", op_.name(standby.node));
            }
            if (const Status restored = alter_setting(op_, standby.node, kSetting, standby.before); !restored) {
                log_at(LogLevel::warning, "could not restore {} in postgresql.auto.conf of {}", kSetting,
                       restored.error().message);
            }
        }
    }

  private:
    static constexpr const char *kSetting = "primary_conninfo";
    static constexpr std::chrono::milliseconds kReceiverExitTime{200};
    static constexpr std::chrono::milliseconds kReceiverExitPoll{2};

    struct Standby {
        int node;
        int receiver_pid; // 0 = none
        AlteredValue before;
    };

    // The login is kept, because follow() takes it from the loaded setting.
    Result<Standby> redirect(int node) {
        const auto row = op_.query_row(node,
                                       "SELECT pg_catalog.current_setting('primary_conninfo'), "
                                       "(SELECT pid FROM pg_catalog.pg_stat_wal_receiver)",
                                       2);
        if (!row) {
            return row.error();
        }
        const auto nowhere = redirect_conninfo(row->front(), {.host = "/disconnected-by-pgbalancer", .port = 1});
        if (!nowhere) {
            return make_error("{}: {}", op_.name(node), nowhere.error().message);
        }
        const auto before = altered_value(op_, node, kSetting);
        if (!before) {
            return before.error();
        }
        if (const Status set = alter_setting(op_, node, kSetting, *nowhere); !set) {
            return set.error();
        }
        (void)reload_server(op_, node); // disconnect() reports a standby that stays connected
        return Standby{.node = node, .receiver_pid = number_or_zero<int>(row->back()), .before = *before};
    }

    bool still_receives(const Standby &standby) {
        const auto row = op_.query_row(
            standby.node,
            fmt::format("SELECT 1 FROM pg_catalog.pg_stat_wal_receiver WHERE pid = {}", standby.receiver_pid), 1,
            kReceiptTime);
        return bool(row);
    }

    RunningOperation &op_;
    std::vector<int> nodes_;
};

// ---- The failover ----

using namespace std::chrono_literals;

constexpr auto kWorkersHeldTime = 1000ms;
constexpr auto kRecheckTime = 300ms; // short, because clients are waiting
constexpr auto kCheckTime = 1000ms;

// PrimaryRecheck checks whether the lost primary is back. The network may just have recovered while the health check
// still waits for a lost packet. So a thread queries the primary during the survey of the standbys, with a new
// connection each time. If the primary answers, the failover waits for the health check, which alone decides whether it
// is back.
class PrimaryRecheck {
  public:
    explicit PrimaryRecheck(RunningOperation &op) : op_(op), primary_(op.operation.old_primary) {
        if (primary_ >= 0 && op.snapshot(primary_).status == NodeStatus::down) {
            ended_ = false;
            asking_ = op.surroundings.start_thread([this] { run_queries(); });
        }
    }
    ~PrimaryRecheck() { is_needed_ = false; }

    bool may_be_running() const { return !ended_ || answers_; } // the primary has not refused the connection

    bool primary_is_back() {
        const auto in_use = [this] { return op_.shared.primary_node() >= 0; };
        (void)op_.await([&] { return ended_ || in_use() || monotonic_now() >= began_ + kRecheckTime; }, kRecheckTime,
                        1ms);
        return in_use() ||
               (answers_ && op_.await(in_use, op_.backend(primary_).health_check_timeout + kCheckTime, 5ms));
    }

  private:
    void run_queries() {
        for (bool silent = true; silent && is_needed_;) {
            const auto asked_at = monotonic_now();
            const auto recovers = op_.query_row(primary_, "SELECT pg_catalog.pg_is_in_recovery()", 1, kRecheckTime);
            answers_ = recovers && recovers->front() == "f";
            silent = !recovers && monotonic_now() - asked_at >= kRecheckTime;
        }
        ended_ = true;
    }

    RunningOperation &op_;
    const int primary_;
    const std::chrono::nanoseconds began_ = monotonic_now();
    std::atomic<bool> answers_ = false;
    std::atomic<bool> ended_ = true;
    std::atomic<bool> is_needed_ = true;
    std::unique_ptr<Surroundings::Thread> asking_; // declared last, because the thread uses the other members
};

// Returns the standbys that must follow the successor. This includes a standby that was considered down but answered
// the survey, because it may be the only standby that can confirm commits.
std::vector<int> all_followers(const RunningOperation &op, const Succession &succession) {
    std::vector<int> nodes = followers(op, succession.successor);
    for (const Assessment &seen : succession.nodes) {
        if (seen.answers_as_standby && seen.node != succession.successor &&
            std::ranges::find(nodes, seen.node) == nodes.end()) {
            nodes.push_back(seen.node);
        }
    }
    return nodes;
}

// Disconnects the standbys from a primary that was not stopped, and then chooses the successor again. Otherwise another
// standby could get WAL that the successor lacks, and confirm the old primary's commits. The successor alone may stay
// connected, because a promotion replays all that the standby has received.
Succession isolate(RunningOperation &op, Succession succession, Disconnection &disconnection) {
    if (!op.leads()) {
        return succession;
    }
    const std::vector<Receiver> receivers = find_receivers(op, succession);
    // follow_primary_command may rely on the loaded primary_conninfo, so that is changed only for a primary that is
    // alive.
    if (std::ranges::all_of(receivers, [&](const Receiver &one) { return one.node == succession.successor; }) ||
        (!op.config.follow_primary_command.empty() && std::ranges::none_of(receivers, &Receiver::has_heard))) {
        return succession;
    }
    op.reporter.progress(25, "disconnecting the standbys from the lost primary");
    disconnection.disconnect(receivers);
    return op.reporter.must_stop() ? Succession{.obstacle = kStoppedEarly} : survey_standbys(op);
}

// Stops the lost primary if it still sends WAL to the standby `receiving`, and then chooses the successor again.
Succession fence(RunningOperation &op, Succession succession, const std::optional<Receiver> &receiving,
                 Disconnection &disconnection) {
    if (!receiving) {
        return op.resumes ? succession : isolate(op, std::move(succession), disconnection);
    }
    const Result<bool> stopped = stop_unreachable_primary(op, *receiving, succession.successor);
    if (!stopped) {
        return {.obstacle = stopped.error().message};
    }
    if (!*stopped) {
        return isolate(op, std::move(succession), disconnection);
    }
    Succession again = op.reporter.must_stop() ? Succession{.obstacle = kStoppedEarly} : survey_standbys(op);
    if (again.successor >= 0) { // the command may have failed
        again = isolate(op, std::move(again), disconnection);
    }
    if (again.successor < 0) {
        resume_unreachable_primary(op, succession.successor);
    }
    return again;
}

// Waits for the workers and peers that have not applied the hold in time, while they could still acknowledge a commit
// that the survey would miss. The wait ends: a peer loses its right to write, and a hanging worker is replaced.
Status await_late_writers(RunningOperation &op, const PrimaryRecheck &recheck) {
    const bool has_guarantee = !op.force && commit_holders(op.shared).protects_commits();
    const auto is_safe = [&] {
        return op.needs_permission
                   ? op.shared.peers_comply() // this includes the local workers
                   : op.shared.workers_held(kHoldFailover) || !has_guarantee || !recheck.may_be_running();
    };
    log_at(LogLevel::warning, "some workers did not stop using the lost primary in time");
    op.reporter.progress(5, "waiting until no worker can use the lost primary");
    while (!op.await(is_safe, 10ms, 1ms)) {
        if (op.reporter.must_stop()) {
            return Error{kStoppedEarly};
        }
        if (!op.resumes && op.shared.primary_node() >= 0) {
            return Error{"the primary is back"};
        }
    }
    return Ok{};
}

// Points the other standbys to the promoted successor, and releases the clients. Returns the process's exit code.
int complete(RunningOperation &op, const Succession &succession) {
    const int node = succession.successor;
    // With synchronous replication no commit completes until enough standbys follow, so clients are held until then.
    const std::vector<int> others = all_followers(op, succession);
    bool is_released = false;
    const auto release_when_ready = [&] {
        if (!is_released && !lacks_standbys(op, node)) {
            is_released = true;
            op.reporter.promoted(node);
        }
    };
    release_when_ready();
    op.reporter.progress(70, fmt::format("pointing the other standbys to {}", op.name(node)));
    const std::string problems = follow(op, others, node, Cascading::kept, release_when_ready);
    if (!is_released) {
        op.reporter.promoted(node);
    }
    return op.reporter.succeed(fmt::format("{} is the primary; {}{}{}", op.name(node), succession.loss,
                                           problems.empty() ? "" : "; " + problems, succession.warnings));
}

// Returns the node's history if it answers as a primary.
std::optional<ServerHistory> promoted_history(RunningOperation &op, int node) {
    const auto rows = op.query(node, kServerStatusQuery);
    const auto status = rows && rows->size() == 1 ? parse_server_status(rows->front()) : std::nullopt;
    if (!status || status->in_recovery) {
        return std::nullopt;
    }
    return ServerHistory{.id = op.snapshot(node).id,
                         .is_primary = true,
                         .system_identifier = status->system_identifier,
                         .timeline = status->timeline,
                         .promoted_lsn = status->received_lsn};
}

// Handles a promotion that an earlier process began. It ends here if the standby has left recovery, or if a single
// pgbalancer can withdraw the request. Returns the exit code, or nullopt if an ordinary failover must follow.
std::optional<int> end_resumed(RunningOperation &op, int node) {
    const bool is_alone = !op.needs_permission;
    if (const Status settled = is_alone ? settle_promotion(op, node) : Ok{}; !settled) {
        return op.reporter.fail(settled.error().message);
    }
    // The successor counts as a second primary if the old one is back, or if the node table refuses its history.
    const int primary = op.shared.primary_node();
    const bool is_beside_primary = primary >= 0 && primary != node;
    const NodeSnapshot seen = op.snapshot(node);
    const bool is_second =
        seen.role == NodeRole::primary && (is_beside_primary || seen.status == NodeStatus::quarantined);
    const auto promoted = is_alone || is_second ? promoted_history(op, node) : std::nullopt;
    const AcceptedHistory accepted = op.shared.accepted_history();
    if (promoted && !can_take_over(accepted, *promoted)) {
        op.reporter.release();
        return op.reporter.fail(
            fmt::format("{} has left recovery, but does not continue the cluster's history; its promotion is given up",
                        op.name(node)));
    }
    // Writes have been held since the promise, so the old primary has no later commit.
    if (is_alone || (is_beside_primary && promoted && promoted->timeline > accepted.timeline)) {
        return complete(op, {.successor = node, .loss = "the promotion had begun before the old primary returned"});
    }
    return std::nullopt;
}

} // namespace

int run_failover(RunningOperation &op) {
    if (const auto exit_code = op.resumes ? end_resumed(op, op.operation.node) : std::nullopt) {
        return *exit_code;
    }
    // Wait until the workers stop using the lost primary. It may only have been frozen, and clients must not see its
    // later results. The standbys are surveyed afterwards, so the survey covers every commit reported to a client.
    const auto workers_held = [&] { return (op.shared.hold() & kHoldFailover) != 0 && op.shared.all_held(); };
    const bool is_held = op.await(workers_held, kWorkersHeldTime, 1ms);
    PrimaryRecheck recheck(op);
    if (const Status safe = is_held ? Ok{} : await_late_writers(op, recheck); !safe) {
        return op.reporter.fail(safe.error().message);
    }
    // Waiting before the survey lets a primary return whose member was only briefly cut off.
    if (const Status fenced = op.resumes ? Ok{} : await_fences(op, -1); !fenced) {
        return op.reporter.fail(fenced.error().message);
    }
    op.reporter.progress(10, "asking the standbys for their WAL positions");
    Succession succession = survey_standbys(op);
    Disconnection disconnection(op);
    if (succession.successor >= 0 && !succession.find(succession.successor)->already_promoted) {
        const auto receiving = op.resumes ? std::nullopt : find_receiving_standby(op, succession);
        if (!op.resumes && recheck.primary_is_back()) {
            return op.reporter.fail("the primary is back");
        }
        if (op.reporter.must_stop()) {
            return op.reporter.fail(kStoppedEarly);
        }
        succession = fence(op, std::move(succession), receiving, disconnection);
    }
    const int node = succession.successor;
    if (node < 0) {
        return op.reporter.fail(succession.obstacle);
    }
    if (!succession.find(node)->already_promoted) {
        op.reporter.progress(30, "promoting " + op.name(node));
        if (Status promoted = promote_after_fences(op, node); !promoted) {
            return op.reporter.fail(promoted.error().message);
        }
    }
    return complete(op, succession);
}

} // namespace pgbalancer
