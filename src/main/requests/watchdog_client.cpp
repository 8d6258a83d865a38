#include "main/requests/watchdog_client.h"

#include "common/clock.h"
#include "common/log.h"
#include "common/text.h"
#include "config/config_loader.h"
#include "failover/failover_policy.h"
#include "shm/shared_state.h"

#include <algorithm>
#include <fmt/core.h>
#include <limits>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

constexpr auto kLeaderPollInterval = 100ms;
constexpr auto kLeaderChangeInterval = 200ms;
// Polling for compliance starts fast, because all pgbalancers wait for it, and slows down if it takes long.
constexpr std::chrono::microseconds kFirstPollDelay = 1ms;
constexpr std::chrono::microseconds kMaxPollDelay = 50ms;
// A worker may still start a read on a standby that was just taken out of use, until the turn of its event loop ends.
constexpr auto kWorkerTurnTime = 25ms;
constexpr auto kProposalRetry = 50ms;
// After this time a reload counts as applied, so that one slow process cannot keep this instance from following.
constexpr int64_t kReloadTimeoutUs = 1'000'000;
constexpr uint64_t kNotAgreedYet = std::numeric_limits<uint64_t>::max();

bool concerns_all(const Event &event) {
    switch (event.type) {
    case EventType::node_weight:
    case EventType::failover:
    case EventType::switchover:
    case EventType::recovery:
    case EventType::restart:
    case EventType::takeover:
    case EventType::follow:
    case EventType::paused:
    case EventType::resumed:
    case EventType::maintenance_began:
    case EventType::maintenance_ended:
    case EventType::commits_given_up:
    case EventType::schedule: return event.peer < 0;
    default: return false; // other events are local, or each pgbalancer records them itself
    }
}

// Returns why the peer lacks the parameters of this revision, or nothing. The leader waits for a peer only until that
// peer may no longer write, but the peer may still admit clients. A witness has no clients, and is never waited for.
std::string_view why_not_applied(const PeerReport &peer, uint64_t revision) {
    if (peer.view.revision >= revision || peer.view.witness) {
        return peer.alive() || !peer.view.witness ? peer.view.gap.view() : "";
    }
    if (!peer.alive()) {
        return peer.view.state == PeerState::stopped ? "it is shut down" : "it cannot be reached";
    }
    return peer.view.gap.view().empty() ? "it did not answer in time" : peer.view.gap.view();
}

} // namespace

WatchdogClient::WatchdogClient(Parts parts)
    : parts_(parts), shared_(parts.shared),
      leader_requests_(parts.loop, parts.nodes, parts.requests, std::bind_front(&WatchdogClient::leads, this),
                       std::bind_front(&Host::send_to_watchdog, &parts.host)),
      parameters_(std::bind_front(&Host::reload, &parts.host)) {
    read_parameters();
    parts_.nodes.set_peer_role(PeerRole::follows);
    parts_.operation.join(*this);
    parts_.requests.join(*this);
    parts_.scheduler.join(*this);
    leader_change_timer_.arm<&WatchdogClient::record_leader_change>(parts_.loop, kLeaderChangeInterval, this, true);
}

// ---- For the supervisor ----

bool WatchdogClient::handle(ControlMessage &message) {
    switch (message.type) {
    case ControlType::agreed: {
        const auto text = read_sealed_text(message.fd);
        return text && message.with_body<AgreedBody>([&](const AgreedBody &body) { on_agreed(body, *text); });
    }
    case ControlType::proposed:
        return message.with_body<ProposedBody>([this](const ProposedBody &body) { on_proposed(body); });
    case ControlType::leader_request: return leader_requests_.take_request(std::move(message));
    case ControlType::leader_answer: return leader_requests_.take_answer(message);
    default: return false;
    }
}

void WatchdogClient::on_watchdog_gone() {
    stop_leading();
    reported_ = {}; // the next watchdog process must be sent the progress again
    adopt_all(false);
    leader_requests_.on_watchdog_gone();
}

