#include "watchdog/mandate/peer_heartbeat.h"

#include "common/passwords.h"
#include "watchdog/transport/peer_protocol.h"

#include <algorithm>
#include <fmt/core.h>

namespace pgbalancer {

namespace {

// One list of fields serves both writing and reading, so that neither can miss a field.
template <class Each> void for_each_field(Each each, auto &heartbeat) {
    each("version", heartbeat.version);
    each("cluster", heartbeat.cluster);
    each("member", heartbeat.member);
    each("process", heartbeat.process);
    each("sent", heartbeat.sent_us);
    each("wall", heartbeat.wall_us);
    each("to_process", heartbeat.to_process);
    each("echo", heartbeat.echo_us);
    each("leads", heartbeat.leads);
    each("term", heartbeat.term);
    each("leader", heartbeat.leader);
    each("upgrades", heartbeat.upgrades);
    each("promise", heartbeat.promise_us);
    each("released", heartbeat.released_us);
    each("free", heartbeat.free_us);
    each("voters", heartbeat.voters);
    each("planned", heartbeat.planned);
    each("granted", heartbeat.granted_us);
    each("speaks", heartbeat.speaks);
    each("silence", heartbeat.silence_us);
    each("unable", heartbeat.unable);
    each("founded", heartbeat.founded);
    each("revision", heartbeat.revision);
    each("in_force", heartbeat.in_force);
    each("complied", heartbeat.complied);
    each("gap", heartbeat.gap);
    each("your_member", heartbeat.progress.member);
    each("your_revision", heartbeat.progress.revision);
    each("witness", heartbeat.witness);
    each("address", heartbeat.address);
    each("unfit", heartbeat.unfit);
    each("no_disk", heartbeat.no_disk);
    each("knows_synchronous_mode", heartbeat.knows_synchronous_mode);
    each("knows_standby_cluster", heartbeat.knows_standby_cluster);
    each("leaving", heartbeat.leaving);
    each("founder", heartbeat.founder);
    each("lost_0", heartbeat.lost[0]);
    each("lost_1", heartbeat.lost[1]);
    each("known_0", heartbeat.known[0]);
    each("known_1", heartbeat.known[1]);
    each("sees_primary", heartbeat.sees_primary);
    each("primary_seen_by", heartbeat.primary_seen_by);
    each("system_identifier", heartbeat.history.system_identifier);
    each("generation", heartbeat.history.generation);
    each("timeline", heartbeat.history.timeline);
    each("writer", heartbeat.history.writer);
    each("lsn", heartbeat.history.lsn);
    each("record_lsn", heartbeat.history.record_lsn);
    each("next_xid", heartbeat.history.next_xid);
    each("former_lsns", heartbeat.former_lsns);
}

// No peer makes a longer promise. A longer reported promise is cut to this length.
constexpr int64_t kMaxPromiseUs = 60'000'000;
constexpr uint64_t kRandomPart = (uint64_t{1} << 40) - 1;

} // namespace

// ---- The message ----

PeerPositions PeerHeartbeat::positions() const {
    PeerPositions positions{.history = history};
    static_assert(PeerPositions().standbys.size() == kMaxNodes);
    std::string_view lines = former_lsns;
    for (size_t i = 0; i < positions.standbys.size() && !lines.empty(); i++) {
        std::string_view line = take_until(lines, '\n');
        const auto lsn = number_or_zero<uint64_t>(take_until(line, ' '));
        positions.standbys[i] = {.address_key = SharedState::name_key(line), .former_lsn = lsn};
    }
    return positions;
}

std::string PeerHeartbeat::text() const {
    PeerMessageWriter writer(kHeartbeatKind);
    for_each_field([&writer](const char *name, const auto &value) { writer.put(name, value); }, *this);
    return writer.take();
}

std::optional<PeerHeartbeat> PeerHeartbeat::from_text(std::string_view text) {
    const PeerMessageReader reader(text);
    if (reader.kind() != kHeartbeatKind) {
        return std::nullopt;
    }
    PeerHeartbeat heartbeat;
    for_each_field([&reader](const char *name, auto &value) { reader.read(name, value); }, heartbeat);
    return heartbeat;
}

// ---- The peers ----

uint64_t new_member(int peer) { return static_cast<uint64_t>(peer) + 1 + 256 * (random_u64() & kRandomPart); }

std::string member_address(uint64_t member) { return fmt::format("{}/{}", peer_of(member), member / 256); }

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
    for (int i = 0; i < kPeerNumbers; i++) {
        all |= (*this)[i].configured ? voter(i) : 0;
    }
    return all;
}

