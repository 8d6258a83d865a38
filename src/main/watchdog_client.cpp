#include "main/watchdog_client.h"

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

using namespace std::chrono_literals;

namespace {

// Polling for compliance starts fast, because all pgbalancers wait for it, and slows down if it takes long.
constexpr std::chrono::microseconds kFirstLook = 1ms;
constexpr std::chrono::microseconds kLongestLook = 50ms;
constexpr auto kProposalRetry = 50ms;

template <class Body> std::span<const std::byte> bytes_of(const Body &body) {
    return std::as_bytes(std::span(&body, 1));
}

} // namespace

// ---- What was agreed ----

void Agreement::on_agreed(const AgreedBody &body, std::string_view text) {
    auto read = read_agreed(text);
    if (!read) {
        log_at(LogLevel::error, "could not read the state that the pgbalancers agreed on: {}", read.error().message);
        return;
    }
    const uint64_t before = agreed_.revision;
    agreed_ = std::move(*read);
    look_delay_ = kFirstLook;
    if (agreed_.revision > before) {
        retry_timer_.disarm();
        uncommitted_.reset(); // committed, or another leader's revision came first: either way, stop waiting
    }
    if (!body.leads) {
        cease_to_lead();
        site_.adopt(agreed_, Share::all, false);
    } else if (!leads_ || term_ != body.term) {
        begin_to_lead(body.term);
    } else {
        for (const AgreedEvent &event : agreed_.events) {
            if (event.revision >= first_revision_ && event.event.peer == self_) {
                told_event_ = std::max(told_event_, event.event.number);
            }
        }
        site_.adopt(agreed_, Share::verdict, true);
    }
    look();
}

void Agreement::begin_to_lead(uint64_t term) {
    cease_to_lead();
    site_.adopt(agreed_, Share::all, true);
    leads_ = true;
    term_ = term;
    first_revision_ = agreed_.revision + 1;
    told_event_ = site_.last_event();
}

void Agreement::cease_to_lead() {
    uncommitted_.reset();
    proposals_.clear();
    if (std::exchange(leads_, false) && asked_ > settled_) {
        lost_ = asked_;
        site_.on_settled();
    }
}

void Agreement::on_watchdog_gone() {
    cease_to_lead();
    told_ = {}; // the next watchdog process must be sent the progress again
    site_.adopt(agreed_, Share::all, false);
}

// ---- Proposing changes ----

void Agreement::look() {
    if (leads_) {
        propose();
    }
    tell_progress();
}

void Agreement::propose() {
    if (uncommitted_) {
        return;
    }
    const NamedTexts parts = differences(site_.present(), agreed_);
    const std::vector<Event> events = site_.events_after(told_event_);
    if (events.empty()) {
        told_event_ = site_.last_event();
    }
    if (parts.empty() && events.empty()) {
        site_.on_agreement();
        settle();
        return;
    }
    // Expect only the revisions of the changed parts. A decision may rest on others, but only the leader changes those.
    Revisions expected;
    for (const auto &[name, text] : parts) {
        expected[name] = agreed_.has(name) ? agreed_.revisions.at(name) : 0;
    }
    const Proposal proposal{.tag = ++last_tag_, .covers = asked_};
    if (site_.tell_watchdog(ControlType::propose, bytes_of(TagBody{.tag = proposal.tag}),
                            write_command(parts, expected, events, self_))) {
        uncommitted_ = proposal;
        proposals_.push_back(proposal);
    }
}

// Called when all local changes are agreed. They count as settled once the last proposal is in effect everywhere.
void Agreement::settle() {
    if (!proposals_.empty()) {
        proposals_.back().covers = asked_;
    } else if (settled_ < asked_) {
        settled_ = asked_;
        site_.on_settled();
    }
}

void Agreement::on_proposed(const ProposedBody &body) {
    const auto found = std::ranges::find(proposals_, body.tag, &Proposal::tag);
    if (found == proposals_.end()) {
        return; // the proposal is from an earlier term of this instance
    }
    const Proposal proposal = *found;
    proposals_.erase(found);
    if (body.outcome == ProposalOutcome::in_force) {
        settled_ = std::max(settled_, proposal.covers);
        site_.on_settled();
    } else if (uncommitted_ && uncommitted_->tag == proposal.tag) {
        // The proposal failed. A new agreed state normally follows and shows why; if none comes, propose again.
        retry_timer_.arm<&Agreement::propose_again>(loop_, kProposalRetry, this);
    }
}