void WatchdogClient::after_turn() {
    if (!credentials_.is_writing()) {
        parameters_.check();
    }
    log_unknown_nodes();
    synchronize();
    leader_requests_.free_answered();
    if (leads_ && !leader_timer_.pending()) {
        leader_timer_.arm<&WatchdogClient::poll_as_leader>(parts_.loop, kLeaderPollInterval, this);
    }
}

void WatchdogClient::on_configured() {
    read_parameters();
    credentials_.on_configured();
    if (!leads_ && agreed_.has("nodes")) {
        adopt_nodes(agreed_.state.nodes); // a weight in the file applies only once the leader has it too
    }
    if (leads_ && missing_primary_) {
        adopt_decisions(); // the reload may have added the primary
    }
    find_missing_nodes(false);
}

void WatchdogClient::read_parameters() {
    const auto text = parts_.files.read(overrides_path(parts_.config.work_dir));
    parameters_.note(text && *text ? **text : std::string());
}

// ---- For requests and operations ----

bool WatchdogClient::leads() const {
    return leads_ && monotonic_now_us() < shared_.watchdog().leads_until_us.load(std::memory_order_acquire);
}

bool WatchdogClient::majority_finds_lost(int node) const {
    const NodeNumber number = parts_.nodes.id(node);
    const bool is_primary = node == parts_.nodes.agreed_primary();
    // A peer that does not list the node agrees only if no other peer reaches the node.
    bool is_reached = false;
    for (int peer = 0; peer < static_cast<int>(kPeerSlots); peer++) {
        is_reached = is_reached || (peer != self() && shared_.watchdog().votes[peer].reaches(number));
    }
    return is_majority([&](const PeerVotesShm &vote) {
        return vote.lists(number) ? !vote.reaches(number) : !is_reached && !(is_primary && vote.abstains);
    });
}

bool WatchdogClient::majority_has_lost_primary() const {
    return is_majority([](const PeerVotesShm &vote) { return !vote.sees_primary && !vote.abstains; });
}

bool WatchdogClient::is_majority(const std::function<bool(const PeerVotesShm &)> &agrees) const {
    WatchdogView view;
    if (!shared_.watchdog().view.read(view)) {
        return false; // the watchdog is writing the view right now
    }
    std::vector<PeerVote> votes;
    for (size_t peer = 0; peer < kPeerSlots; peer++) {
        if (view.peers[peer].voter && static_cast<int>(peer) != self()) {
            const PeerVotesShm &vote = shared_.watchdog().votes[peer];
            votes.push_back({.voted = vote.counts(), .lost = agrees(vote)});
        }
    }
    return is_lost_by_majority(votes, parts_.config.failover_require_consensus);
}

std::optional<WatchdogClient::Gaps> WatchdogClient::gaps() const {
    const WatchdogReport report = read_watchdog(shared_, true);
    if (report.peers.empty()) {
        return std::nullopt;
    }
    // A later request may have changed the parameters again, and the peers still have time to apply that change.
    const uint64_t revision =
        agreed_.has("parameters") ? std::min(agreed_.revisions.at("parameters"), settled_revision_) : 0;
    std::vector<std::pair<int, std::string>> reasons;
    std::string text;
    bool may_have_clients = false;
    for (const PeerReport &peer : report.peers) {
        if (const std::string_view why = why_not_applied(peer, revision); peer.number != self() && !why.empty()) {
            text +=
                fmt::format("{}pgbalancer {} ({})", text.empty() ? "" : ", ", peer.number, peer.view.hostname.view());
            reasons.emplace_back(peer.number, why);
            may_have_clients = may_have_clients || peer.view.state != PeerState::stopped;
        }
    }
    if (reasons.size() <= 1) {
        return Gaps{reasons.empty() ? ""
                                    : fmt::format("{} has not applied the change: {}", text, reasons.front().second),
                    may_have_clients};
    }
    text += " have not applied the change"; // all names come first, because a long answer is truncated
    for (const auto &[number, why] : reasons) {
        text += fmt::format("; pgbalancer {}: {}", number, why);
    }
    return Gaps{text, may_have_clients};
}