int64_t clock_ahead(int64_t theirs, int64_t ours, int64_t round_trip_us) {
    const int64_t least = theirs - ours;
    return least > 0 ? least : std::min<int64_t>(least + round_trip_us, 0);
}

void PeerTable::on_heartbeat(int number, PeerHeartbeat heartbeat, int64_t now_us, int64_t wall_us) {
    PeerRecord &peer = at(number);
    if (!is_alive(number, now_us) || peer.reported.process != heartbeat.process) {
        peer.alive_since_us = now_us;
    }
    peer.reported = std::move(heartbeat);
    peer.heard_us = now_us;
    const int64_t answered = answered_us(number);
    if (answered > 0 && peer.reported.wall_us > 0) {
        peer.clock_ahead_us = clock_ahead(peer.reported.wall_us, wall_us, now_us - answered);
    }
    if (answered > 0 && peer.reported.promise_us > 0) {
        const int64_t until = answered + trusted_us(std::min(peer.reported.promise_us, kMaxPromiseUs));
        peer.bound_until_us = peer.bound_term == peer.reported.term ? std::max(peer.bound_until_us, until) : until;
        peer.bound_term = peer.reported.term;
        const int64_t ago = std::clamp(peer.reported.released_us, -kMaxPromiseUs, now_us);
        peer.released_us = now_us - (ago > 0 ? trusted_us(ago) : ago + ago / 16);
    }
}

bool PeerTable::is_alive(int number, int64_t now_us) const {
    const PeerRecord &peer = (*this)[number];
    return number == self_ || (peer.alive_since_us != 0 && now_us - peer.heard_us < silence_us_);
}

Voters PeerTable::alive(int64_t now_us) const {
    Voters all = 0;
    for (int i = 0; i < kPeerNumbers; i++) {
        all |= is_alive(i, now_us) ? voter(i) : 0;
    }
    return all;
}

bool PeerTable::expire_silent_peers(int64_t now_us) {
    bool silent = false;
    for (int i = 0; i < kPeerNumbers; i++) {
        if (at(i).alive_since_us != 0 && !is_alive(i, now_us)) {
            at(i).alive_since_us = 0;
            silent = true;
        }
    }
    return silent;
}

int64_t PeerTable::answered_us(int number) const {
    const PeerRecord &peer = (*this)[number];
    const bool ours = peer.reported.to_process == process_ && peer.reported.echo_us >= started_us_;
    return ours && peer.reported.echo_us <= peer.heard_us ? peer.reported.echo_us : 0;
}

UnboundPeriod PeerTable::unbound_period(int number) const {
    const PeerRecord &peer = (*this)[number];
    const int64_t answered = answered_us(number);
    if (answered == 0 || peer.reported.free_us < 0) {
        return {};
    }
    // The peer had been unbound for `free_us` when it sent the heartbeat, at some time between `answered` and
    // `heard_us`.
    return {.from_us = peer.heard_us - trusted_us(std::min(peer.reported.free_us, peer.heard_us)),
            .until_us = answered,
            .voters = peer.reported.voters,
            .planned = peer.reported.planned,
            .revision = peer.reported.revision};
}

// ---- Votes on lost nodes ----

