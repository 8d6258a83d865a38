#include "main/cluster_seat.h"

#include "common/clock.h"
#include "common/file_text.h"
#include "common/log.h"
#include "common/words.h"
#include "config/overrides.h"
#include "failover/vote_policy.h"
#include "shm/watchdog_report.h"

#include <algorithm>
#include <limits>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

constexpr auto kLeaderLook = 100ms;
// After this time a reload counts as applied, so that one slow process cannot keep this instance from following.
constexpr int64_t kReloadPatienceUs = 1'000'000;
constexpr uint64_t kNotAgreedYet = std::numeric_limits<uint64_t>::max();

bool concerns_all(const Event &event) {
    switch (event.type) {
    case EventType::node_weight:
    case EventType::failover:
    case EventType::switchover:
    case EventType::recovery:
    case EventType::restart:
    case EventType::paused:
    case EventType::resumed:
    case EventType::maintenance_began:
    case EventType::maintenance_ended:
    case EventType::schedule: return event.peer < 0;
    default: return false; // other events are local, or each pgbalancer records them itself
    }
}

} // namespace

ClusterSeat::ClusterSeat(Parts parts)
    : parts_(parts), shared_(parts.shared), leader_requests_(
                                                parts.loop, parts.nodes, parts.requests, [this] { return leads(); },
                                                [this](ControlType type, std::span<const std::byte> body, int text) {
                                                    return parts_.host.tell_watchdog(type, body, text);
                                                }),
      agreement_(parts.loop, *this, parts.config.pgbalancer_node_id),
      parameters_([this](const std::string &lines) { return parts_.host.change_parameters(lines); }) {
    read_parameters();
    parts_.nodes.take_part(NodeTable::Say::follows);
    parts_.operations.join(*this);
    parts_.requests.join(*this);
    parts_.scheduler.join(*this);
}

// ---- The watchdog process ----

bool ClusterSeat::take(ControlMessage &message) {
    switch (message.type) {
    case ControlType::agreed: {
        const auto body = message.body_as<AgreedBody>();
        const auto text = read_sealed_text(message.fd);
        if (!body || !text) {
            return false;
        }
        agreement_.on_agreed(*body, *text);
        return true;
    }
    case ControlType::proposed: {
        const auto body = message.body_as<ProposedBody>();
        if (body) {
            agreement_.on_proposed(*body);
        }
        return body.has_value();
    }
    case ControlType::ask_leader: return leader_requests_.take_question(std::move(message));
    case ControlType::leader_answer: return leader_requests_.take_answer(message);
    default: return false;
    }
}

void ClusterSeat::on_watchdog_gone() {
    agreement_.on_watchdog_gone();
    leader_requests_.on_watchdog_gone();
}

bool ClusterSeat::tell_watchdog(ControlType type, std::span<const std::byte> body, const std::string &text) {
    if (text.empty()) {
        return parts_.host.tell_watchdog(type, body, -1);
    }
    const auto sealed = seal_text(text);
    return sealed && parts_.host.tell_watchdog(type, body, sealed->get());
}

void ClusterSeat::look() {
    parameters_.look();
    tell_gap();
    agreement_.look();
    leader_requests_.tidy();
    if (agreement_.leads() && !leader_timer_.pending()) {
        leader_timer_.arm<&ClusterSeat::look_as_leader>(parts_.loop, kLeaderLook, this);
    }
}

void ClusterSeat::look_as_leader() {
    if (agreement_.leads()) {
        watch_hold();
        parts_.host.look_at_nodes();
    }
}

void ClusterSeat::on_configured() {
    read_parameters();
    if (!agreement_.leads() && agreement_.agreed().has("nodes")) {
        adopt_nodes(agreement_.agreed().state.nodes); // a weight in the file applies only once the leader has it too
    }
}

void ClusterSeat::read_parameters() {
    const auto text = read_file_text(overrides_path(parts_.config.work_dir));
    parameters_.note(text && *text ? **text : std::string());
}

// Publishes what this instance could not apply. This must precede the report of the applied revision, so that the peers
// never see the revision without the gap.
void ClusterSeat::tell_gap() {
    std::string gap = parameters_.refusal();
    if (const std::string outdated = parts_.host.outdated(); !outdated.empty()) {
        gap += (gap.empty() ? "" : "; ") + ("the previous configuration is still in use in " + outdated);
    }
    if (!misnumbered_.empty()) {
        gap += (gap.empty() ? "" : "; ") + misnumbered_;
    }
    if (gap != told_gap_) {
        FixedText<200> text;
        text.set(shortened(gap, text.kMost));
        shared_.watchdog().gap.write(text);
        told_gap_ = std::move(gap);
    }
}

// ---- Council ----

bool ClusterSeat::leads() const {
    return agreement_.leads() && monotonic_now_us() < shared_.watchdog().leads_until_us.load(std::memory_order_acquire);
}