void WatchdogClient::begin_hold() { shared_.watchdog().hold_revision.store(kNotAgreedYet, std::memory_order_release); }

uint64_t WatchdogClient::note_change() {
    last_change_++;
    last_lost_ = leads_ ? last_lost_ : last_change_;
    return last_change_;
}

WatchdogClient::ChangeStatus WatchdogClient::status_of(uint64_t change) const {
    using enum ChangeStatus;
    return change <= last_in_force_ ? in_force : change <= last_lost_ ? lost : pending;
}

// ---- Adopting the agreed state ----

void WatchdogClient::on_agreed(const AgreedBody &body, std::string_view text) {
    auto read = read_agreed(text);
    if (!read) {
        log_at(LogLevel::error, "could not read the state that the pgbalancers agreed on: {}", read.error().message);
        return;
    }
    const uint64_t before = agreed_.revision;
    agreed_ = std::move(*read);
    poll_delay_ = kFirstPollDelay;
    if (agreed_.revision > before) {
        retry_timer_.disarm();
        uncommitted_.reset(); // committed, or another leader's revision came first: either way, stop waiting
    }
    // First, because a change of parameters is refused while the users' file is missing.
    credentials_.adopt(agreed_.state.credentials, body.leads && leads_ && term_ == body.term);
    if (!body.leads) {
        stop_leading();
        adopt_all(false);
    } else if (!leads_ || term_ != body.term) {
        stop_leading();
        adopt_all(true);
        leads_ = true;
        term_ = body.term;
        first_revision_ = agreed_.revision + 1;
        settled_revision_ = agreed_.revision;
        agreed_event_ = shared_.last_event();
    } else {
        for (const AgreedEvent &event : agreed_.events) {
            if (event.revision >= first_revision_ && event.event.peer == self()) {
                agreed_event_ = std::max(agreed_event_, event.event.number);
            }
        }
        adopt_decisions();
    }
    adopted_at_ = monotonic_now();
    synchronize();
}

void WatchdogClient::stop_leading() {
    uncommitted_.reset();
    proposals_.clear();
    if (std::exchange(leads_, false) && last_change_ > last_in_force_) {
        last_lost_ = last_change_;
        parts_.requests.on_settled();
    }
}

// Adopts the whole agreed state. This instance follows, or has just become the leader.
void WatchdogClient::adopt_all(bool leads) {
    const ClusterState &state = agreed_.state;
    parts_.nodes.set_peer_role(PeerRole::follows);
    if (agreed_.has("nodes") && agreed_.has("cluster")) {
        adopt_nodes(state.nodes);
        parts_.requests.adopt(state.paused_since_us, state.maintenance_since_us);
        adopt_schedules(state);
        parameters_.adopt(state.parameters, !credentials_.is_writing());
        adopt_events(agreed_.events);
        adopted_ = true;
    }
    find_missing_nodes(true);
    parts_.operation.take_over(agreed_operation(), leads);
    if (leads) {
        parts_.nodes.set_peer_role(PeerRole::leads);
    }
    finish_adoption(leads);
}

// An established leader adopts only the decisions that must be agreed before they take effect.
void WatchdogClient::adopt_decisions() {
    parts_.nodes.synchronous().note_agreed(agreed_.state.nodes.promise);
    parts_.nodes.agree(index_of(agreed_.state.nodes.primary));
    find_missing_nodes(false);
    parts_.operation.on_agreed(agreed_operation());
    finish_adoption(true);
}

