// peer_heartbeat.h: the heartbeats that the watchdog processes exchange, and what this pgbalancer knows about its peers
// from them. Runs in the watchdog process.
#pragma once

#include "config/config.h"
#include "shm/shared_state.h"
#include "watchdog/mandate/leader_mandate.h"

#include <array>
#include <chrono>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

// ---- The message ----
//
// A PeerHeartbeat is the status message that a pgbalancer sends to each peer periodically, and at once after a change.
//
// Every heartbeat repeats the whole status, so a lost heartbeat does no harm. A promise or grant in a heartbeat counts
// from a time stamp of the receiver: the stamp of the latest heartbeat that the sender got from the receiver. So a
// delayed message is never taken for newer than it is, and no two clocks are compared.
//
// Versions differ during an upgrade, so a field never changes its meaning. A new field needs a value for "not sent"
// that is as safe as not having the field. Any other change needs a new kPeerProtocol.

struct PeerHeartbeat {
    // The sender.
    std::string version;  // of the program
    std::string cluster;  // the cluster that the sender belongs to; empty if none yet
    uint64_t member = 0;  // the sender's identity in that cluster
    uint64_t process = 0; // changes at each start, which invalidates the time stamps of the previous process
    int64_t sent_us = 0;  // by the sender's clock
    int64_t wall_us = 0;  // the sender's wall clock; 0 if not sent

    // The heartbeat that this heartbeat answers.
    uint64_t to_process = 0;
    int64_t echo_us = 0; // sent_us of the last heartbeat from the receiver; 0 = there was none

    // Leadership, as the sender sees it.
    bool leads = false;
    uint64_t term = 0;
    uint64_t leader = 0;     // identity; 0 = none
    bool upgrades = false;   // from a leader: it asks for promises of kUpgradeAbsenceUs
    int64_t promise_us = 0;  // to a leader: how long the sender abstains after the echoed heartbeat arrived
    int64_t released_us = 0; // time since the sender's last promise to another leader ended; negative if it still holds
    int64_t free_us = -1;    // how long the sender has been bound by no promise; negative if it is bound
    Voters voters = 0;       // the voters, as far as the sender knows; 0 if unknown
    Voters planned = 0;      // the voters after the planned change of members
    int64_t granted_us = 0;  // the receiver may write for kWriteMandateUs from this time stamp of its own; 0 = no grant

    // Acknowledgement of writes to clients; see commit_notice.h.
    bool speaks = false;
    int64_t silence_us = 0; // duration of the silence promised to the receiver; counted like promise_us
    Voters unable = 0;      // the peers that cannot write, according to the leader

    // The agreed state.
    bool founded = false;   // the cluster is operating: a majority of the configured peers has joined
    uint64_t revision = 0;  // the latest revision known to the sender
    uint64_t in_force = 0;  // the revision that the sender's instance has applied
    uint64_t complied = 0;  // the latest revision whose hold all of the sender's workers comply with
    std::string gap = {};   // see PeerView
    Progress progress = {}; // of the receiver, as the sender remembers it

    // The machine.
    bool witness = false;
    bool address = false; // the sender has, or may have, the virtual address
    bool unfit = false;   // the sender should not lead if another peer can
    bool no_disk = false; // the sender cannot write to its work_dir
    bool knows_synchronous_mode = false;
    bool knows_standby_cluster = false;
    bool leaving = false;           // the sender gives up its vote, to shut down cleanly or to upgrade
    int founder = -1;               // the peer that the sender wants to found a cluster; -1 = none
    std::array<uint64_t, 2> lost{}; // nodes that the sender's health process finds lost; `known`: nodes it lists
    std::array<uint64_t, 2> known{};
    int sees_primary = -1;      // 1 or 0, see NodeVotes; -1 if not sent
    Voters primary_seen_by = 0; // the peers that the sender hears, and that see a primary
    // The sender's position, with the fields that is_same_history() compares. The position advances as long as the
    // primary writes, so the log, which never shrinks, cannot carry it.
    AcceptedHistory history = {};
    // A line "LSN host:port" for each node with a NodeSnapshot::former_lsn. The receiver may use a line after the
    // leader has changed, so the leader's node numbers cannot name the nodes.
    std::string former_lsns = {};

    bool operator==(const PeerHeartbeat &) const = default;
    PeerPositions positions() const;
    std::string text() const;
    static std::optional<PeerHeartbeat> from_text(std::string_view text);
};

inline constexpr std::string_view kHeartbeatKind = "pulse";

// ---- The peers ----
//
// PeerTable holds what this pgbalancer knows about its peers, from their last heartbeats.
//
// Times are microseconds of CLOCK_MONOTONIC; the caller supplies the current time.

// Returns the peer number in a member identity. The lowest byte is that number plus one. The higher bits are random,
// and a peer chooses new ones when it has lost its directory.
constexpr int peer_of(uint64_t member) { // -1 if the identity belongs to no peer
    const int number = static_cast<int>(member % 256) - 1;
    return number < kPeerNumbers ? number : -1;
}
uint64_t new_member(int peer);
std::string member_address(uint64_t member);

