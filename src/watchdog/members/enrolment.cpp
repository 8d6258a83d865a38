#include "watchdog/members/enrolment.h"

#include "common/log.h"
#include "common/random.h"
#include "watchdog/members/member_policy.h"

namespace pgbalancer {

namespace {

// A joining peer starts over if it has not been admitted within this time and sees no leader.
constexpr int64_t kJoinPatienceUs = 5'000'000;
constexpr int64_t kChoiceUs = 1'000'000;
constexpr int64_t kDiskRetryUs = 10'000'000;
// In a cluster of two, a peer continues alone after the other has reported an empty directory for this long.
constexpr int64_t kSurvivorUs = 2'000'000;

std::string new_cluster() {
    char text[17];
    snprintf(text, sizeof text, "%016llx", static_cast<unsigned long long>(random_u64()));
    return text;
}

} // namespace

Enrolment::Enrolment(const Parts &parts, const std::optional<MemberRecord> &record, int64_t promise_us)
    : parts_(parts), record_(record.value_or(MemberRecord())), started_us_(parts.outside.now_us()),
      unbound_from_us_(started_us_ + record_.promise_us), promise_us_(promise_us) {}

void Enrolment::turn(int64_t now_us) {
    if (failed_us_ != 0) {
        // Restart from time to time, because the disk problem may have been fixed.
        if (now_us - failed_us_ >= kDiskRetryUs) {
            parts_.outside.end(Surroundings::End::anew);
        }
    } else if (engine_) {
        look_for_others(now_us);
    } else if (record_.cluster.empty()) {
        form(now_us);
    } else {
        resume(now_us);
    }
}

void Enrolment::form(int64_t now_us) {
    const PeerTable &peers = parts_.peers;
    PerPeer<Founder> founders{};
    int known_by = -1;
    for (int i = 0; i < static_cast<int>(kPeerPlaces); i++) {
        const PeerRecord &peer = peers[i];
        if (!peers.is_alive(i, now_us) || !peer.configured) {
            continue;
        }
        if (i != peers.self() && !peer.said.cluster.empty()) {
            if (peer.said.leads) {
                log_at(LogLevel::notice, "joining the watchdog cluster led by pgbalancer {} ({})", i,
                       peer.config.hostname);
                begin({.cluster = peer.said.cluster, .member = new_member(peers.self())}, false, now_us);
                return;
            }
            known_by = i;
        }
        founders[static_cast<size_t>(i)] = {.there = true,
                                            .priority = peer.config.priority,
                                            .chosen = i == peers.self() ? founder_ : peer.said.founder};
    }
    if (known_by >= 0) {
        founder_ = -1;
        obstacle_ = "pgbalancer " + std::to_string(known_by) +
                    " belongs to a watchdog cluster that has no leader at the moment";
        return;
    }
    // Keep the choice for a while: a vote that moved quickly between peers could found two clusters.
    if (founder_ < 0 || !peers.is_alive(founder_, now_us) || now_us - chosen_us_ >= kChoiceUs) {
        founder_ = choose_founder(peers.configured(), founders);
        chosen_us_ = now_us;
    }
    founders[static_cast<size_t>(peers.self())].chosen = founder_;
    if (founder_ < 0) {
        obstacle_ = "a new watchdog cluster needs " + std::to_string(majority_of(peers.configured())) + " of the " +
                    std::to_string(std::popcount(peers.configured())) + " configured pgbalancers, and " +
                    std::to_string(std::popcount(peers.alive(now_us))) + " can be reached";
        return;
    }
    obstacle_ = "waiting for pgbalancer " + std::to_string(founder_) + " to create the watchdog cluster";
    if (is_chosen(peers.self(), peers.configured(), founders)) {
        log_at(LogLevel::notice, "creating a new watchdog cluster");
        begin({.cluster = new_cluster(), .member = new_member(peers.self())}, true, now_us);
    }
}

void Enrolment::resume(int64_t now_us) {
    const PeerTable &peers = parts_.peers;
    // The previous process may have promised a leader not to vote, and such promises are not saved.
    if (now_us < unbound_from_us_) {
        obstacle_ = "this pgbalancer has just started";
        return;
    }
    // After a clean shutdown, wait for a leader to readmit this pgbalancer. Also start if another peer already counts
    // it as a voter: the readmission has then begun, and may need this pgbalancer's vote.
    bool wanted = false;
    for (int i = 0; i < static_cast<int>(kPeerPlaces); i++) {
        const Pulse &said = peers[i].said;
        wanted = wanted || (i != peers.self() && peers.is_alive(i, now_us) && said.cluster == record_.cluster &&
                            (said.leads || (said.voters & voter(peers.self())) != 0));
    }
    if (record_.left && !wanted && !record_.outlives) {
        obstacle_ = "this pgbalancer shut down cleanly, and is waiting for a pgbalancer that shut down later";
        return;
    }
    begin(record_, false, now_us);
}

void Enrolment::begin(MemberRecord record, bool founds, int64_t now_us) {
    const bool outlives = std::exchange(record.outlives, false);
    record.promise_us = promise_us_;
    record.left = record.left && !outlives;
    if (Status kept = parts_.outside.remember(record); !kept) {
        fail(kept.error(), now_us);
        return;
    }
    record_ = std::move(record);
    auto engine = parts_.outside.open_engine(record_.member, parts_.observer);
    if (!engine) {
        fail(engine.error(), now_us);
        return;
    }
    engine_ = std::move(*engine);
    engine_since_us_ = now_us;
    founder_ = -1;
    obstacle_.clear();
    Status status = founds ? engine_->found() : outlives ? engine_->outlive() : Ok{};
    if (status) {
        status = engine_->start();
    }
    if (!status) {
        fail(status.error(), now_us);
    }
}

void Enrolment::fail(const Error &why, int64_t now_us) {
    log_at(LogLevel::error, "could not save the watchdog state on this machine's disk: {}", why.message);
    obstacle_ = why.message;
    failed_us_ = now_us;
}

// Handles peers that belong to another cluster, or to none.
void Enrolment::look_for_others(int64_t now_us) {
    const PeerTable &peers = parts_.peers;
    const Voters voters = voters_among(engine_->members());
    const bool founded = parts_.accord.number("founded") != 0;
    bool led = engine_->role() == Consensus::Role::leader;
    for (int i = 0; i < static_cast<int>(kPeerPlaces); i++) {
        const PeerRecord &peer = peers[i];
        if (i == peers.self() || !peers.is_alive(i, now_us)) {
            continue;
        }
        if (peer.said.cluster.empty()) {
            // The peer has lost its identity and cannot vote. With two voters, it cannot have committed anything alone.
            if (voters == (voter(i) | voter(peers.self())) && !led && !record_.left &&
                now_us - std::max(peer.alive_since_us, engine_since_us_) >= kSurvivorUs) {
                log_at(LogLevel::notice,
                       "pgbalancer {} has lost its watchdog directory; continuing with this pgbalancer's state", i);
                outlive();
                return;
            }
            continue;
        }
        if (peer.said.cluster == record_.cluster) {
            led = led || peer.said.leads;
            continue;
        }
        const bool mine_ends = gives_way(
            {.founded = founded, .voters = voters, .priority = peers.own_config().priority, .number = peers.self()},
            {.founded = peer.said.founded, .voters = peer.said.voters, .priority = peer.config.priority, .number = i});
        if (mine_ends && voters == voter(peers.self())) {
            log_at(LogLevel::notice, "pgbalancer {} has also created a watchdog cluster; joining that cluster", i);
            parts_.outside.end(Surroundings::End::forget);
            return;
        }
        if (founded && peer.said.founded && strangers_.allow()) {
            log_at(LogLevel::error,
                   "pgbalancer {} ({}) belongs to another watchdog cluster ({}) than this pgbalancer ({}). Stop the "
                   "pgbalancer whose state you want to discard, remove the directory \"watchdog\" in its work_dir, and "
                   "start it again",
                   i, peer.config.hostname, peer.said.cluster, record_.cluster);
        }
    }
    if (voters == 0 && !led && now_us - engine_since_us_ > kJoinPatienceUs) {
        log_at(LogLevel::notice,
               "the watchdog cluster lost its leader while this pgbalancer was joining; starting over");
        parts_.outside.end(Surroundings::End::forget);
    }
}

void Enrolment::remember() {
    if (Status kept = parts_.outside.remember(record_); !kept) {
        log_at(LogLevel::error, "{}", kept.error().message);
    }
}

void Enrolment::note_left() {
    record_.left = true;
    remember();
}

void Enrolment::note_back() {
    record_.left = false;
    remember();
}

void Enrolment::outlive() {
    record_.outlives = true;
    remember();
    parts_.outside.end(Surroundings::End::anew);
}

} // namespace pgbalancer