void WatchdogClient::finish_adoption(bool leads) {
    if (leads) {
        publish_hold();
    } else {
        shared_.watchdog().hold_revision.store(0, std::memory_order_release);
        shared_.watchdog().hold_is_final.store(false, std::memory_order_release);
    }
    publish_gap();
    parts_.host.on_nodes_changed();
}

void WatchdogClient::adopt_nodes(const SavedNodes &agreed) {
    NodeTable::Adoption adoption = parts_.nodes.adopt(agreed);
    if (!adoption.misnumbered.empty() && adoption.misnumbered != misnumbered_) {
        log_at(LogLevel::error,
               "{}: requests that name a node are not forwarded to the leader; use the same node numbers everywhere",
               adoption.misnumbered);
    }
    misnumbered_ = std::move(adoption.misnumbered);
    leader_requests_.note_misnumbered(misnumbered_);
    if (!adopted_) {
        for (const std::string &change : adoption.changes) {
            log_at(LogLevel::notice, "applying the state that the other pgbalancers agreed on: {}", change);
        }
    }
    unknown_nodes_ = std::move(adoption.unknown_nodes);
}

// Called at the end of a turn, because the agreed parameters may add a node after the agreed nodes were adopted.
void WatchdogClient::log_unknown_nodes() {
    for (const std::string &node : std::exchange(unknown_nodes_, {})) {
        if (logged_nodes_.insert(node).second) {
            log_at(LogLevel::warning, "the other pgbalancers use {}, which is missing from this configuration", node);
        }
    }
}

void WatchdogClient::adopt_schedules(const ClusterState &agreed) {
    parts_.scheduler.note_last(agreed.last_schedule);
    std::vector<Schedule> wanted;
    for (const SavedSchedule &saved : agreed.schedules) {
        const Schedule schedule = convert_nodes(saved, [this](NodeNumber number) { return index_of(number); });
        if (schedule.id != 0 && schedule.node >= 0 && (!names_node(saved.candidate) || schedule.candidate >= 0)) {
            wanted.push_back(schedule);
        }
    }
    for (const Schedule &present : shared_.schedules()) {
        if (!std::ranges::contains(wanted, present.id, &Schedule::id)) {
            shared_.withdraw_schedule(present);
        }
    }
    for (const Schedule &schedule : wanted) {
        shared_.publish_schedule(schedule);
    }
}

// Adds the agreed events that the history lacks, except those so old that a full history has already dropped them.
void WatchdogClient::adopt_events(const std::vector<AgreedEvent> &events) {
    std::vector<Event> present;
    if (std::ranges::any_of(events, [this](const AgreedEvent &event) { return event.revision > seen_events_; })) {
        shared_.for_each_event([&present](const Event &event) { present.push_back(event); });
    }
    const int64_t oldest_us = present.size() < kEventEntries ? 0 : present.front().time_us;
    for (const AgreedEvent &agreed : events) {
        if (agreed.revision <= seen_events_) {
            continue;
        }
        Event event = convert_nodes(agreed.event, [this](NodeNumber number) { return index_of(number); });
        event.peer = event.peer == self() ? -1 : event.peer;
        const bool known = std::ranges::any_of(present, [&event](const Event &other) {
            return other.peer == event.peer && other.time_us == event.time_us && other.type == event.type;
        });
        if (!known && event.time_us >= oldest_us) {
            shared_.append_event(event);
        }
    }
    seen_events_ = events.empty() ? seen_events_ : std::max(seen_events_, events.back().revision);
}

// Returns the index of the node that has this number in the agreed state, or -1 if this configuration lacks it.
int WatchdogClient::index_of(NodeNumber agreed_number) const {
    return !names_node(agreed_number) ? -1
                                      : parts_.nodes.find_id(renumbered(agreed_number, agreed_.state.nodes.nodes,
                                                                        parts_.nodes.saved_nodes().nodes));
}

int WatchdogClient::promised_node() const {
    const Promotion &agreed = agreed_.state.nodes.history.promotion;
    return agreed.is_promised() ? index_of(agreed.node) : -1;
}

