#include "watchdog/watchdog_core.h"

#include "common/log.h"
#include "common/passwords.h"
#include "config.h"
#include "watchdog/members/peer_requests.h"

#include <algorithm>
#include <fmt/core.h>

namespace pgbalancer {

WatchdogCore::WatchdogCore(Start start, SharedState &shared, Environment &environment)
    : config_(std::move(start.config)), shared_(shared), shm_(shared.watchdog()), environment_(environment),
      process_(random_u64() | 1), started_us_(environment.now_us()), now_us_(started_us_),
      peers_(config_, process_, now_us_),
      join_({.environment = environment, .observer = *this, .peers = peers_, .proposal_queue = proposal_queue_},
            start.record, start.has_joined, promise_us()),
      peer_list_(peers_, proposal_queue_),
      requests_(environment, [this](int peer, std::string_view message) { return network_->send(peer, message); }),
      node_votes_(shared), majority_seen_us_(started_us_), published_us_(started_us_),
      promises_(join_.unbound_from_us()) {
    saved_ = SavedAgreedState::from_text(start.agreed);
    progress_ = saved_.progress;
    if (start.is_unreadable) {
        join_.keep_directory();
    }
    node_votes_.configure(config_.startup_grace);
    // This process does not maintain the guarantees that the previous watchdog process published.
    shm_.leads_until_us = 0;
    shm_.complied_revision = 0;
    shm_.address_free_us = kForEver;
    const int64_t led_term = shm_.upgraded_in_term.exchange(-1);
    if (led_term >= 0) {
        join_.follow_upgrade(static_cast<uint64_t>(led_term));
    }
    // The right to write that the previous process obtained stays valid, because the instance is the same.
    if (const int64_t until = shm_.writes_until_us; until > now_us_) {
        granted_us_ = std::min(until - kWriteMandateUs, now_us_);
    } else if (std::popcount(saved_.planned) <= 2 && led_term <= 0) {
        // This member may write alone, and only a peer can tell that its directory is an old copy. A leader has used
        // the directory until its upgrade, and its virtual address would expire during the wait.
        join_.await_peers();
    }
}

void WatchdogCore::configure(const Config &config) {
    config_ = config;
    peers_.configure(config_);
    node_votes_.configure(config_.startup_grace);
    has_events_ = true;
}

void WatchdogCore::turn() {
    now_us_ = environment_.now_us();
    has_events_ = false;
    learn_contacts();
    peers_.expire_silent_peers(now_us_);
    join_.turn(now_us_);
    follow_engine();
    replace_old_log();
    save_agreed();
    renew_mandates();
    if (mandate_.begun()) {
        act_as_leader();
    }
    if (leaving_) {
        leave();
    }
    update_commit_notice();
    requests_.turn(leader(), peers_.self(), fmt::format("the watchdog has no leader: {}", obstacle()));
    send_heartbeats();
    publish_status();
    send_to_supervisor(); // last: once the supervisor learns that a change is in force, all its data is published
}

// ---- Events ----

void WatchdogCore::on_connected(int peer) {
    peers_.on_connected(peer);
    answers_due_ |= voter(peer);
    has_events_ = true;
}

void WatchdogCore::on_lost(int peer) {
    peers_.on_lost(peer);
    requests_.on_lost(peer);
    has_events_ = true;
}

void WatchdogCore::on_message(int peer, std::string_view message) {
    has_events_ = true;
    if (std::optional<PeerHeartbeat> heartbeat = PeerHeartbeat::from_text(message)) {
        on_heartbeat(peer, *std::move(heartbeat));
        return;
    }
    const PeerMessageReader reader(message);
    if (reader.kind() == kContactsKind) {
        contacts_ = peers_[peer].reported.revision > saved_.revision ? message : "";
        return;
    }
    const std::optional<RequestBody> request = request_of(reader);
    if (request && is_about_peers(request->kind)) {
        requests_.answer({.ticket = reader.number<uint64_t>("ticket"), .peer = peer, .answer = execute(*request)}, {});
    } else if (!requests_.on_message(peer, reader)) {
        log_at(LogLevel::debug, "pgbalancer {} sent a message that this version does not support", peer);
    }
}

// The addresses last until the next reload, which the agreed list of members causes.
void WatchdogCore::learn_contacts() {
    if (contacts_.empty()) {
        return;
    }
    const std::string message = std::exchange(contacts_, {});
    const std::optional<Config> completed = with_contacts(config_, PeerMessageReader(message));
    if (completed && network_->configure(*completed)) {
        log_at(LogLevel::notice, "the list of members has changed; using the addresses that another member has sent");
        configure(*completed);
    }
}

void WatchdogCore::on_heartbeat(int number, PeerHeartbeat heartbeat) {
    now_us_ = environment_.now_us();
    const bool related = !join_.cluster().empty() && heartbeat.cluster == join_.cluster();
    if (!related) {
        // The peer is not in a cluster with this pgbalancer, so its promises and revisions do not apply here.
        heartbeat.promise_us = 0;
        heartbeat.free_us = -1;
        heartbeat.revision = heartbeat.in_force = heartbeat.complied = 0;
    } else {
        note_progress(progress_[number], peers_[number].reported, heartbeat);
        if (heartbeat.progress.member == join_.recorded_member() && heartbeat.progress.revision > saved_.revision) {
            remembered_ = std::max(remembered_, heartbeat.progress.revision);
        }
    }
    peers_.on_heartbeat(number, std::move(heartbeat), now_us_, environment_.wall_us());
    const PeerHeartbeat &reported = peers_[number].reported;
    promised_[number] = false;
    if (!related) {
        return;
    }
    if (reported.history.lsn != 0) {
        shm_.positions[number].write(reported.positions());
    }
    // Only the leader's own heartbeat proves who leads a term. The engine may still name the previous term's leader.
    if (reported.leads && reported.term > former_.term) {
        former_ = {.term = reported.term, .heard_of_us = now_us_};
        former_leader_ = number;
    }
    const Consensus *engine = join_.engine();
    if (reported.leads && !rejoins_ && engine != nullptr && engine->leader() == reported.member &&
        engine->term() == reported.term) {
        promises_.make(reported.member, now_us_ + std::max(promise_us(), reported.upgrades ? kUpgradeAbsenceUs : 0));
        join_.engine()->abstain(promises_.bound_until_us());
        promised_[number] = true;
        answers_due_ |= voter(number);
    }
    // Ignore a grant to an earlier process. It may have been for another instance, which knew state that this instance
    // still has to learn.
    if (reported.granted_us >= started_us_ && reported.granted_us <= now_us_) {
        granted_us_ = std::max(granted_us_, reported.granted_us);
    }
    const int64_t answered_us = peers_.answered_us(number);
    if (commit_notice_.on_heartbeat(
            number, {.sent_us = reported.sent_us, .silence_us = reported.silence_us, .answered_us = answered_us},
            leads(), now_us_)) {
        answers_due_ |= voter(number);
    }
    if (reported.leads) {
        commit_notice_.on_leader_report(reported.unable, answered_us, promise_us(), now_us_);
    }
    if (reported.leads && reported.voters != 0) {
        const bool votes = (reported.voters & voter(peers_.self())) != 0;
        if (leaving_ && !votes) {
            join_.set_left(true);
            environment_.end(Environment::Exit::normal);
        } else if (shm_.gives_up_vote && !votes && !join_.has_left()) {
            join_.set_left(true);
        } else if (join_.has_left() && votes && (voters() & voter(peers_.self())) != 0 && !leaving_) {
            join_.set_left(false);
        }
    }
    if (leads()) {
        mandate_.grant_if_current(number, {.in_force = reported.in_force, .complied = reported.complied},
                                  reported.sent_us, proposal_queue_.revision(), final_hold(), now_us_);
    }
}

void WatchdogCore::on_command(uint64_t index, std::string_view command) {
    proposal_queue_.on_command(index, command);
    has_events_ = true;
}

void WatchdogCore::on_failure(const Error &why) {
    log_at(LogLevel::error, "{}; restarting the watchdog process", why.message);
    environment_.end(Environment::Exit::restart);
}

// ---- The supervisor ----

void WatchdogCore::on_applied_revision(const AppliedRevisionBody &body) {
    own_ = {.in_force = body.revision, .complied = body.complied};
    has_events_ = true;
}

void WatchdogCore::on_proposal(uint64_t tag, std::string_view command) {
    proposal_queue_.propose(leads() ? join_.engine() : nullptr, tag, command);
    has_events_ = true;
}

void WatchdogCore::on_request(const PeerRequestBody &asked, std::string_view text) {
    has_events_ = true;
    const RequestBody &request = asked.request;
    const bool alone = request.kind == RequestKind::remove_peer && request.force && leader() < 0;
    if (is_about_peers(request.kind) && (leader() == peers_.self() || alone)) {
        requests_.answer({.ticket = asked.ticket, .peer = -1, .answer = execute(request)}, {});
        requests_.deliver(); // now, because this process may be about to restart
    } else {
        requests_.ask(asked, text);
    }
}

void WatchdogCore::on_answer(const PeerAnswerBody &answer, std::string_view text) {
    requests_.answer(answer, text);
    has_events_ = true;
}

void WatchdogCore::on_cancel(const RemoteCancelBody &request) { requests_.cancel(request); }

void WatchdogCore::on_leave() {
    leaving_ = true;
    has_events_ = true;
}

// ---- Requests that are about the peers themselves ----

bool WatchdogCore::is_about_peers(RequestKind kind) {
    return kind == RequestKind::transfer_lead || kind == RequestKind::remove_peer;
}

// Returns true if the peer is configured or is a member. A peer that was deleted from the configuration stays a member
// until it is removed.
bool WatchdogCore::knows(int peer) const {
    return peer >= 0 && peer < kPeerNumbers && (peers_[peer].configured || is_member(peer));
}

AnswerBody WatchdogCore::execute(const RequestBody &request) {
    AnswerBody answer{};
    const auto say = [&answer](AnswerCode code, std::string_view text) {
        answer.code = code;
        set_message(answer, text);
        return answer;
    };
    const std::string name = fmt::format("pgbalancer {}", request.node);
    const bool any = request.kind == RequestKind::transfer_lead && request.node < 0;
    if (!any && !knows(request.node)) {
        return say(AnswerCode::invalid, fmt::format("there is no {}", name));
    }
    if (request.kind == RequestKind::remove_peer && request.node == peers_.self()) {
        return say(AnswerCode::conflict,
                   leads() ? fmt::format("{} is the leader and cannot be removed: stop it first", name)
                           : fmt::format("{} cannot remove itself: stop it, and send the request to another pgbalancer",
                                         name));
    }
    if (request.kind == RequestKind::transfer_lead && request.node == peers_.self() && leads()) {
        return say(AnswerCode::conflict, fmt::format("{} is already the leader", name));
    }
    if (request.kind == RequestKind::remove_peer && peers_.is_alive(request.node, now_us_)) {
        return say(AnswerCode::conflict, fmt::format("{} is still running: stop it first", name));
    }
    if (!leads()) {
        if (request.kind != RequestKind::remove_peer || !request.force || can_elect() || !join_.can_continue_alone()) {
            return say(AnswerCode::unavailable, fmt::format("the watchdog has no leader: {}", obstacle()));
        }
        join_.continue_alone();
        return say(AnswerCode::begun, "this pgbalancer continues without the members that it cannot reach");
    }
    if (request.kind == RequestKind::remove_peer) {
        peer_list_.dismiss(request.node);
        return say(AnswerCode::begun, fmt::format("{} is removed", name));
    }
    return step_down_.request(request.node, step_down_view())
               ? say(AnswerCode::begun,
                     shm_.hold_revision == 0
                         ? ""
                         : "the leader will change when the running operation ends, or after about 30 s")
               : say(AnswerCode::conflict, any ? "no other pgbalancer can become the leader now"
                                               : fmt::format("{} cannot become the leader now", name));
}

namespace {

constexpr int64_t kSaveRetryUs = 1'000'000;
constexpr int64_t kSaveProgressUs = 200'000;

} // namespace

// ---- Leadership ----

Voters WatchdogCore::voters() const { return join_.engine() == nullptr ? 0 : voters_among(join_.engine()->members()); }

int WatchdogCore::leader() const {
    if (leads()) {
        return peers_.self();
    }
    for (int i = 0; i < kPeerNumbers; i++) {
        const PeerHeartbeat &reported = peers_[i].reported;
        const bool newest = join_.engine() == nullptr || reported.term >= join_.engine()->term();
        if (i != peers_.self() && reported.leads && newest && reported.cluster == join_.cluster() &&
            peers_.is_alive(i, now_us_)) {
            return i;
        }
    }
    return -1;
}

void WatchdogCore::follow_engine() {
    Consensus *engine = join_.engine();
    if (engine == nullptr) {
        return;
    }
    const bool elected = engine->role() == Consensus::Role::leader && !is_barred();
    if (!elected || engine->term() != mandate_.term()) {
        if (leads() && !leaving_) {
            log_at(LogLevel::notice, "this pgbalancer has stopped leading: {}",
                   is_barred()                         ? "its state is in doubt"
                   : engine->term() != mandate_.term() ? "another member has begun an election"
                                                       : "no majority has answered in time");
        }
        mandate_.end();
        step_down_.end();
        confirmed_ = false;
        confirming_ = false;
    }
    if (elected && !mandate_.begun()) {
        mandate_.begin(engine->term(), now_us_);
    }
}

// Returns true if a peer remembers that this member had a revision which its log lacks.
bool WatchdogCore::has_forgotten() const {
    return join_.engine() != nullptr && !join_.has_failed() && remembered_ > join_.engine()->last_command_at_start();
}

void WatchdogCore::replace_old_log() {
    Consensus *engine = join_.engine();
    old_log_.update(engine == nullptr || mandate_.begun() ? 0 : engine->useless_appends(), now_us_);
    rejoins_ = false;
    const bool known = std::exchange(old_log_logged_, has_old_log());
    if (engine == nullptr || !has_old_log()) {
        return;
    }
    if (!known) {
        log_at(LogLevel::warning, "{}", why_cannot_follow());
    }
    engine->abstain(now_us_ + promise_us());
    rejoins_ = can_be_replaced();
    if (rejoins_ && now_us_ >= promises_.bound_until_us()) {
        log_at(LogLevel::notice, "emptying the directory \"watchdog\" in work_dir, and joining as a new member");
        environment_.end(Environment::Exit::reset);
    } else if (engine->role() == Consensus::Role::leader && voters() != voter(peers_.self())) {
        environment_.end(Environment::Exit::restart); // otherwise the followers would elect no other leader
    }
}

// Returns true if the others can continue without this member's identity.
bool WatchdogCore::can_be_replaced() const {
    const int leader_now = leader();
    Voters current = 0;
    for (int i = 0; i < kPeerNumbers; i++) {
        const PeerHeartbeat &reported = peers_[i].reported;
        if (i == peers_.self() || !peers_.is_alive(i, now_us_) || reported.cluster != join_.cluster()) {
            continue;
        }
        // The other of two voters needs no leader to continue alone; see PeerJoin.
        const Voters pair = voter(i) | voter(peers_.self());
        if (leader_now < 0 && reported.voters == pair && reported.planned == pair && reported.revision >= remembered_) {
            return has_forgotten();
        }
        current |= leader_now >= 0 && reported.revision >= peers_[leader_now].reported.revision ? voter(i) : 0;
    }
    return leader_now >= 0 && can_rejoin(peers_.self(), peers_[leader_now].reported.voters, current);
}

// Returns true if enough voters are alive to elect a leader. A peer that reports a lower revision than it once did was
// restored from an old copy, and cannot vote.
bool WatchdogCore::can_elect() const {
    Voters able = voters() & peers_.alive(now_us_);
    for (int i = 0; i < kPeerNumbers; i++) {
        able &= i != peers_.self() && peers_[i].reported.revision < progress_[i].revision ? ~voter(i) : ~Voters{0};
    }
    return std::popcount(able) >= majority_of(voters());
}

// ---- Mandates ----

void WatchdogCore::renew_mandates() {
    if (mandate_.begun()) {
        renew_leader_mandate();
    }
    shm_.leads_until_us = leads() ? mandate_.until_us() : 0;
    shm_.address_free_us = leads() ? address_free_now() : kForEver;
    granted_us_ = std::max(granted_us_, mandate_.granted(peers_.self()));
    // A right that is withdrawn ends now, and no earlier: workers count their wait for a new one from its end.
    const int64_t held_until_us = std::min(shm_.writes_until_us.load(), now_us_);
    shm_.writes_until_us = std::max(held_until_us, is_barred() ? 0 : writes_until(granted_us_, leaderless_at()));
}

void WatchdogCore::renew_leader_mandate() {
    if (!mandate_.renew(voters(), peers_, now_us_ + promise_us(), now_us_)) {
        shm_.complied_revision = 0; // before leads_until_us is in the future again
    }
    promises_.make(join_.member(), mandate_.until_us());
    join_.engine()->abstain(mandate_.until_us());
    if (!leads()) {
        return;
    }
    mandate_.grant_if_current(peers_.self(), own_, now_us_, proposal_queue_.revision(), final_hold(), now_us_);
    const uint64_t hold = shm_.hold_revision;
    if (hold != 0 && is_known_to_majority(hold) && mandate_.is_settled(hold, true, peers_, own_, now_us_)) {
        shm_.complied_revision = hold;
    }
}

int64_t WatchdogCore::address_free_now() const {
    PreviousLeader former = former_;
    if (former_leader_ >= 0) {
        const PeerHeartbeat &reported = peers_[former_leader_].reported;
        former.has_address = reported.address || reported.leads || reported.term < mandate_.term();
    }
    PerPeer<int64_t> released{};
    for (int i = 0; i < kPeerNumbers; i++) {
        released[i] = i == peers_.self()                        ? promises_.others_until_us(join_.member())
                      : peers_[i].bound_term == mandate_.term() ? peers_[i].released_us
                                                                : kForEver;
    }
    return address_free(mandate_.term(), others_lead_ended(voters(), mandate_.elected_us(), released), former);
}

uint64_t WatchdogCore::final_hold() const { return shm_.hold_is_final ? shm_.hold_revision.load() : 0; }

bool WatchdogCore::is_known_to_majority(uint64_t revision) const {
    const Voters all = voters();
    int informed = 0;
    for (int i = 0; i < kPeerNumbers; i++) {
        const uint64_t known = i == peers_.self() ? saved_.revision : peers_[i].reported.revision;
        informed += (all & voter(i)) != 0 && known >= revision ? 1 : 0;
    }
    return informed >= majority_of(all);
}

// Returns true if this pgbalancer may have lost part of the agreed state. The engine's log survives a power failure,
// but the saved result of its commands may not. Until a leader reports which commands are committed, any of them may
// be. The whole directory may also be an old copy, which only another peer's revision can reveal.
bool WatchdogCore::may_lack_state() const {
    const Consensus *engine = join_.engine();
    const auto knows_more = [this](const PeerRecord &peer) { return peer.reported.revision > saved_.revision; };
    return engine == nullptr || is_barred() ||
           (!caught_up_ &&
            (engine->last_command_at_start() > saved_.command || std::ranges::any_of(peers_.all(), knows_more)));
}

int64_t WatchdogCore::leaderless_at() const {
    const uint64_t followed = std::min(own_.in_force, own_.complied);
    if (join_.has_left() || may_lack_state() || !saved_.founded ||
        followed < std::max(saved_.revision, proposal_queue_.revision())) {
        return 0;
    }
    PerPeer<UnboundPeriod> peers{};
    for (int i = 0; i < kPeerNumbers; i++) {
        peers[i] = i == peers_.self() ? UnboundPeriod() : peers_.unbound_period(i);
    }
    peers[peers_.self()] = {.from_us = promises_.bound_until_us(),
                            .until_us = now_us_,
                            .voters = voters(),
                            .planned = saved_.planned,
                            .revision = followed};
    return last_leaderless_time(peers_.self(), peers);
}

// Publishes what workers may acknowledge and read. Must run before heartbeats are sent, because the receiver of a
// heartbeat assumes that these limits already apply.
void WatchdogCore::update_commit_notice() {
    if (leads()) {
        commit_notice_.set_unable(mandate_.unable(peers_.self(), now_us_), promise_us(), now_us_);
    }
    CommitNotice::Input need{.others = 0,
                             .global = config_.read_your_writes == ReadYourWrites::global,
                             .wanted_us = shm_.commit_notice.wanted_us,
                             .writes_until_us = shm_.writes_until_us,
                             .promise_us = promise_us(),
                             .may_acknowledge_until_us = shm_.commit_notice.may_acknowledge_until_us,
                             .answered_us = {}};
    for (int i = 0; i < kPeerNumbers; i++) {
        const PeerRecord &peer = peers_[i];
        const bool exists = peer.configured || peer.heard_us != 0 || ((voters() | saved_.planned) & voter(i)) != 0;
        need.answered_us[i] = peers_.answered_us(i);
        const bool witness = peer.reported.witness || (peer.configured && peer.config.witness);
        need.others |= i != peers_.self() && exists && !witness ? voter(i) : 0;
    }
    commit_notice_.turn(need, now_us_);
    const CommitNotice::Quiet quiet = commit_notice_.quiet();
    shm_.commit_notice.quiet_since_us = quiet.since_us;
    shm_.commit_notice.quiet_until_us = quiet.until_us;
    const bool begins =
        shm_.commit_notice.may_acknowledge_until_us <= now_us_ && commit_notice_.may_acknowledge_until_us() > now_us_;
    shm_.commit_notice.may_acknowledge_until_us = commit_notice_.may_acknowledge_until_us();
    if (begins) {
        environment_.wake_workers();
    }
}

// ---- The leader's work ----

void WatchdogCore::act_as_leader() {
    Consensus &engine = *join_.engine();
    if (!confirmed_) {
        if (!confirming_) {
            confirming_ = true;
            engine.confirm([this, term = mandate_.term()](Consensus::Outcome outcome) {
                confirming_ = false;
                confirmed_ = confirmed_ || (outcome == Consensus::Outcome::committed && mandate_.term() == term);
                has_events_ = true;
            });
        }
        return;
    }
    if (!step_down_.has_begun()) {
        peer_list_.turn(engine, join_.cluster(), now_us_);
    }
    if (!peer_list_.is_busy()) {
        step_down_.turn(engine, step_down_view(), [this](int peer) { return peers_[peer].reported.member; });
    }
    if (step_down_.has_begun()) {
        shm_.leads_until_us = 0; // before the engine's request for a successor leaves this process
    }
}

StepDown::View WatchdogCore::step_down_view() const {
    Operation latest;
    const bool recovery = shared_.read_operation(shared_.last_operation(), latest) &&
                          latest.kind == OperationKind::recovery && latest.state == OperationState::running;
    StepDown::View view{.self = peers_.self(),
                        .voters = voters(),
                        .peers = {},
                        .needs_consensus = config_.failover_require_consensus,
                        .confirm_us = std::chrono::microseconds(config_.failover_confirm_time).count(),
                        .operation = shm_.hold_revision != 0,
                        .recovery = recovery,
                        .address_here = shm_.may_have_address(),
                        .mandate_until_us = mandate_.until_us(),
                        .now_us = now_us_};
    for (int i = 0; i < kPeerNumbers; i++) {
        const PeerHeartbeat &reported = peers_[i].reported;
        const bool votes = (view.voters & voter(i)) != 0;
        view.peers[i] = i == peers_.self() ? LeaderCandidate{.able = !leaving_,
                                                             .unfit = shm_.is_unfit(now_us_),
                                                             .primary_lost = !found_.sees_primary,
                                                             .priority = peers_.own_config().priority}
                                           : LeaderCandidate{.able = votes && peers_.is_alive(i, now_us_) &&
                                                                     !reported.leaving && mandate_.follows(i, now_us_),
                                                             .unfit = reported.unfit,
                                                             .primary_lost = !node_votes_.sees_primary(reported),
                                                             .priority = peers_[i].config.priority};
        view.peers[i].abstains = node_votes_.abstains(i, peers_, view.voters, now_us_);
    }
    return view;
}

// Clean shutdown: leadership and the vote are handed to other peers first. The last pgbalancer keeps both.
void WatchdogCore::leave() {
    const Consensus *engine = join_.engine();
    const bool alone = (voters() & ~voter(peers_.self())) == 0;
    bool awaited = false; // a peer that has just arrived must be admitted first
    for (int i = 0; i < kPeerNumbers; i++) {
        const PeerHeartbeat &reported = peers_[i].reported;
        awaited = awaited || (i != peers_.self() && peers_.is_alive(i, now_us_) && !reported.leaving &&
                              reported.cluster == join_.cluster());
    }
    if (engine == nullptr || (alone && !awaited) || join_.has_left()) {
        environment_.end(Environment::Exit::normal);
    }
}

// ---- The supervisor ----

// Saves the agreed state, but only after catching up: after a start, the engine first replays old commands.
void WatchdogCore::save_agreed() {
    if (saved_.founded) {
        join_.set_joined();
    }
    const int leader_now = leader();
    if (!caught_up_) {
        caught_up_ = mandate_.begun()
                         ? confirmed_
                         : leader_now >= 0 && proposal_queue_.revision() >=
                                                  std::max(peers_[leader_now].reported.revision, uint64_t{1});
    }
    if (!caught_up_ || saved_.command == proposal_queue_.last_command()) {
        const bool has_news =
            saved_.founded && saved_.progress != progress_ && now_us_ - written_us_ >= kSaveProgressUs;
        if (save_retry_us_ != 0 ? now_us_ >= save_retry_us_ : has_news) {
            write_agreed();
        }
        return;
    }
    saved_ = {.revision = proposal_queue_.revision(),
              .command = proposal_queue_.last_command(),
              .founded = proposal_queue_.number("founded") != 0,
              .planned = static_cast<Voters>(proposal_queue_.number("voters")),
              .state = proposal_queue_.state().text()};
    write_agreed();
}

void WatchdogCore::write_agreed() {
    saved_.progress = progress_;
    written_us_ = now_us_;
    const Status kept = environment_.save_agreed(saved_.text());
    save_retry_us_ = kept ? 0 : now_us_ + kSaveRetryUs;
    if (!kept && disk_.allow()) {
        log_at(LogLevel::error, "could not save the watchdog state: {}", kept.error().message);
    }
}

void WatchdogCore::send_to_supervisor() {
    const AgreedBody body{.revision = saved_.revision, .term = mandate_.term(), .leads = leads()};
    const bool is_new = body.revision != sent_.revision || body.leads != sent_.leads || body.term != sent_.term;
    if (is_new && saved_.founded && environment_.send_body(ControlType::agreed, body, saved_.state)) {
        sent_ = body;
    }
    proposal_queue_.answer(
        leads(), [this](uint64_t revision) { return mandate_.is_settled(revision, false, peers_, own_, now_us_); },
        [this](const ProposedBody &answer) { return environment_.send_body(ControlType::proposed, answer); });
}

// ---- The other peers ----

PeerHeartbeat WatchdogCore::common_heartbeat() const {
    const Consensus *engine = join_.engine();
    PeerHeartbeat heartbeat;
    heartbeat.version = PGBALANCER_VERSION;
    heartbeat.cluster = join_.cluster();
    heartbeat.member = join_.member();
    heartbeat.process = process_;
    heartbeat.leads = mandate_.begun() && !step_down_.has_begun();
    heartbeat.upgrades = heartbeat.leads && shm_.upgrades;
    heartbeat.term = engine == nullptr ? 0 : engine->term();
    heartbeat.leader = engine == nullptr ? 0 : engine->leader();
    heartbeat.voters = join_.has_left() ? 0 : voters();
    heartbeat.planned = saved_.planned;
    heartbeat.speaks = commit_notice_.speaks();
    heartbeat.unable = mandate_.unable(peers_.self(), now_us_);
    heartbeat.founded = saved_.founded;
    heartbeat.revision = saved_.revision; // the revision that survives a restart of this process
    heartbeat.in_force = own_.in_force;
    heartbeat.complied = own_.complied;
    if (FixedText<200> gap; shm_.gap.read(gap)) {
        heartbeat.gap = gap.view();
    }
    if (std::string why = why_cannot_follow(); !why.empty()) {
        heartbeat.gap = std::move(why);
    }
    heartbeat.witness = peers_.own_config().witness;
    heartbeat.address = shm_.may_have_address();
    heartbeat.unfit = shm_.is_unfit(now_us_);
    heartbeat.knows_synchronous_mode = true;
    heartbeat.knows_standby_cluster = true;
    heartbeat.no_disk = save_retry_us_ != 0 || join_.has_failed() || !shared_.storage_error().empty();
    heartbeat.leaving = leaving_ || (shm_.gives_up_vote && !heartbeat.leads);
    heartbeat.founder = join_.founder();
    heartbeat.lost = found_.lost;
    heartbeat.known = found_.known;
    heartbeat.sees_primary = found_.sees_primary ? 1 : 0;
    for (int i = 0; i < kPeerNumbers; i++) {
        const bool sees = peers_.is_alive(i, now_us_) && peers_[i].reported.sees_primary == 1;
        heartbeat.primary_seen_by |= sees ? voter(i) : 0;
    }
    return heartbeat;
}

void WatchdogCore::send_heartbeats() {
    const int64_t period = std::chrono::microseconds(config_.wd_election_timeout).count() / 5;
    found_ = node_votes_.update(now_us_);
    PeerHeartbeat heartbeat = common_heartbeat();
    const bool all = now_us_ - heartbeat_sent_us_ >= period || !(heartbeat == last_heartbeat_);
    if (all) {
        last_heartbeat_ = heartbeat;
        heartbeat_sent_us_ = now_us_;
    }
    node_votes_.add_positions(heartbeat); // after the comparison, because a new position alone causes no heartbeat
    const int64_t bound_until = promises_.bound_until_us();
    for (int i = 0; i < kPeerNumbers; i++) {
        const PeerRecord &peer = peers_[i];
        if (!peer.connected || (!all && (answers_due_ & voter(i)) == 0)) {
            continue;
        }
        heartbeat.sent_us = now_us_;
        heartbeat.wall_us = environment_.wall_us();
        heartbeat.progress = progress_[i];
        heartbeat.to_process = peer.reported.process;
        heartbeat.echo_us = peer.reported.sent_us;
        heartbeat.promise_us = promised_[i] ? promise_us() : 0;
        heartbeat.released_us = now_us_ - promises_.others_until_us(peer.reported.member);
        heartbeat.free_us =
            now_us_ >= bound_until && !join_.has_left() && !may_lack_state() ? now_us_ - bound_until : -1;
        heartbeat.granted_us = mandate_.granted(i);
        heartbeat.silence_us = peers_.is_alive(i, now_us_) ? commit_notice_.promise_to(i, now_us_) : 0;
        network_->send(i, heartbeat.text());
        const bool lags = peer.reported.revision < saved_.revision && own_.in_force >= saved_.revision;
        if (const std::string contacts = all && lags ? contacts_message(config_) : ""; !contacts.empty()) {
            network_->send(i, contacts);
        }
    }
    answers_due_ = 0;
}

} // namespace pgbalancer