void Agreement::propose_again() {
    uncommitted_.reset();
    look();
}

Agreement::Fate Agreement::fate(uint64_t change) const {
    return change <= settled_ ? Fate::in_force : change <= lost_ ? Fate::lost : Fate::open;
}

// ---- Reporting what is applied ----

void Agreement::tell_progress() {
    InForceBody now = told_;
    if (site_.in_force()) {
        now.revision = agreed_.revision;
        now.complied = site_.complies() ? agreed_.revision : now.complied;
    }
    if ((now.revision != told_.revision || now.complied != told_.complied) &&
        site_.tell_watchdog(ControlType::in_force, bytes_of(now), {})) {
        told_ = now;
    }
    if (now.complied < agreed_.revision && !look_timer_.pending()) {
        look_timer_.arm<&Agreement::look>(loop_, look_delay_, this);
        look_delay_ = std::min(2 * look_delay_, kLongestLook);
    }
}

void ClusterSeat::adopt(const AgreedText &agreed, Agreement::Share share, bool leads) {
    const ClusterState &state = agreed.state;
    if (share == Agreement::Share::verdict) {
        const auto primary = std::ranges::find(state.nodes.nodes, state.nodes.primary, &RememberedNode::id);
        parts_.nodes.agree(primary == state.nodes.nodes.end() ? -1 : parts_.nodes.find(*primary));
        parts_.operations.on_verdict(at_places(state.operation));
    } else {
        parts_.nodes.take_part(NodeTable::Say::follows);
        if (agreed.has("nodes") && agreed.has("cluster")) {
            adopt_nodes(state.nodes);
            parts_.requests.take_over(state.paused_since_us, state.maintenance_since_us);
            adopt_schedules(state);
            parameters_.adopt(state.parameters);
            adopt_events(agreed.events);
            adopted_ = true;
        }
        parts_.operations.take_over(at_places(state.operation), leads);
        if (leads) {
            parts_.nodes.take_part(NodeTable::Say::leads);
        }
    }
    if (leads) {
        watch_hold();
    } else {
        shared_.watchdog().hold_revision.store(0, std::memory_order_release);
        shared_.watchdog().hold_is_final.store(false, std::memory_order_release);
    }
    tell_gap();
    parts_.host.on_nodes_changed();
}

void ClusterSeat::adopt_nodes(const RememberedNodes &agreed) {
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
    for (const std::string &stranger : adoption.strangers) {
        if (strangers_.insert(stranger).second) {
            log_at(LogLevel::warning, "the other pgbalancers use {}, which is missing from this configuration",
                   stranger);
        }
    }
}

void ClusterSeat::adopt_schedules(const ClusterState &agreed) {
    parts_.scheduler.note_last(agreed.last_schedule);
    std::vector<Schedule> wanted = agreed.schedules;
    std::erase_if(wanted, [this](Schedule &schedule) {
        const bool any = schedule.candidate < 0;
        schedule.node = parts_.nodes.find_id(schedule.node);
        schedule.candidate = any ? -1 : parts_.nodes.find_id(schedule.candidate);
        return schedule.id == 0 || schedule.node < 0 || (!any && schedule.candidate < 0);
    });
    for (const Schedule &present : shared_.schedules()) {
        if (std::ranges::find(wanted, present.id, &Schedule::id) == wanted.end()) {
            shared_.withdraw_schedule(present);
        }
    }
    for (const Schedule &schedule : wanted) {
        shared_.publish_schedule(schedule);
    }
}

// Adds the agreed events that the history lacks, except those so old that a full history has already dropped them.
void ClusterSeat::adopt_events(const std::vector<AgreedEvent> &events) {
    std::vector<Event> present;
    if (std::ranges::any_of(events, [this](const AgreedEvent &event) { return event.revision > seen_events_; })) {
        shared_.for_each_event([&present](const Event &event) { present.push_back(event); });
    }
    const int64_t oldest_us = present.size() < kEventEntries ? 0 : present.front().time_us;
    for (const AgreedEvent &told : events) {
        if (told.revision <= seen_events_) {
            continue;
        }
        Event event = told.event;
        event.peer = event.peer == self() ? -1 : event.peer;
        event.node = parts_.nodes.find_id(event.node);
        event.old_primary = parts_.nodes.find_id(event.old_primary);
        const bool known = std::ranges::any_of(present, [&event](const Event &other) {
            return other.peer == event.peer && other.time_us == event.time_us && other.type == event.type;
        });
        if (!known && event.time_us >= oldest_us) {
            shared_.append_event(event);
        }
    }
    seen_events_ = events.empty() ? seen_events_ : std::max(seen_events_, events.back().revision);
}