// Returns the agreed operation, with indexes in the node table instead of node numbers. An earlier release may have
// dropped the hold of a promise.
AgreedOperation WatchdogClient::agreed_operation() const {
    return with_promise(convert_nodes(agreed_.state.operation, [this](NodeNumber number) { return index_of(number); }),
                        agreed_.state.nodes.history.promotion);
}

// Notes whether this configuration lacks the promised node or the agreed primary. The primary begins to be missing only
// when another leader's state is adopted (`adopts`): a leader may remove it, and any member may give it a new address.
void WatchdogClient::find_missing_nodes(bool adopts) {
    const SavedNodes &cluster = agreed_.state.nodes;
    const auto if_missing = [&](NodeNumber number) -> std::optional<SavedNode> {
        const auto found = std::ranges::find(cluster.nodes, number, &SavedNode::id);
        return found != cluster.nodes.end() && index_of(number) < 0 ? std::optional(*found) : std::nullopt;
    };
    // Equal numbers mean different servers if the leader has this pgbalancer's primary under another number.
    const int own = parts_.nodes.agreed_primary();
    const auto is_replaced = [&](const SavedNode &node) {
        return node.id != cluster.primary && index_of(node.id) == own;
    };
    const bool is_other = adopts && parts_.config.backend_discovery.empty() &&
                          (parts_.nodes.id(own) != cluster.primary || std::ranges::any_of(cluster.nodes, is_replaced));
    missing_primary_ = is_other || missing_primary_ ? if_missing(cluster.primary) : std::nullopt;
    const NodeNumber promised = cluster.history.promotion.node;
    missing_promised_ = if_missing(promised).value_or(SavedNode{.id = promised, .hostname = {}});
    if (lacks_promised_node() && promised_node() >= 0) { // a reload has added the node
        parts_.nodes.note_promotion({PromotionEvent::promised, {.node = parts_.nodes.id(promised_node())}});
    }
    parts_.operation.note_missing(
        {.promised = promised, .primary = missing_primary_ ? missing_primary_->id : kNoNodeNumber});
}

bool WatchdogClient::lacks_promised_node() const {
    return parts_.nodes.promotion().is_promised() && !names_node(parts_.nodes.promotion().node);
}

// ---- Proposing changes ----

void WatchdogClient::synchronize() {
    if (leads_) {
        parts_.operation.hold_for_new_primary(wants_other_primary());
        propose();
    }
    report_progress();
}

void WatchdogClient::propose() {
    if (uncommitted_) {
        return;
    }
    const StateParts parts = differences(local_state(), agreed_);
    const std::vector<SavedEvent> events = unproposed_events();
    if (events.empty()) {
        agreed_event_ = shared_.last_event();
    }
    if (parts.empty() && events.empty()) {
        on_all_agreed();
        return;
    }
    // Expect only the revisions of the changed parts. A decision may rest on others, but only the leader changes those.
    Revisions expected;
    for (const auto &[name, text] : parts) {
        expected[name] = agreed_.has(name) ? agreed_.revisions.at(name) : 0;
    }
    const Proposal proposal{.tag = ++last_tag_, .covers = last_change_};
    const TagBody tag{proposal.tag};
    const auto command = seal_text(write_command(parts, expected, events, self()));
    if (command &&
        parts_.host.send_to_watchdog(ControlType::propose, std::as_bytes(std::span(&tag, 1)), command->get())) {
        uncommitted_ = proposal;
        proposals_.push_back(proposal);
    }
}

// Called whenever the whole local state is agreed, so the agreed revision includes any hold that has begun here. The
// local changes count as in force once the last proposal is in effect everywhere.
void WatchdogClient::on_all_agreed() {
    if (shared_.watchdog().hold_revision.load(std::memory_order_relaxed) == kNotAgreedYet) {
        shared_.watchdog().hold_revision.store(agreed_.revision, std::memory_order_release);
    }
    if (!proposals_.empty()) {
        proposals_.back().covers = last_change_;
    } else if (last_in_force_ < last_change_) {
        last_in_force_ = last_change_;
        parts_.requests.on_settled();
    }
}

