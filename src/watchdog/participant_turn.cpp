// participant_turn.cpp: the steps of Participant::turn(), which acts on the recorded events.
#include "common/log.h"
#include "watchdog/participant.h"

#include <algorithm>

#include "config.h"

namespace pgbalancer {

namespace {

// A majority counts as lost after this time. An isolated machine must notice that before its right to write ends.
constexpr int64_t kMissedUs = 500'000;
constexpr int64_t kStoodStillUs = 300'000;
constexpr int64_t kStoreAgainUs = 1'000'000;

} // namespace

// ---- Leadership ----

Voters Participant::voters() const {
    return enrolment_.engine() == nullptr ? 0 : voters_among(enrolment_.engine()->members());
}

int Participant::leader() const {
    if (leads()) {
        return peers_.self();
    }
    for (int i = 0; i < static_cast<int>(kPeerPlaces); i++) {
        const Pulse &said = peers_[i].said;
        const bool newest = enrolment_.engine() == nullptr || said.term >= enrolment_.engine()->term();
        if (i != peers_.self() && said.leads && newest && said.cluster == enrolment_.cluster() &&
            peers_.is_alive(i, now_us_)) {
            return i;
        }
    }
    return -1;
}

void Participant::follow_engine() {
    Consensus *engine = enrolment_.engine();
    if (engine == nullptr) {
        return;
    }
    const bool elected = engine->role() == Consensus::Role::leader;
    if (!elected || engine->term() != lead_.term()) {
        lead_.end();
        resignation_.end();
        confirmed_ = false;
        confirming_ = false;
    }
    if (elected && !lead_.begun()) {
        lead_.begin(engine->term(), now_us_);
    }
}

void Participant::replace_old_log() {
    Consensus *engine = enrolment_.engine();
    const bool known = old_log_.found();
    old_log_.look(engine == nullptr || lead_.begun() ? 0 : engine->useless_appends(), now_us_);
    joins_anew_ = false;
    if (engine == nullptr || !old_log_.found()) {
        return;
    }
    if (!known) {
        log_at(LogLevel::warning, "{}", hindrance());
    }
    engine->abstain(now_us_ + promise_us());
    const int leader_now = leader();
    if (leader_now < 0) {
        return;
    }
    const Pulse &leading = peers_[leader_now].said;
    Voters current = 0;
    for (int i = 0; i < static_cast<int>(kPeerPlaces); i++) {
        const bool knows_all = peers_.is_alive(i, now_us_) && peers_[i].said.revision >= leading.revision;
        current |= i != peers_.self() && knows_all ? voter(i) : 0;
    }
    joins_anew_ = can_join_anew(peers_.self(), leading.voters, current);
    if (joins_anew_ && now_us_ >= promises_.bound_until_us()) {
        log_at(LogLevel::notice, "emptying the directory \"watchdog\" in work_dir, and joining as a new member");
        outside_.end(Surroundings::End::forget);
    }
}

// ---- Leases ----

void Participant::renew_leases() {
    if (lead_.begun()) {
        renew_lead();
    }
    shm_.leads_until_us = leads() ? lead_.until_us() : 0;
    shm_.address_free_us = leads() ? address_free_now() : kForEver;
    granted_us_ = std::max(granted_us_, lead_.granted(peers_.self()));
    shm_.writes_until_us = writes_until(granted_us_, nobody_led());
}

void Participant::renew_lead() {
    if (!lead_.renew(voters(), peers_, now_us_ + promise_us(), now_us_)) {
        shm_.complied_revision = 0; // before leads_until_us is in the future again
    }
    promises_.make(enrolment_.member(), lead_.until_us());
    enrolment_.engine()->abstain(lead_.until_us());
    if (!leads()) {
        return;
    }
    lead_.consider(peers_.self(), own_, now_us_, accord_.revision(), final_hold(), now_us_);
    const uint64_t hold = shm_.hold_revision;
    if (hold != 0 && is_known_to_most(hold) && lead_.is_settled(hold, true, peers_, own_, now_us_)) {
        shm_.complied_revision = hold;
    }
}

int64_t Participant::address_free_now() const {
    FormerLead former = former_;
    if (former_leader_ >= 0) {
        const Pulse &said = peers_[former_leader_].said;
        former.has_address = said.address || said.leads || said.term < lead_.term();
    }
    PerPeer<int64_t> released{};
    for (int i = 0; i < static_cast<int>(kPeerPlaces); i++) {
        released[static_cast<size_t>(i)] = i == peers_.self() ? promises_.others_until_us(enrolment_.member())
                                           : peers_[i].bound_term == lead_.term() ? peers_[i].released_us
                                                                                  : kForEver;
    }
    return address_free(lead_.term(), others_lead_ended(voters(), lead_.elected_us(), released), former);
}

uint64_t Participant::final_hold() const { return shm_.hold_is_final ? shm_.hold_revision.load() : 0; }

bool Participant::is_known_to_most(uint64_t revision) const {
    const Voters all = voters();
    int informed = 0;
    for (int i = 0; i < static_cast<int>(kPeerPlaces); i++) {
        const uint64_t known = i == peers_.self() ? memory_.revision : peers_[i].said.revision;
        informed += (all & voter(i)) != 0 && known >= revision ? 1 : 0;
    }
    return informed >= majority_of(all);
}

// Returns true if this pgbalancer may have lost part of the agreed state. The engine's log survives a power failure,
// but the saved result of its commands may not. Until a leader reports which commands are committed, any of them may
// be. The whole directory may also be an old copy, which only another peer's revision can reveal.
bool Participant::has_forgotten() const {
    const Consensus *engine = enrolment_.engine();
    const auto knows_more = [this](const PeerRecord &peer) { return peer.said.revision > memory_.revision; };
    return engine == nullptr || (!caught_up_ && (engine->last_command_at_start() > memory_.command ||
                                                 std::ranges::any_of(peers_.all(), knows_more)));
}

int64_t Participant::nobody_led() const {
    const uint64_t followed = std::min(own_.in_force, own_.complied);
    if (enrolment_.has_left() || has_forgotten() || !memory_.founded ||
        followed < std::max(memory_.revision, accord_.revision())) {
        return 0;
    }
    PerPeer<Freedom> peers{};
    for (int i = 0; i < static_cast<int>(kPeerPlaces); i++) {
        peers[static_cast<size_t>(i)] = i == peers_.self() ? Freedom() : peers_.freedom_of(i);
    }
    peers[static_cast<size_t>(peers_.self())] = {.from_us = promises_.bound_until_us(),
                                                 .until_us = now_us_,
                                                 .voters = voters(),
                                                 .planned = memory_.planned,
                                                 .revision = followed};
    return nobody_led_at(peers_.self(), peers);
}

// Publishes what workers may acknowledge and read. Must run before pulses are sent, because the receiver of a pulse
// assumes that these limits already apply.
void Participant::keep_silence() {
    if (leads()) {
        silence_.know_of(lead_.unable(peers_.self(), now_us_), promise_us(), now_us_);
    }
    Silence::Need need{.others = 0,
                       .global = config_.read_your_writes == ReadYourWrites::global,
                       .wanted_us = shm_.speech.wanted_us,
                       .writes_until_us = shm_.writes_until_us,
                       .promise_us = promise_us(),
                       .speaks_until_us = shm_.speech.speaks_until_us,
                       .answered_us = {}};
    for (int i = 0; i < static_cast<int>(kPeerPlaces); i++) {
        const PeerRecord &peer = peers_[i];
        const bool exists = peer.configured || peer.heard_us != 0 || ((voters() | memory_.planned) & voter(i)) != 0;
        need.answered_us[static_cast<size_t>(i)] = peers_.answered_us(i);
        const bool witness = peer.said.witness || (peer.configured && peer.config.witness);
        need.others |= i != peers_.self() && exists && !witness ? voter(i) : 0;
    }
    silence_.turn(need, now_us_);
    const Silence::Quiet quiet = silence_.quiet();
    shm_.speech.quiet_since_us = quiet.since_us;
    shm_.speech.quiet_until_us = quiet.until_us;
    const bool begins = shm_.speech.speaks_until_us <= now_us_ && silence_.speaks_until_us() > now_us_;
    shm_.speech.speaks_until_us = silence_.speaks_until_us();
    if (begins) {
        outside_.ring();
    }
}

// ---- The leader's work ----

void Participant::lead() {
    Consensus &engine = *enrolment_.engine();
    if (!confirmed_) {
        if (!confirming_) {
            confirming_ = true;
            engine.confirm([this, term = lead_.term()](Consensus::Outcome outcome) {
                confirming_ = false;
                confirmed_ = confirmed_ || (outcome == Consensus::Outcome::committed && lead_.term() == term);
                news_ = true;
            });
        }
        return;
    }
    if (!resignation_.resigns()) {
        roster_.turn(engine, enrolment_.cluster(), now_us_);
    }
    if (!roster_.is_busy()) {
        resignation_.turn(engine, resignation_view(), [this](int peer) { return peers_[peer].said.member; });
    }
    if (resignation_.resigns()) {
        shm_.leads_until_us = 0; // before the engine's request for a successor leaves this process
    }
}

Resignation::View Participant::resignation_view() const {
    const int primary = node_votes_.primary();
    Operation latest;
    const bool recovery = shared_.read_operation(shared_.last_operation(), latest) &&
                          latest.kind == OperationKind::recovery && latest.state == OperationState::running;
    Resignation::View view{.self = peers_.self(),
                           .voters = voters(),
                           .peers = {},
                           .needs_consensus = config_.failover_require_consensus,
                           .confirm_us = std::chrono::microseconds(config_.failover_confirm_time).count(),
                           .operation = shm_.hold_revision != 0,
                           .recovery = recovery,
                           .address_here = shm_.may_have_address(),
                           .lease_until_us = lead_.until_us(),
                           .now_us = now_us_};
    for (int i = 0; i < static_cast<int>(kPeerPlaces); i++) {
        const Pulse &said = peers_[i].said;
        const bool votes = (view.voters & voter(i)) != 0;
        view.peers[static_cast<size_t>(i)] = i == peers_.self()
                                                 ? LeadContender{.able = !leaving_,
                                                                 .unfit = shm_.is_unfit(now_us_),
                                                                 .primary_lost = contains(found_.lost, primary),
                                                                 .priority = peers_.own_config().priority}
                                                 : LeadContender{.able = votes && peers_.is_alive(i, now_us_) &&
                                                                         !said.leaving && lead_.follows(i, now_us_),
                                                                 .unfit = said.unfit,
                                                                 .primary_lost = contains(said.lost, primary),
                                                                 .priority = peers_[i].config.priority};
    }
    return view;
}

// Clean shutdown: leadership and the vote are handed to other peers first. The last pgbalancer keeps both.
void Participant::leave() {
    const Consensus *engine = enrolment_.engine();
    const bool alone = (voters() & ~voter(peers_.self())) == 0;
    bool awaited = false; // a peer that has just arrived must be admitted first
    for (int i = 0; i < static_cast<int>(kPeerPlaces); i++) {
        const Pulse &said = peers_[i].said;
        awaited = awaited || (i != peers_.self() && peers_.is_alive(i, now_us_) && !said.leaving &&
                              said.cluster == enrolment_.cluster());
    }
    if (engine == nullptr || (alone && !awaited) || enrolment_.has_left()) {
        outside_.end(Surroundings::End::ordered);
    }
}

// ---- The supervisor ----

// Saves the agreed state, but only after catching up: after a start, the engine first replays old commands.
void Participant::remember_agreed() {
    const int leader_now = leader();
    if (!caught_up_) {
        caught_up_ = lead_.begun() ? confirmed_
                                   : leader_now >= 0 &&
                                         accord_.revision() >= std::max(peers_[leader_now].said.revision, uint64_t{1});
    }
    if (!caught_up_ || memory_.command == accord_.last_command()) {
        if (store_again_us_ != 0 && now_us_ >= store_again_us_) {
            store_agreed();
        }
        return;
    }
    memory_ = {.revision = accord_.revision(),
               .command = accord_.last_command(),
               .founded = accord_.number("founded") != 0,
               .planned = static_cast<Voters>(accord_.number("voters")),
               .state = accord_.state().text()};
    store_agreed();
}

void Participant::store_agreed() {
    const Status kept = outside_.remember_agreed(memory_.text());
    store_again_us_ = kept ? 0 : now_us_ + kStoreAgainUs;
    if (!kept && disk_.allow()) {
        log_at(LogLevel::error, "could not save the watchdog state: {}", kept.error().message);
    }
}

void Participant::tell_supervisor() {
    const AgreedBody body{.revision = memory_.revision, .term = lead_.term(), .leads = leads()};
    const bool is_news = body.revision != told_.revision || body.leads != told_.leads || body.term != told_.term;
    if (is_news && memory_.founded && outside_.tell_body(ControlType::agreed, body, memory_.state)) {
        told_ = body;
    }
    accord_.answer(
        leads(), [this](uint64_t revision) { return lead_.is_settled(revision, false, peers_, own_, now_us_); },
        [this](const ProposedBody &answer) { return outside_.tell_body(ControlType::proposed, answer); });
}

// ---- The other peers ----

Pulse Participant::common_pulse() const {
    const Consensus *engine = enrolment_.engine();
    Pulse pulse;
    pulse.version = PGBALANCER_VERSION;
    pulse.cluster = enrolment_.cluster();
    pulse.member = enrolment_.member();
    pulse.process = process_;
    pulse.leads = lead_.begun() && !resignation_.resigns();
    pulse.term = engine == nullptr ? 0 : engine->term();
    pulse.leader = engine == nullptr ? 0 : engine->leader();
    pulse.voters = enrolment_.has_left() ? 0 : voters();
    pulse.planned = memory_.planned;
    pulse.speaks = silence_.speaks();
    pulse.unable = lead_.unable(peers_.self(), now_us_);
    pulse.founded = memory_.founded;
    pulse.revision = memory_.revision; // the revision that survives a restart of this process
    pulse.in_force = own_.in_force;
    pulse.complied = own_.complied;
    if (FixedText<200> gap; shm_.gap.read(gap)) {
        pulse.gap = gap.view();
    }
    if (std::string why = hindrance(); !why.empty()) {
        pulse.gap = std::move(why);
    }
    pulse.witness = peers_.own_config().witness;
    pulse.address = shm_.may_have_address();
    pulse.unfit = shm_.is_unfit(now_us_);
    pulse.no_disk = store_again_us_ != 0 || enrolment_.has_failed() || !shared_.storage_error().empty();
    pulse.leaving = leaving_;
    pulse.founder = enrolment_.founder();
    pulse.lost = found_.lost;
    pulse.known = found_.known;
    return pulse;
}

void Participant::send_pulses() {
    const int64_t period = std::chrono::microseconds(config_.wd_election_timeout).count() / 5;
    found_ = node_votes_.look(now_us_);
    Pulse pulse = common_pulse();
    const bool all = now_us_ - pulsed_us_ >= period || !(pulse == last_pulse_);
    if (all) {
        last_pulse_ = pulse;
        pulsed_us_ = now_us_;
    }
    const int64_t bound_until = promises_.bound_until_us();
    for (int i = 0; i < static_cast<int>(kPeerPlaces); i++) {
        const PeerRecord &peer = peers_[i];
        if (!peer.connected || (!all && (answers_due_ & voter(i)) == 0)) {
            continue;
        }
        pulse.sent_us = now_us_;
        pulse.wall_us = outside_.wall_us();
        pulse.to_process = peer.said.process;
        pulse.echo_us = peer.said.sent_us;
        pulse.promise_us = promised_[static_cast<size_t>(i)] ? promise_us() : 0;
        pulse.released_us = now_us_ - promises_.others_until_us(peer.said.member);
        pulse.free_us =
            now_us_ >= bound_until && !enrolment_.has_left() && !has_forgotten() ? now_us_ - bound_until : -1;
        pulse.granted_us = lead_.granted(i);
        pulse.silence_us = peers_.is_alive(i, now_us_) ? silence_.promise_to(i, now_us_) : 0;
        network_->send(i, pulse.text());
    }
    answers_due_ = 0;
}

// ---- Status reports ----

// Explains why there is no leader. Refused connections are included, because they are often the cause.
std::string Participant::obstacle() const {
    const std::string kept_out = kept_out_.text(now_us_);
    return why_nobody_leads() + (kept_out.empty() ? "" : "; ") + kept_out;
}

std::string Participant::why_nobody_leads() const {
    if (!enrolment_.obstacle().empty()) {
        return enrolment_.obstacle();
    }
    const int there = std::popcount(voters() & peers_.alive(now_us_));
    if (there < majority_of(voters())) {
        return "a quorum needs " + std::to_string(majority_of(voters())) + " of the " +
               std::to_string(std::popcount(voters())) + " voting pgbalancers, and " + std::to_string(there) +
               " can be reached";
    }
    // The link may be broken only between this pgbalancer and the leader.
    for (int i = 0; i < static_cast<int>(kPeerPlaces); i++) {
        const uint64_t leader = peers_.is_alive(i, now_us_) ? peers_[i].said.leader : 0;
        for (int other = 0; leader != 0 && other < static_cast<int>(kPeerPlaces); other++) {
            if (other != peers_.self() && peers_[other].said.member == leader && !peers_.is_alive(other, now_us_)) {
                return "pgbalancer " + std::to_string(i) + " follows pgbalancer " + std::to_string(other) +
                       ", which this pgbalancer cannot reach";
            }
        }
    }
    return memory_.founded ? "an election is in progress" : "the watchdog cluster is being formed";
}

// Returns why this member cannot follow a leader, or an empty string if it can.
std::string Participant::hindrance() const {
    const std::string name = "pgbalancer " + std::to_string(peers_.self());
    if (old_log_.found()) {
        return name +
               " has an old copy of work_dir/watchdog. It rejoins once the others form a majority that is running "
               "and up to date: start the others, or see \"A majority is lost\" in WATCHDOG.md";
    }
    return enrolment_.has_failed() ? name + " cannot write its Raft log: " + enrolment_.obstacle() : "";
}

void Participant::show() {
    WatchdogView view;
    const Voters votes = voters();
    view.self = peers_.self();
    view.leader = leader();
    view.quorum = votes != 0 && std::popcount(votes & peers_.alive(now_us_)) >= majority_of(votes);
    // A briefly silent peer may only be busy. If this process itself was suspended, it could not receive anything.
    if (view.quorum || now_us_ - shown_us_ > kStoodStillUs) {
        majority_seen_us_ = now_us_;
    }
    shown_us_ = now_us_;
    shm_.majority.store(now_us_ - majority_seen_us_ < kMissedUs, std::memory_order_relaxed);
    view.term = view.leader == view.self ? lead_.term() : view.leader >= 0 ? peers_[view.leader].said.term : 0;
    view.revision = memory_.revision;
    view.state = view.leader == view.self                                       ? WatchdogState::leader
                 : !caught_up_ && view.leader < 0 && !view.quorum && votes == 0 ? WatchdogState::joining
                 : view.leader >= 0 && caught_up_                               ? WatchdogState::standby
                 : votes != 0 && !view.quorum                                   ? WatchdogState::isolated
                 : caught_up_                                                   ? WatchdogState::standby
                                                                                : WatchdogState::joining;
    for (int i = 0; i < static_cast<int>(kPeerPlaces); i++) {
        const PeerRecord &peer = peers_[i];
        PeerView &shown = view.peers[static_cast<size_t>(i)];
        if (!peer.configured) {
            continue;
        }
        const bool is_voter = (votes & voter(i)) != 0;
        shown.state = peers_.is_alive(i, now_us_)               ? PeerState::alive
                      : votes != 0 && !is_voter && is_member(i) ? PeerState::stopped
                      : peer.heard_us == 0                      ? PeerState::unknown
                                                                : PeerState::lost;
        shown.voter = is_voter;
        shown.witness = peer.config.witness;
        shown.priority = peer.config.priority;
        shown.address =
            i == peers_.self() ? shm_.address_here.load() : shown.state == PeerState::alive && peer.said.address;
        shown.no_disk = i == peers_.self() ? last_pulse_.no_disk : peer.said.no_disk;
        shown.wd_port = peer.config.wd_port;
        shown.pgbalancer_port = peer.config.pgbalancer_port;
        shown.heard_us = i == peers_.self() ? now_us_ : peer.heard_us;
        shown.clock_ahead_us = peer.clock_ahead_us;
        shown.revision = i == peers_.self() ? own_.in_force : peer.said.in_force;
        shown.version.set(i == peers_.self() ? PGBALANCER_VERSION : peer.said.version);
        shown.hostname.set(peer.config.hostname);
        shown.gap.set(i == peers_.self() ? last_pulse_.gap : peer.said.gap);
        show_votes(i);
    }
    const std::string reason = view.leader < 0 ? obstacle() : "";
    if (view.leader != shown_leader_ || leader_since_us_ == 0) {
        shown_leader_ = view.leader;
        leader_since_us_ = now_us_;
    }
    view.since_us = leader_since_us_;
    view.reason.set(reason);
    view.hindrance.set(hindrance());
    view.kept_out.set(view.hindrance.view().empty() ? kept_out_.text(now_us_) : hindrance());
    shm_.view.write(view);
    chronicle_.tell(view, reason, now_us_);
}

void Participant::show_votes(int number) {
    PeerVotesShm &shown = shm_.votes[static_cast<size_t>(number)];
    const PeerRecord &peer = peers_[number];
    const bool own = number == peers_.self();
    for (size_t i = 0; i < 2; i++) {
        shown.lost[i] = own ? found_.lost[i] : peer.said.lost[i];
        shown.known[i] = own ? found_.known[i] : peer.said.known[i];
    }
    shown.heard_us = own ? now_us_ : peers_.is_alive(number, now_us_) ? peer.heard_us : 0;
}

bool Participant::is_member(int number) const {
    const std::vector<Consensus::Member> members =
        enrolment_.engine() == nullptr ? std::vector<Consensus::Member>() : enrolment_.engine()->members();
    return std::ranges::any_of(members,
                               [number](const Consensus::Member &member) { return peer_of(member.id) == number; });
}

} // namespace pgbalancer
