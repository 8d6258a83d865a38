#include "watchdog/watchdog_core.h"

#include "common/log.h"
#include "common/random.h"
#include "config.h"
#include "watchdog/peer_requests.h"

#include <algorithm>
#include <fmt/core.h>

namespace pgbalancer {

Participant::Participant(Start start, SharedState &shared, Surroundings &outside)
    : config_(std::move(start.config)), shared_(shared), shm_(shared.watchdog()), outside_(outside),
      process_(random_u64() | 1), started_us_(outside.now_us()), now_us_(started_us_),
      peers_(config_, process_, now_us_),
      enrolment_({.outside = outside, .observer = *this, .peers = peers_, .accord = accord_}, start.record,
                 promise_us()),
      roster_(peers_, accord_),
      requests_(outside, [this](int peer, std::string_view message) { return network_->send(peer, message); }),
      node_votes_(shared), majority_seen_us_(started_us_), shown_us_(started_us_),
      promises_(enrolment_.unbound_from_us()) {
    memory_ = AgreedMemory::from_text(start.agreed);
    node_votes_.configure(config_.startup_grace);
    // This process does not maintain the guarantees that the previous watchdog process published.
    shm_.leads_until_us = 0;
    shm_.complied_revision = 0;
    shm_.address_free_us = kForEver;
    // The right to write that the previous process obtained stays valid, because the instance is the same.
    if (const int64_t until = shm_.writes_until_us; until > now_us_) {
        granted_us_ = std::min(until - kWriteLeaseUs, now_us_);
    }
}

void Participant::configure(const Config &config) {
    config_ = config;
    peers_.configure(config_);
    node_votes_.configure(config_.startup_grace);
    news_ = true;
}

void Participant::turn() {
    now_us_ = outside_.now_us();
    news_ = false;
    peers_.note_silence(now_us_);
    enrolment_.turn(now_us_);
    follow_engine();
    replace_old_log();
    remember_agreed();
    renew_leases();
    if (lead_.begun()) {
        lead();
    }
    if (leaving_) {
        leave();
    }
    keep_silence();
    requests_.turn(leader(), peers_.self(), "the watchdog has no leader: " + obstacle());
    send_pulses();
    show();
    tell_supervisor(); // last: once the supervisor learns that a change is in force, all its data is published
}

// ---- Events ----

void Participant::on_connected(int peer) {
    peers_.on_connected(peer);
    answers_due_ |= voter(peer);
    news_ = true;
}

void Participant::on_lost(int peer) {
    peers_.on_lost(peer);
    requests_.on_lost(peer);
    news_ = true;
}

void Participant::on_message(int peer, std::string_view message) {
    news_ = true;
    if (std::optional<Pulse> pulse = Pulse::from_text(message)) {
        hear(peer, *std::move(pulse));
        return;
    }
    const PeerMessageReader reader(message);
    const std::optional<RequestBody> request = request_of(reader);
    if (request && is_about_peers(request->kind)) {
        requests_.answer({.ticket = reader.number<uint64_t>("ticket"), .peer = peer, .answer = carry_out(*request)},
                         {});
    } else if (!requests_.on_message(peer, reader)) {
        log_at(LogLevel::debug, "pgbalancer {} sent a message that this version does not support", peer);
    }
}

void Participant::hear(int number, Pulse pulse) {
    now_us_ = outside_.now_us();
    const bool related = !enrolment_.cluster().empty() && pulse.cluster == enrolment_.cluster();
    if (!related) {
        // The peer is not in a cluster with this pgbalancer, so its promises and revisions do not apply here.
        pulse.promise_us = 0;
        pulse.free_us = -1;
        pulse.revision = pulse.in_force = pulse.complied = 0;
    }
    peers_.on_pulse(number, std::move(pulse), now_us_, outside_.wall_us());
    const Pulse &said = peers_[number].said;
    promised_[static_cast<size_t>(number)] = false;
    if (!related) {
        return;
    }
    // Only the leader's own pulse proves who leads a term. The engine may still name the previous term's leader.
    if (said.leads && said.term > former_.term) {
        former_ = {.term = said.term, .heard_of_us = now_us_};
        former_leader_ = number;
    }
    const Consensus *engine = enrolment_.engine();
    if (said.leads && !joins_anew_ && engine != nullptr && engine->leader() == said.member &&
        engine->term() == said.term) {
        promises_.make(said.member, now_us_ + promise_us());
        enrolment_.engine()->abstain(promises_.bound_until_us());
        promised_[static_cast<size_t>(number)] = true;
        answers_due_ |= voter(number);
    }
    // Ignore a grant to an earlier process. It may have been for another instance, which knew state that this instance
    // still has to learn.
    if (said.granted_us >= started_us_ && said.granted_us <= now_us_) {
        granted_us_ = std::max(granted_us_, said.granted_us);
    }
    const int64_t answered_us = peers_.answered_us(number);
    if (silence_.hear(number, {.sent_us = said.sent_us, .silence_us = said.silence_us, .answered_us = answered_us},
                      leads(), now_us_)) {
        answers_due_ |= voter(number);
    }
    if (said.leads) {
        silence_.hear_of(said.unable, answered_us, promise_us(), now_us_);
    }
    if (said.leads && said.voters != 0) {
        const bool votes = (said.voters & voter(peers_.self())) != 0;
        if (leaving_ && !votes) {
            enrolment_.set_left(true);
            outside_.end(Surroundings::End::ordered);
        } else if (enrolment_.has_left() && votes && (voters() & voter(peers_.self())) != 0 && !leaving_) {
            enrolment_.set_left(false);
        }
    }
    if (leads()) {
        lead_.consider(number, {.in_force = said.in_force, .complied = said.complied}, said.sent_us, accord_.revision(),
                       final_hold(), now_us_);
    }
}

void Participant::on_command(uint64_t index, std::string_view command) {
    accord_.on_command(index, command);
    news_ = true;
}

void Participant::on_failure(const Error &why) {
    log_at(LogLevel::error, "{}; restarting the watchdog process", why.message);
    outside_.end(Surroundings::End::anew);
}

// ---- The supervisor ----

void Participant::on_in_force(const InForceBody &body) {
    own_ = {.in_force = body.revision, .complied = body.complied};
    news_ = true;
}

void Participant::on_proposal(uint64_t tag, std::string_view command) {
    accord_.propose(leads() ? enrolment_.engine() : nullptr, tag, command);
    news_ = true;
}

void Participant::on_question(const PeerRequestBody &question, std::string_view text) {
    news_ = true;
    const RequestBody &request = question.request;
    const bool alone = request.kind == RequestKind::remove_peer && request.force && leader() < 0;
    if (is_about_peers(request.kind) && (leader() == peers_.self() || alone)) {
        requests_.answer({.ticket = question.ticket, .peer = -1, .answer = carry_out(request)}, {});
        requests_.deliver(); // now, because this process may be about to restart
    } else {
        requests_.ask(question, text);
    }
}

void Participant::on_answer(const PeerAnswerBody &answer, std::string_view text) {
    requests_.answer(answer, text);
    news_ = true;
}

void Participant::on_cancel(const DistantCancelBody &request) { requests_.cancel(request); }

void Participant::on_leave() {
    leaving_ = true;
    news_ = true;
}

// ---- Requests that are about the peers themselves ----

bool Participant::is_about_peers(RequestKind kind) {
    return kind == RequestKind::transfer_lead || kind == RequestKind::remove_peer;
}

// Returns true if the peer is configured or is a member. A peer that was deleted from the configuration stays a member
// until it is removed.
bool Participant::knows(int peer) const {
    return peer >= 0 && peer < static_cast<int>(kPeerPlaces) && (peers_[peer].configured || is_member(peer));
}

AnswerBody Participant::carry_out(const RequestBody &request) {
    AnswerBody answer{};
    const auto say = [&answer](AnswerCode code, std::string_view text) {
        answer.code = code;
        set_message(answer, text);
        return answer;
    };
    const std::string name = fmt::format("pgbalancer {}", request.node);
    const bool any = request.kind == RequestKind::transfer_lead && request.node < 0;
    if (!any && !knows(request.node)) {
        return say(AnswerCode::invalid, "there is no " + name);
    }
    if (request.kind == RequestKind::remove_peer && request.node == peers_.self()) {
        return say(AnswerCode::conflict,
                   leads() ? name + " is the leader and cannot be removed: stop it first"
                           : name + " cannot remove itself: stop it, and send the request to another pgbalancer");
    }
    if (request.kind == RequestKind::transfer_lead && request.node == peers_.self() && leads()) {
        return say(AnswerCode::conflict, name + " is already the leader");
    }
    if (request.kind == RequestKind::remove_peer && peers_.is_alive(request.node, now_us_)) {
        return say(AnswerCode::conflict, name + " is still running: stop it first");
    }
    if (!leads()) {
        const bool can_agree = std::popcount(voters() & peers_.alive(now_us_)) >= majority_of(voters());
        if (request.kind != RequestKind::remove_peer || !request.force || can_agree || !enrolment_.can_outlive()) {
            return say(AnswerCode::unavailable, "the watchdog has no leader: " + obstacle());
        }
        enrolment_.outlive();
        return say(AnswerCode::begun, "this pgbalancer continues without the members that it cannot reach");
    }
    if (request.kind == RequestKind::remove_peer) {
        roster_.dismiss(request.node);
        return say(AnswerCode::begun, name + " is removed");
    }
    return resignation_.request(request.node, resignation_view())
               ? say(AnswerCode::begun,
                     shm_.hold_revision == 0
                         ? ""
                         : "the leader will change when the running operation ends, or after about 30 s")
               : say(AnswerCode::conflict,
                     any ? "no other pgbalancer can become the leader now" : name + " cannot become the leader now");
}

namespace {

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

} // namespace pgbalancer