AgreedOperation ClusterSeat::at_places(AgreedOperation operation) const {
    for (int *node : {&operation.shown.node, &operation.shown.old_primary, &operation.promised}) {
        *node = parts_.nodes.find_id(*node);
    }
    return operation;
}

// ---- Parameters ----

void AgreedParameters::note(std::string_view text) {
    present_ = merge_overrides({}, text);
    again_ = !refused_.empty();
}

void AgreedParameters::adopt(const std::string &agreed) {
    const std::string changes = changes_between(present_, agreed);
    if (changes == refused_) {
        return;
    }
    if (!changes.empty()) {
        log_at(LogLevel::notice, "applying parameter changes that were requested at another pgbalancer");
    }
    take(changes);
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

void AgreedParameters::settle(const std::string &changes) {
    std::string left;
    for (std::string_view rest = refused_; !rest.empty();) {
        const std::string line = std::string(take_until(rest, '\n')) + "\n";
        left += is_changed(changes, line.substr(0, line.find_first_of(" \t='\n"))) ? "" : line;
    }
    refused_ = left;
}

void AgreedParameters::look() {
    if (again_) {
        take(std::string(refused_));
    }
}

std::string AgreedParameters::agreed() const {
    return refused_.empty() ? present_ : merge_overrides(present_, refused_);
}

namespace {

constexpr std::chrono::microseconds kEarlyLook = std::chrono::milliseconds(10);
constexpr std::chrono::nanoseconds kEarlyPatience = std::chrono::seconds(2);

AnswerBody refusal(uint64_t tag, std::string_view why) {
    AnswerBody answer{};
    answer.tag = tag;
    answer.code = AnswerCode::unavailable;
    shortened(why, sizeof answer.message - 1).copy(answer.message, sizeof answer.message - 1);
    return answer;
}

} // namespace

// The Requester for one request that another pgbalancer has forwarded. Sends the answer back through the watchdog.
class LeaderRequests::Peer final : public Requester {
  public:
    Peer(const Tell &tell, uint64_t ticket, int peer) : tell_(tell), ticket_(ticket), peer_(peer) {}

    bool take_answer(const AnswerBody &answer, int text) override {
        answered_ = true;
        const PeerAnswerBody body{.ticket = ticket_, .peer = peer_, .answer = answer};
        return tell_(ControlType::leader_answer, std::as_bytes(std::span(&body, 1)), text);
    }
    bool answered() const { return answered_; }

  private:
    const Tell &tell_;
    uint64_t ticket_;
    int peer_;
    bool answered_ = false;
};

LeaderRequests::LeaderRequests(EventLoop &loop, const NodeTable &nodes, RequestHandler &requests,
                               std::function<bool()> leads, Tell tell)
    : loop_(loop), nodes_(nodes), requests_(requests), leads_(std::move(leads)), tell_(std::move(tell)) {}
LeaderRequests::~LeaderRequests() = default;

// ---- Requests made here, for the leader ----

void LeaderRequests::ask(const RequestBody &request, const UniqueFd &text, Requester &from) {
    PeerRequestBody body{.ticket = ++last_ticket_, .peer = -1, .request = request};
    if (!is_about_peers(request.kind)) {
        for (int32_t *node : {&body.request.node, &body.request.leader}) {
            if (*node < -1 || *node >= nodes_.size()) {
                AnswerBody answer = refusal(request.tag, "no such node");
                answer.code = AnswerCode::invalid;
                (void)from.take_answer(answer, -1);
                return;
            }
            if (*node != -1 && !misnumbered_.empty()) {
                (void)from.take_answer(refusal(request.tag, "the node number is ambiguous: " + misnumbered_), -1);
                return;
            }
            *node = *node == -1 ? -1 : nodes_.id(*node);
        }
    }
    if (!tell_(ControlType::ask_leader, std::as_bytes(std::span(&body, 1)), text.get())) {
        (void)from.take_answer(refusal(request.tag, "the watchdog process is restarting; try again"), -1);
        return;
    }
    questions_.push_back({.ticket = body.ticket, .who = &from, .tag = request.tag});
}

bool LeaderRequests::take_answer(const ControlMessage &message) {
    const auto body = message.body_as<PeerAnswerBody>();
    if (!body) {
        return false;
    }
    const auto found = std::ranges::find(questions_, body->ticket, &Question::ticket);
    if (found != questions_.end()) {
        const Question question = *found;
        questions_.erase(found);
        AnswerBody answer = body->answer;
        answer.tag = question.tag;
        answer.message[sizeof answer.message - 1] = '\0';
        (void)question.who->take_answer(answer, message.fd.get());
    }
    return true;
}

void LeaderRequests::forget(const Requester &gone) {
    std::erase_if(questions_, [&gone](const Question &question) { return question.who == &gone; });
}

void LeaderRequests::on_watchdog_gone() {
    for (const Question &question : std::exchange(questions_, {})) {
        (void)question.who->take_answer(
            refusal(question.tag,
                    "the watchdog process exited before the answer arrived; check whether the request took effect"),
            -1);
    }
}

// ---- Requests forwarded to this instance ----

bool LeaderRequests::take_question(ControlMessage message) {
    const auto question = RequestHandler::read_distant(message);
    if (!question) {
        return false;
    }
    if (leads_()) {
        carry_out(*question, message.fd);
    } else {
        early_.push_back(
            {.question = *question, .text = std::move(message.fd), .deadline = monotonic_now() + kEarlyPatience});
        look_at_early();
    }
    return true;
}

void LeaderRequests::look_at_early() {
    const bool leads = leads_();
    for (Early &early : std::exchange(early_, {})) {
        if (leads) {
            carry_out(early.question, early.text);
        } else if (monotonic_now() < early.deadline) {
            early_.push_back(std::move(early));
        } else {
            Peer refused(tell_, early.question.ticket, early.question.peer);
            (void)refused.take_answer(
                refusal(early.question.request.tag, "the watchdog has no leader at the moment; try again"), -1);
        }
    }
    if (!early_.empty()) {
        early_timer_.arm<&LeaderRequests::look_at_early>(loop_, kEarlyLook, this);
    }
}

void LeaderRequests::carry_out(const PeerRequestBody &question, const UniqueFd &text) {
    Peer &peer = *peers_.emplace_back(std::make_unique<Peer>(tell_, question.ticket, question.peer));
    RequestBody request = question.request;
    RequestHandler::find_nodes(request, nodes_);
    requests_.handle(request, text, peer);
}

void LeaderRequests::tidy() {
    std::erase_if(peers_, [](const auto &peer) { return peer->answered(); });
}

// ---- Changes of leader ----

std::optional<std::string> LeadershipChange::next(const WatchdogReport &report, int64_t now_us) {
    const PeerReport *leader = report.leader();
    if (leader != nullptr) {
        vacant_since_us_.reset();
        if (leader->number == told_) {
            return std::nullopt;
        }
        told_ = leader->number;
        const std::string who = leader->number == report.self ? "this pgbalancer" : "pgbalancer";
        return who + " " + std::to_string(leader->number) + " (" + std::string(leader->view.hostname.view()) +
               ") is the leader, term " + std::to_string(report.term);
    }
    vacant_since_us_ = vacant_since_us_.value_or(now_us);
    if (told_ < 0 || now_us - *vacant_since_us_ < kPatience.count()) {
        return std::nullopt;
    }
    told_ = -1;
    return "the watchdog has no leader: " + report.reason;
}

void LeadershipNews::begin() {
    constexpr std::chrono::milliseconds kPeriod{200};
    timer_.arm<&LeadershipNews::look>(loop_, kPeriod, this, true);
}

void LeadershipNews::look() {
    if (const auto text = change_.next(read_watchdog(shared_, true), monotonic_now_us())) {
        Event event;
        event.type = EventType::leader_changed;
        event.time_us = wall_now_us();
        event.text.set(*text);
        shared_.append_event(event);
    }
}

} // namespace pgbalancer