void WatchdogClient::on_proposed(const ProposedBody &body) {
    const auto found = std::ranges::find(proposals_, body.tag, &Proposal::tag);
    if (found == proposals_.end()) {
        return; // the proposal is from an earlier term of this instance
    }
    const Proposal proposal = *found;
    proposals_.erase(found);
    if (body.outcome == ProposalOutcome::in_force) {
        last_in_force_ = std::max(last_in_force_, proposal.covers);
        settled_revision_ = std::max(settled_revision_, body.revision);
        parts_.requests.on_settled();
    } else if (uncommitted_ && uncommitted_->tag == proposal.tag) {
        // The proposal failed. A new agreed state normally follows and shows why; if none comes, propose again.
        retry_timer_.arm<&WatchdogClient::propose_again>(parts_.loop, kProposalRetry, this);
    }
}

void WatchdogClient::propose_again() {
    uncommitted_.reset();
    synchronize();
}

// Returns the state that this instance proposes while it is the leader.
ClusterState WatchdogClient::local_state() const {
    const ClusterState &agreed = agreed_.state;
    const NodeTable &nodes = parts_.nodes;
    const auto number_at = [&nodes](int index) { return nodes.id(index); };
    const AgreedOperation operation = parts_.operation.record();
    ClusterState state{.nodes = nodes.saved_nodes(),
                       .operation = convert_nodes(operation, number_at),
                       .schedules = {},
                       .last_schedule = agreed.last_schedule,
                       .maintenance_since_us = shared_.maintenance_since_us(),
                       .paused_since_us = parts_.requests.paused_since_us(),
                       .parameters = parameters_.agreed(),
                       .credentials = credentials_.proposal()};
    const int primary = primary_to_agree();
    const bool is_new = primary >= 0 && (primary != nodes.agreed_primary() ||
                                         (operation.promoted && operation.published.node == primary));
    state.nodes.primary =
        missing_primary_ && !is_new ? add_missing_node(state.nodes.nodes, *missing_primary_) : nodes.id(primary);
    if (lacks_promised_node()) {
        state.nodes.history.promotion.node = add_missing_node(state.nodes.nodes, missing_promised_);
    }
    for (const Schedule &schedule : shared_.schedules()) {
        state.last_schedule = std::max(state.last_schedule, schedule.id);
        state.schedules.push_back(convert_nodes(schedule, number_at));
    }
    return state;
}

// Returns true if the nominee should replace the agreed primary, unless that may be lost to this instance alone.
bool WatchdogClient::wants_other_primary() const {
    const int nominee = parts_.nodes.cluster().nominee();
    const int agreed = parts_.nodes.agreed_primary();
    const Promotion &promotion = parts_.nodes.promotion();
    if (agreed < 0 || nominee < 0 || nominee == agreed || promotion.stage == PromotionStage::promoted) {
        return false;
    }
    NodeSnapshot now;
    const bool answers =
        shared_.read_node(agreed, now) && (now.status == NodeStatus::up || now.status == NodeStatus::quarantined);
    const bool is_promised = promotion.is_promised() && promotion.node == parts_.nodes.id(nominee);
    return answers || is_promised || majority_finds_lost(agreed);
}

// Returns the primary to propose. It changes only when no pgbalancer can write to the agreed one any more.
int WatchdogClient::primary_to_agree() const {
    const int nominee = parts_.nodes.cluster().nominee();
    const int agreed = parts_.nodes.agreed_primary();
    const bool promoted = parts_.nodes.promotion().stage == PromotionStage::promoted;
    const bool is_held = session_holds(parts_.operation.record()) != 0 && shared_.peers_comply() &&
                         shared_.watchdog().hold_revision.load(std::memory_order_relaxed) != 0;
    return agreed < 0 || promoted || (is_held && wants_other_primary()) ? nominee : agreed;
}

