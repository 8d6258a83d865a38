#include "watchdog/leases/peer_table.h"

#include "common/random.h"

#include <algorithm>

namespace pgbalancer {

namespace {

// No peer makes a longer promise. A longer reported promise is cut to this length.
constexpr int64_t kLongestPromiseUs = 60'000'000;
constexpr uint64_t kRandomPart = (uint64_t{1} << 40) - 1;

} // namespace

uint64_t new_member(int peer) { return static_cast<uint64_t>(peer) + 1 + 256 * (random_u64() & kRandomPart); }

std::string member_address(uint64_t member) {
    return std::to_string(peer_of(member)) + "/" + std::to_string(member / 256);
}

PeerTable::PeerTable(const Config &config, uint64_t process, int64_t now_us)
    : self_(config.pgbalancer_node_id), process_(process), started_us_(now_us) {
    configure(config);
}

void PeerTable::configure(const Config &config) {
    silence_us_ = std::chrono::microseconds(config.wd_election_timeout).count() * 3 / 2;
    for (PeerRecord &peer : peers_) {
        peer.configured = false;
    }
    for (const PeerConfig &peer : config.peers) {
        at(peer.id).configured = true;
        at(peer.id).config = peer;
    }
}

Voters PeerTable::configured() const {
    Voters all = 0;
    for (int i = 0; i < static_cast<int>(kPeerPlaces); i++) {
        all |= (*this)[i].configured ? voter(i) : 0;
    }
    return all;
}

int64_t clock_ahead(int64_t theirs, int64_t ours, int64_t round_trip_us) {
    const int64_t least = theirs - ours;
    return least > 0 ? least : std::min<int64_t>(least + round_trip_us, 0);
}

void PeerTable::on_pulse(int number, Pulse pulse, int64_t now_us, int64_t wall_us) {
    PeerRecord &peer = at(number);
    if (!is_alive(number, now_us) || peer.said.process != pulse.process) {
        peer.alive_since_us = now_us;
    }
    peer.said = std::move(pulse);
    peer.heard_us = now_us;
    const int64_t answered = answered_us(number);
    if (answered > 0 && peer.said.wall_us > 0) {
        peer.clock_ahead_us = clock_ahead(peer.said.wall_us, wall_us, now_us - answered);
    }
    if (answered > 0 && peer.said.promise_us > 0) {
        const int64_t until = answered + trusted_us(std::min(peer.said.promise_us, kLongestPromiseUs));
        peer.bound_until_us = peer.bound_term == peer.said.term ? std::max(peer.bound_until_us, until) : until;
        peer.bound_term = peer.said.term;
        const int64_t ago = std::clamp(peer.said.released_us, -kLongestPromiseUs, now_us);
        peer.released_us = now_us - (ago > 0 ? trusted_us(ago) : ago + ago / 16);
    }
}

bool PeerTable::is_alive(int number, int64_t now_us) const {
    const PeerRecord &peer = (*this)[number];
    return number == self_ || (peer.alive_since_us != 0 && now_us - peer.heard_us < silence_us_);
}

Voters PeerTable::alive(int64_t now_us) const {
    Voters all = 0;
    for (int i = 0; i < static_cast<int>(kPeerPlaces); i++) {
        all |= is_alive(i, now_us) ? voter(i) : 0;
    }
    return all;
}

bool PeerTable::note_silence(int64_t now_us) {
    bool silent = false;
    for (int i = 0; i < static_cast<int>(kPeerPlaces); i++) {
        if (at(i).alive_since_us != 0 && !is_alive(i, now_us)) {
            at(i).alive_since_us = 0;
            silent = true;
        }
    }
    return silent;
}

int64_t PeerTable::answered_us(int number) const {
    const PeerRecord &peer = (*this)[number];
    const bool ours = peer.said.to_process == process_ && peer.said.echo_us >= started_us_;
    return ours && peer.said.echo_us <= peer.heard_us ? peer.said.echo_us : 0;
}

Freedom PeerTable::freedom_of(int number) const {
    const PeerRecord &peer = (*this)[number];
    const int64_t answered = answered_us(number);
    if (answered == 0 || peer.said.free_us < 0) {
        return {};
    }
    // The peer had been unbound for `free_us` when it sent the pulse, at some time between `answered` and `heard_us`.
    return {.from_us = peer.heard_us - trusted_us(std::min(peer.said.free_us, peer.heard_us)),
            .until_us = answered,
            .voters = peer.said.voters,
            .planned = peer.said.planned,
            .revision = peer.said.revision};
}

} // namespace pgbalancer