NodeVotes::Found NodeVotes::update(int64_t now_us) {
    Found found;
    const int primary = primary_index();
    unusable_since_us_.resize(static_cast<size_t>(shared_.node_count()));
    for (int i = 0; i < shared_.node_count(); i++) {
        int64_t &unusable_since = unusable_since_us_[i];
        NodeObservation seen;
        NodeSnapshot node;
        const bool known = shared_.read_node(i, node) && node.status != NodeStatus::removed &&
                           names_node(node.leaders_number()) && node.leaders_number() < NodeNumber{128};
        if (!shared_.read_observation(i, seen)) {
            seen = {};
        }
        if (!known || (seen.outcome != CheckOutcome::starting && seen.outcome != CheckOutcome::failed)) {
            unusable_since = 0;
        } else if (unusable_since == 0) {
            unusable_since = now_us;
        }
        if (!known) {
            continue;
        }
        const size_t word = static_cast<size_t>(node.leaders_number()) / 64;
        const uint64_t bit = uint64_t{1} << (to_integer(node.leaders_number()) % 64);
        found.known[word] |= bit;
        const bool stuck = unusable_since != 0 && now_us - unusable_since >= startup_grace_.count();
        const bool is_lost = seen.outcome == CheckOutcome::failed || stuck;
        found.lost[word] |= is_lost ? bit : 0;
        const bool may_be_primary =
            (primary < 0 || i == primary) && node.role != NodeRole::standby && node.status != NodeStatus::quarantined;
        found.sees_primary = found.sees_primary || (may_be_primary && !is_lost);
    }
    found_ = found;
    return found;
}

bool NodeVotes::sees_primary(const PeerHeartbeat &peer) const {
    NodeSnapshot node;
    if (!shared_.read_node(primary_index(), node)) {
        return peer.sees_primary == 1;
    }
    // A peer that does not list the primary may take another server for it.
    const NodeNumber number = node.leaders_number();
    return contains(peer.known, number) &&
           (peer.sees_primary < 0 ? !contains(peer.lost, number) : peer.sees_primary == 1);
}

bool NodeVotes::abstains(int peer, const PeerTable &peers, Voters voters, int64_t now_us) const {
    const PeerHeartbeat &reported = peers[peer].reported;
    if (peer == peers.self() || lists_primary(reported) || sees_primary(reported)) {
        return false;
    }
    bool is_seen = found_.sees_primary;
    for (int i = 0; i < kPeerNumbers && !is_seen; i++) {
        const PeerRecord &other = peers[i];
        if (i != peers.self() && (voters & voter(i)) != 0) {
            const bool may_list = other.heard_us == 0 || lists_primary(other.reported);
            is_seen = peers.is_alive(i, now_us) ? sees_primary(other.reported)
                                                : may_list && (reported.primary_seen_by & voter(i)) != 0;
        }
    }
    return is_seen;
}

// Until this pgbalancer has had a primary, any of its nodes may be the primary.
bool NodeVotes::lists_primary(const PeerHeartbeat &peer) const {
    NodeSnapshot node;
    return shared_.read_node(primary_index(), node)
               ? contains(peer.known, node.leaders_number())
               : (found_.known[0] & ~peer.known[0]) == 0 && (found_.known[1] & ~peer.known[1]) == 0;
}

int NodeVotes::primary_index() const {
    return shared_.primary_node() >= 0 ? shared_.primary_node() : shared_.former_primary();
}

void NodeVotes::add_positions(PeerHeartbeat &heartbeat) const {
    heartbeat.history = shared_.accepted_history();
    const NodeNumber writer = heartbeat.history.writer;
    for (int i = 0; i < shared_.node_count(); i++) {
        NodeSnapshot node;
        if (!shared_.read_node(i, node) || node.status == NodeStatus::removed) {
            continue;
        }
        if (node.id == writer) {
            heartbeat.history.writer = node.leaders_number();
        } else if (node.former_lsn != 0) {
            heartbeat.former_lsns += fmt::format("{} {}:{}\n", node.former_lsn, node.hostname.view(), node.port);
        }
    }
}

} // namespace pgbalancer
