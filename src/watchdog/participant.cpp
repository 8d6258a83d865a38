#include "watchdog/participant.h"

#include "common/log.h"
#include "common/random.h"
#include "watchdog/agreed/request_text.h"

#include <algorithm>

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
            enrolment_.note_left();
            outside_.end(Surroundings::End::ordered);
        } else if (enrolment_.has_left() && votes && (voters() & voter(peers_.self())) != 0 && !leaving_) {
            enrolment_.note_back();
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
    if (peer < 0 || peer >= static_cast<int>(kPeerPlaces)) {
        return false;
    }
    const Consensus *engine = enrolment_.engine();
    return (peers_.configured() & voter(peer)) != 0 ||
           (engine != nullptr && std::ranges::any_of(engine->members(), [peer](const Consensus::Member &member) {
                return peer_of(member.id) == peer;
            }));
}

AnswerBody Participant::carry_out(const RequestBody &request) {
    AnswerBody answer{};
    const auto say = [&answer](AnswerCode code, std::string_view text) {
        answer.code = code;
        set_message(answer, text);
        return answer;
    };
    const std::string name = "pgbalancer " + std::to_string(request.node);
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

} // namespace pgbalancer