struct PeerRecord {
    bool configured = false;
    PeerConfig config;
    bool connected = false;
    PeerHeartbeat reported;     // the peer's last heartbeat
    int64_t heard_us = 0;       // when that heartbeat arrived; 0 if none has arrived since the start
    int64_t alive_since_us = 0; // alive without a gap since this time; 0 if the peer is not alive
    int64_t clock_ahead_us = 0; // the peer's wall clock is at least this far ahead of ours; negative if it is behind
    int64_t bound_until_us = 0; // end of the peer's promise to this pgbalancer in `bound_term`
    uint64_t bound_term = 0;
    int64_t released_us = 0; // end of the peer's last promise to another leader, as reported in `bound_term`
};

// Returns how far a peer's clock is certainly ahead (positive) or certainly behind (negative); 0 if neither is certain.
// That clock showed `theirs` at some time within the last `round_trip_us`.
int64_t clock_ahead(int64_t theirs, int64_t ours, int64_t round_trip_us);

class PeerTable {
  public:
    PeerTable(const Config &config, uint64_t process, int64_t now_us);
    void configure(const Config &config);

    int self() const { return self_; }
    const PeerConfig &own_config() const { return peers_[self_].config; }
    const PeerRecord &operator[](int number) const { return peers_[number]; }
    const PerPeer<PeerRecord> &all() const { return peers_; }
    Voters configured() const;

    void on_connected(int number) { at(number).connected = true; }
    void on_lost(int number) { at(number).connected = false; }
    // Records a peer's heartbeat. A promise in the heartbeat counts only if the heartbeat echoes a time stamp of this
    // process.
    void on_heartbeat(int number, PeerHeartbeat heartbeat, int64_t now_us, int64_t wall_us);

    // Returns true if the peer has sent a heartbeat within the last 1.5 election timeouts.
    bool is_alive(int number, int64_t now_us) const;
    Voters alive(int64_t now_us) const; // includes this pgbalancer
    // Returns true if a peer has stopped being alive since the last call.
    bool expire_silent_peers(int64_t now_us);

    // Returns the time stamp of this process that the peer's last heartbeat echoed, or 0 if there is none.
    int64_t answered_us(int number) const;
    // Returns the period, by the local clock, in which the peer was certainly unbound according to its last heartbeat.
    UnboundPeriod unbound_period(int number) const;

  private:
    PeerRecord &at(int number) { return peers_[number]; }

    PerPeer<PeerRecord> peers_;
    int self_;
    uint64_t process_;
    int64_t started_us_;
    int64_t silence_us_;
};

// ---- Votes on lost nodes ----
//
// NodeVotes collects the nodes that this machine's health process finds lost. The watchdog process sends them to the
// other pgbalancers as its vote.
//
// A node is lost if it does not answer, or if it is starting up and has not been up for startup_grace.
//
// A pgbalancer sees the primary if the last primary is not lost, not a standby and not quarantined. Until it has had
// a primary, any such node counts. A failover needs a majority that does not see the primary.
//
// A peer that does not list the primary cannot check it. That peer abstains while a voter sees the primary, even if
// that voter is cut off from the leader. Otherwise the peer counts as not seeing the primary.

// A bit for each node number.
using NodeNumberSet = std::array<uint64_t, 2>;
constexpr bool contains(const NodeNumberSet &set, NodeNumber node) {
    const int bit = to_integer(node);
    return bit >= 0 && bit < 128 && (set[static_cast<size_t>(bit) / 64] >> (bit % 64) & 1) != 0;
}

// What a heartbeat says about the nodes. It names them by the leader's numbers, which all peers know.
class NodeVotes {
  public:
    struct Found {
        NodeNumberSet lost{};
        NodeNumberSet known{}; // the nodes in the configuration
        bool sees_primary = false;
        bool operator==(const Found &) const = default;
    };

    explicit NodeVotes(const SharedState &shared) : shared_(shared) {}
    void configure(std::chrono::microseconds startup_grace) { startup_grace_ = startup_grace; }

    Found update(int64_t now_us);
    // Returns the peer's vote. An older version sends none, so its vote is derived from the nodes that it finds lost.
    bool sees_primary(const PeerHeartbeat &peer) const;
    bool abstains(int peer, const PeerTable &peers, Voters voters, int64_t now_us) const;
    void add_positions(PeerHeartbeat &heartbeat) const; // sets `history`, and appends to `former_lsns`

  private:
    int primary_index() const; // of the current primary, or else of the last primary; -1 if neither is known
    bool lists_primary(const PeerHeartbeat &peer) const;

    const SharedState &shared_;
    Found found_; // by the last update()
    std::chrono::microseconds startup_grace_{0};
    std::vector<int64_t> unusable_since_us_; // by index in shared memory; 0 if the node is up
};

} // namespace pgbalancer