bool ClusterSeat::finds_lost(int node) const {
    WatchdogView view;
    if (!shared_.watchdog().view.read(view)) {
        return false; // the watchdog is writing the view right now
    }
    const int number = parts_.nodes.id(node);
    const auto has = [number](const std::array<std::atomic<uint64_t>, 2> &set) {
        const auto bits = set[static_cast<size_t>(number) / 64].load(std::memory_order_relaxed);
        return (bits >> (number % 64) & 1) != 0;
    };
    std::vector<PeerVote> votes;
    for (size_t peer = 0; peer < kPeerPlaces; peer++) {
        if (view.peers[peer].voter && static_cast<int>(peer) != self()) {
            const PeerVotesShm &vote = shared_.watchdog().votes[peer];
            votes.push_back({.said = vote.heard_us.load(std::memory_order_relaxed) != 0 && has(vote.known),
                             .lost = has(vote.lost)});
        }
    }
    return is_lost_to_all(votes, parts_.config.failover_require_consensus);
}

std::string ClusterSeat::gaps() const {
    std::string text;
    for (const PeerReport &peer : read_watchdog(shared_, true).peers) {
        if (peer.alive() && peer.number != self() && !peer.view.gap.view().empty()) {
            text += (text.empty() ? "" : "; ") + ("pgbalancer " + std::to_string(peer.number) + " (") +
                    std::string(peer.view.hostname.view()) +
                    ") has not applied the change: " + std::string(peer.view.gap.view());
        }
    }
    return text;
}

void ClusterSeat::begin_hold() { shared_.watchdog().hold_revision.store(kNotAgreedYet, std::memory_order_release); }

// Tells the watchdog whether the hold is for a failover. If nothing is held, clears the revision that the peers must
// comply with; on_agreement() sets it once a hold is agreed.
void ClusterSeat::watch_hold() {
    WatchdogShm &watchdog = shared_.watchdog();
    const uint64_t held = parts_.operations.record().hold;
    watchdog.hold_is_final.store((held & kHoldFailover) != 0, std::memory_order_release);
    if (held == 0 && !parts_.requests.awaits_others()) {
        watchdog.hold_revision.store(0, std::memory_order_release);
    }
}

void ClusterSeat::on_agreement() {
    WatchdogShm &watchdog = shared_.watchdog();
    if (watchdog.hold_revision.load(std::memory_order_relaxed) == kNotAgreedYet) {
        watchdog.hold_revision.store(agreement_.agreed().revision, std::memory_order_release);
    }
}

// ---- The state to propose ----

ClusterState ClusterSeat::present() const {
    const ClusterState &agreed = agreement_.agreed().state;
    const NodeTable &nodes = parts_.nodes;
    ClusterState state{.nodes = nodes.remember(),
                       .operation = parts_.operations.record(),
                       .schedules = shared_.schedules(),
                       .last_schedule = agreed.last_schedule,
                       .maintenance_since_us = shared_.maintenance_since_us(),
                       .paused_since_us = parts_.requests.paused_since_us(),
                       .parameters = parameters_.agreed()};
    state.nodes.primary = nodes.id(primary_to_agree());
    for (int *node : {&state.operation.shown.node, &state.operation.shown.old_primary, &state.operation.promised}) {
        *node = nodes.id(*node);
    }
    for (Schedule &schedule : state.schedules) {
        state.last_schedule = std::max(state.last_schedule, schedule.id);
        schedule.node = nodes.id(schedule.node);
        schedule.candidate = nodes.id(schedule.candidate);
    }
    return state;
}

// Returns the primary to propose. Keeps the agreed primary if it may be lost to this instance alone.
int ClusterSeat::primary_to_agree() const {
    const int nominee = parts_.nodes.nominee();
    const int agreed = parts_.nodes.agreed_primary();
    NodeSnapshot now;
    const AgreedOperation &operation = parts_.operations.record();
    const bool promoted = operation.promoted && operation.shown.node == nominee;
    const bool answers = agreed >= 0 && shared_.read_node(agreed, now) &&
                         (now.status == NodeStatus::up || now.status == NodeStatus::quarantined);
    return agreed < 0 || promoted || answers || finds_lost(agreed) ? nominee : agreed;
}

std::vector<Event> ClusterSeat::events_after(uint64_t number) const {
    std::vector<Event> events;
    for (number = std::max(number, shared_.last_event() - std::min(shared_.last_event(), kEventEntries)) + 1;
         number <= shared_.last_event(); number++) {
        Event event;
        if (shared_.read_event(number, event) && concerns_all(event)) {
            event.node = parts_.nodes.id(event.node);
            event.old_primary = parts_.nodes.id(event.old_primary);
            events.push_back(event);
        }
    }
    return events;
}

// ---- What is applied here ----

bool ClusterSeat::in_force() const {
    if (!parts_.host.is_reloading()) {
        reloading_since_us_ = 0;
        return true;
    }
    const int64_t now_us = monotonic_now_us();
    reloading_since_us_ = reloading_since_us_ == 0 ? now_us : reloading_since_us_;
    return now_us - reloading_since_us_ >= kReloadPatienceUs;
}

bool ClusterSeat::complies() const {
    const AgreedOperation &operation = parts_.operations.record();
    const bool restarts = operation.shown.kind == OperationKind::restart && operation.hold != 0 &&
                          operation.shown.node != operation.shown.old_primary;
    if (operation.hold == 0 && parts_.nodes.is_draining()) {
        return false; // an unfinished drain delays compliance, but never an operation's hold
    }
    return ((shared_.hold() & kHoldReasons) == 0 || shared_.workers_held()) &&
           (!restarts || shared_.leases(operation.shown.node).active == 0);
}

} // namespace pgbalancer