// Returns the local events that concern the peers and are not agreed yet.
std::vector<SavedEvent> WatchdogClient::unproposed_events() const {
    std::vector<SavedEvent> events;
    const uint64_t last = shared_.last_event();
    for (uint64_t number = std::max(agreed_event_, last - std::min(last, kEventEntries)) + 1; number <= last;
         number++) {
        Event event;
        if (shared_.read_event(number, event) && concerns_all(event)) {
            events.push_back(convert_nodes(event, [this](int index) { return parts_.nodes.id(index); }));
        }
    }
    return events;
}

void WatchdogClient::poll_as_leader() {
    if (leads_) {
        publish_hold();
        parts_.host.check_nodes();
    }
}

bool WatchdogClient::awaits_agreed_result() const {
    const SavedAgreedOperation &agreed = agreed_.state.operation;
    return leads_ && parts_.operation.record().promoted && agreed.published.state == OperationState::running &&
           (!agreed.promoted || agreed.published.kind == OperationKind::restart);
}

// Tells the watchdog whether the hold is for a failover. If nothing is held, clears the revision that the peers must
// comply with; on_all_agreed() sets it once a hold is agreed.
void WatchdogClient::publish_hold() {
    WatchdogShm &watchdog = shared_.watchdog();
    const uint64_t held = parts_.operation.record().hold;
    watchdog.hold_is_final.store((held & kHoldFailover) != 0, std::memory_order_release);
    if (held == 0 && !parts_.requests.awaits_others() && !awaits_agreed_result()) {
        watchdog.hold_revision.store(0, std::memory_order_release);
    }
}

// ---- Reporting ----

// Tells the watchdog which revision this instance has applied, and which revision's hold it complies with.
void WatchdogClient::report_progress() {
    AppliedRevisionBody now = reported_;
    if (is_in_force() && !parts_.host.is_fencing()) {
        now.revision = agreed_.revision;
        now.complied = complies() ? agreed_.revision : now.complied;
    }
    publish_gap();
    if ((now.revision != reported_.revision || now.complied != reported_.complied) &&
        parts_.host.send_to_watchdog(ControlType::in_force, std::as_bytes(std::span(&now, 1)), -1)) {
        reported_ = now;
    }
    if (now.complied < agreed_.revision && !poll_timer_.pending()) {
        poll_timer_.arm<&WatchdogClient::synchronize>(parts_.loop, poll_delay_, this);
        poll_delay_ = std::min(2 * poll_delay_, kMaxPollDelay);
    }
}

// Returns true if every local process has applied the adopted state.
bool WatchdogClient::is_in_force() {
    if (!is_applying()) {
        reloading_since_us_ = 0;
        return true;
    }
    const int64_t now_us = monotonic_now_us();
    reloading_since_us_ = reloading_since_us_ == 0 ? now_us : reloading_since_us_;
    return now_us - reloading_since_us_ >= kReloadTimeoutUs;
}

// Returns true if no local work that the adopted state holds back is still running.
bool WatchdogClient::complies() const {
    const AgreedOperation operation = parts_.operation.record();
    const bool restarts = drains_standby(operation) && operation.published.node >= 0;
    if (operation.hold == 0 && parts_.nodes.is_draining()) {
        return false; // an unfinished drain delays compliance, but never an operation's hold
    }
    if (restarts &&
        (monotonic_now() - adopted_at_ < kWorkerTurnTime || shared_.leases(operation.published.node).active != 0)) {
        return false;
    }
    return (shared_.hold() & kNodeHolds) == 0 || shared_.workers_held();
}

