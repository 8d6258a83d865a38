#include "failover/operations/fencing.h"

#include "common/log.h"
#include "common/text.h"
#include "failover/guard_policy.h"
#include "failover/operations/steps.h"

#include <algorithm>
#include <list>
#include <utility>

namespace pgbalancer {

namespace {

// ---- The members that guard their own servers ----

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

// ---- Stopping a primary that still sends WAL to a standby ----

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

// Queries only the standbys that have just answered the survey, so a dead primary causes no delay. With `may_return`,
// a standby that is trying to connect counts too.
std::vector<Receiver> find_receivers(RunningOperation &op, const Succession &succession, bool may_return = false) {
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
    const auto queries = op.query_nodes(standbys, [](int) { return kReceiptQuery; }, kReceiptTime);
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
        if ((has_heard || receipt[kStreams] == "t" || may_return) && (is_from_primary || !is_from_other)) {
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
    if (member >= 0 && !is_member_silent) {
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
    if (const auto resumed = op.run_demote_command(op.lost_primary, op.backend(successor), "resume"); !resumed) {
        log_at(LogLevel::error, "{}: {}", op.name(op.lost_primary), resumed.error().message);
    }
}

// ---- Disconnecting the standbys ----

constexpr const char *kConninfoSetting = "primary_conninfo";
constexpr std::chrono::milliseconds kReceiverExitTime{200};
constexpr std::chrono::milliseconds kReceiverExitPoll{2};

struct RedirectedStandby {
    int node;
    int receiver_pid; // 0 = none
    AlteredValue before;
};

// The login is kept, because follow() takes it from the loaded setting.
Result<RedirectedStandby> redirect_to_nowhere(RunningOperation &op, int node) {
    const auto row = op.query_row(node,
                                  "SELECT pg_catalog.current_setting('primary_conninfo'), "
                                  "(SELECT pid FROM pg_catalog.pg_stat_wal_receiver)",
                                  2);
    if (!row) {
        return row.error();
    }
    const auto nowhere = redirect_conninfo(row->front(), {.host = "/disconnected-by-pgbalancer", .port = 1});
    if (!nowhere) {
        return make_error("{}: {}", op.name(node), nowhere.error().message);
    }
    const auto before = altered_value(op, node, kConninfoSetting);
    if (!before) {
        return before.error();
    }
    if (const Status set = alter_setting(op, node, kConninfoSetting, *nowhere); !set) {
        return set.error();
    }
    (void)reload_server(op, node); // disconnect() reports a standby that stays connected
    return RedirectedStandby{.node = node, .receiver_pid = number_or_zero<int>(row->back()), .before = *before};
}

bool still_receives(RunningOperation &op, const RedirectedStandby &standby) {
    const auto row = op.query_row(
        standby.node, fmt::format("SELECT 1 FROM pg_catalog.pg_stat_wal_receiver WHERE pid = {}", standby.receiver_pid),
        1, kReceiptTime);
    return bool(row);
}

// Disconnects the standbys from a primary that was not stopped, and then chooses the successor again. Otherwise another
// standby could get WAL that the successor lacks, and confirm the old primary's commits. The successor alone may stay
// connected, because a promotion replays all that the standby has received.
Succession isolate(RunningOperation &op, Succession succession, bool may_return, Disconnection &disconnection) {
    if (!op.leads()) {
        return succession;
    }
    const std::vector<Receiver> receivers = find_receivers(op, succession, may_return);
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

} // namespace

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

Disconnection::~Disconnection() {
    (void)op_.query_nodes(nodes_, [](int) { return "SELECT pg_catalog.pg_reload_conf()"; }, kReceiptTime);
}

void Disconnection::disconnect(const std::vector<Receiver> &receivers) {
    std::vector<RedirectedStandby> standbys;
    for (const Receiver &receiver : receivers) {
        if (Result<RedirectedStandby> standby = redirect_to_nowhere(op_, receiver.node)) {
            standbys.push_back(std::move(*standby));
            nodes_.push_back(receiver.node);
        } else {
            log_at(LogLevel::warning, "could not disconnect a standby from the lost primary: {}",
                   standby.error().message);
        }
    }
    if (std::ranges::count(standbys, 0, &RedirectedStandby::receiver_pid) > 0) {
        op_.pause(kReceiverExitTime); // without a WAL receiver, nothing shows that a standby has read the file
    }
    const auto receives = [this](const RedirectedStandby &standby) { return still_receives(op_, standby); };
    const auto none_receives = [&] { return std::ranges::none_of(standbys, receives); };
    // A standby applies the setting only when its replay has caught up. It keeps receiving until then.
    if (!op_.await(none_receives, kReceiverExitTime, kReceiverExitPoll)) {
        for (const RedirectedStandby &standby : standbys) {
            if (receives(standby)) {
                (void)op_.execute(standby.node,
                                  fmt::format("COPY (SELECT WHERE false) TO PROGRAM 'kill {}'", standby.receiver_pid));
            }
        }
        (void)op_.await(none_receives, kReceiverExitTime, kReceiverExitPoll);
    }
    for (const RedirectedStandby &standby : standbys) {
        if (receives(standby)) {
            log_at(LogLevel::warning, "{} is still connected to the lost primary", op_.name(standby.node));
        }
        if (const Status restored = alter_setting(op_, standby.node, kConninfoSetting, standby.before); !restored) {
            log_at(LogLevel::warning, "could not restore {} in postgresql.auto.conf of {}", kConninfoSetting,
                   restored.error().message);
        }
    }
}

Succession fence(RunningOperation &op, Succession succession, const std::optional<Receiver> &receiving, bool may_return,
                 Disconnection &disconnection) {
    if (!receiving) {
        return op.resumes ? succession : isolate(op, std::move(succession), may_return, disconnection);
    }
    const Result<bool> stopped = stop_unreachable_primary(op, *receiving, succession.successor);
    if (!stopped) {
        return {.obstacle = stopped.error().message};
    }
    if (!*stopped) {
        return isolate(op, std::move(succession), true, disconnection);
    }
    Succession again = op.reporter.must_stop() ? Succession{.obstacle = kStoppedEarly} : survey_standbys(op);
    if (again.successor >= 0) { // the command may have failed
        again = isolate(op, std::move(again), false, disconnection);
    }
    if (again.successor < 0) {
        resume_unreachable_primary(op, succession.successor);
    }
    return again;
}

} // namespace pgbalancer