// Publishes what this instance could not apply. This must precede the report of the applied revision, so that the peers
// never see the revision without the gap.
void WatchdogClient::publish_gap() {
    std::string gap = parameters_.refusal();
    if (const std::string outdated = parts_.host.outdated(); !outdated.empty()) {
        gap += fmt::format("{}the previous configuration is still in use in {}", gap.empty() ? "" : "; ", outdated);
    }
    if (is_applying() && is_in_force()) { // see kReloadTimeoutUs
        gap += fmt::format("{}one of its processes has not answered the reload yet", gap.empty() ? "" : "; ");
    }
    if (!misnumbered_.empty()) {
        gap += (gap.empty() ? "" : "; ") + misnumbered_;
    }
    if (gap != published_gap_) {
        FixedText<200> text;
        text.set(shortened(gap, text.kMaxBytes));
        shared_.watchdog().gap.write(text);
        published_gap_ = std::move(gap);
    }
}

// Adds an event to the history when the leader of the pgbalancers changes.
void WatchdogClient::record_leader_change() {
    if (const auto text = leader_change_.next(read_watchdog(shared_, true), monotonic_now_us())) {
        shared_.append_event(new_event(EventType::leader_changed, *text));
    }
}

std::optional<std::string> LeadershipChange::next(const WatchdogReport &report, int64_t now_us) {
    const PeerReport *leader = report.leader();
    if (leader != nullptr) {
        vacant_since_us_.reset();
        if (leader->number == reported_) {
            return std::nullopt;
        }
        reported_ = leader->number;
        const char *subject = leader->number == report.self ? "this pgbalancer" : "pgbalancer";
        return fmt::format("{} {} ({}) is the leader, term {}", subject, leader->number, leader->view.hostname.view(),
                           report.term);
    }
    vacant_since_us_ = vacant_since_us_.value_or(now_us);
    if (reported_ < 0 || now_us - *vacant_since_us_ < kDelay.count()) {
        return std::nullopt;
    }
    reported_ = -1;
    return fmt::format("the watchdog has no leader: {}", report.reason);
}

// ---- Parameters ----

void AgreedParameters::note(std::string_view text) {
    present_ = merge_overrides({}, text);
    again_ = !refused_.empty();
}

void AgreedParameters::adopt(const std::string &agreed, bool at_once) {
    const std::string changes = changes_between(present_, agreed);
    if (changes == refused_) {
        return;
    }
    if (!changes.empty()) {
        log_at(LogLevel::notice, "applying parameter changes that were requested at another pgbalancer");
    }
    if (at_once) {
        take(changes);
    } else {
        refused_ = changes;
        why_.clear();
        again_ = true;
    }
}

// Tries all changes together, since one may need another. If that fails, tries each alone, and then the rest together.
void AgreedParameters::take(const std::string &changes) {
    refused_.clear();
    again_ = false;
    Status done = changes.empty() ? Status(Ok{}) : change_(changes);
    if (done) {
        return;
    }
    std::string left;
    for (std::string_view rest = changes; !rest.empty();) {
        const std::string line = std::string(take_until(rest, '\n')) + "\n";
        left += line != changes && change_(line) ? "" : line;
    }
    if (left != changes && !left.empty()) {
        done = change_(left);
    }
    again_ = false;
    if (done || left.empty()) {
        return;
    }
    refused_ = left;
    why_ = done.error().message;
    log_at(LogLevel::error, "could not apply the parameter changes that the pgbalancers agreed on: {}", why_);
}

void AgreedParameters::forget_refused(const std::string &changes) {
    std::string left;
    for (std::string_view rest = refused_; !rest.empty();) {
        const std::string line = std::string(take_until(rest, '\n')) + "\n";
        left += is_changed(changes, line.substr(0, line.find_first_of(" \t='\n"))) ? "" : line;
    }
    refused_ = left;
}

void AgreedParameters::check() {
    if (again_) {
        take(std::string(refused_));
    }
}

std::string AgreedParameters::agreed() const {
    return refused_.empty() ? present_ : merge_overrides(present_, refused_);
}

} // namespace pgbalancer
