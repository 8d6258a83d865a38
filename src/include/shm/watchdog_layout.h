// watchdog_layout.h: the shared memory that describes the other pgbalancers, and the report that is made from it. Part
// of layout.h, whose conventions apply.
//
// Times are microseconds of CLOCK_MONOTONIC.
#pragma once

#include "common/node_number.h"
#include "shm/node_layout.h"
#include "shm/primitives.h"

#include <array>
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <limits>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

inline constexpr size_t kPeerSlots = 16; // peers are numbered 0 to 15

enum class WatchdogState : uint8_t {
    disabled, // use_watchdog is off
    joining,  // this instance has not found its peers yet, or does not know the agreed state yet
    isolated, // this instance cannot reach a majority
    standby,  // another instance is the leader
    leader,
};

enum class PeerState : uint8_t {
    none,    // no peer has this number
    unknown, // no message from the peer since this instance started
    alive,
    lost,
    stopped, // shut down cleanly, so the quorum is computed without it
};

// One pgbalancer of the cluster, as this instance sees it.
struct PeerView {
    PeerState state = PeerState::none;
    bool voter = false;
    bool witness = false; // the peer serves no clients
    bool address = false; // the peer has the virtual address
    bool no_disk = false; // the peer cannot write to its work_dir
    bool knows_synchronous_mode = false;
    bool knows_standby_cluster = false;
    int32_t priority = 0;
    uint16_t wd_port = 0;
    uint16_t pgbalancer_port = 0;
    int64_t heard_us = 0;       // time of the peer's last message; 0 = never
    uint64_t revision = 0;      // revision of the agreed state that the peer has applied
    int64_t clock_ahead_us = 0; // how far the peer's wall clock is ahead of this instance's; negative = behind
    FixedText<24> version;      // the peer's pgbalancer version; empty = not known
    FixedText<200> gap;         // agreed configuration that the peer has not applied, and why; empty = none
    FixedText<256> hostname;
};

struct WatchdogView {
    WatchdogState state = WatchdogState::disabled;
    bool quorum = false;         // this instance can reach a majority
    int32_t self = -1;           // this instance's number
    int32_t leader = -1;         // the leader's number; -1 = no leader is known
    uint64_t term = 0;           // the leader's term
    uint64_t revision = 0;       // revision of the agreed state that this instance knows
    int64_t since_us = 0;        // when this instance saw the leader take over, or lost its leader; 0 = not known
    FixedText<400> reason;       // why there is no leader; empty if there is one
    FixedText<600> refused_peer; // which peer is refused or refuses this instance, and why; empty = none
    FixedText<200> hindrance;    // why this instance cannot follow a leader, or empty; also shown as `refused_peer`
    std::array<PeerView, kPeerSlots> peers{};
};

// A peer's votes, one bit per node number: the nodes that its health process finds lost, and all that it lists.
struct PeerVotesShm {
    std::array<std::atomic<uint64_t>, 2> lost{};
    std::array<std::atomic<uint64_t>, 2> known{};
    std::atomic<bool> sees_primary{false}; // see NodeVotes
    std::atomic<bool> abstains{false};     // the peer does not list the primary, and another peer sees it
    std::atomic<int64_t> heard_us{0};      // when the peer last reported; 0 = its votes do not count now

    bool counts() const { return heard_us.load(std::memory_order_acquire) != 0; }
    bool lists(NodeNumber node) const { return has(known, node); }
    bool reaches(NodeNumber node) const { return counts() && lists(node) && !has(lost, node); }

  private:
    static bool has(const std::array<std::atomic<uint64_t>, 2> &nodes, NodeNumber node) {
        const auto word = static_cast<size_t>(node) / 64;
        return word < nodes.size() && (nodes[word].load(std::memory_order_acquire) >> (to_integer(node) % 64) & 1) != 0;
    }
};

inline constexpr int64_t kForEver = std::numeric_limits<int64_t>::max();

// For read_your_writes = global: when this instance and its peers may acknowledge changes
// (watchdog/mandate/commit_notice.h).
struct alignas(kCacheLineBytes) CommitNoticeShm {
    // Workers may acknowledge changes until this time, because until then all peers assume a write at every moment.
    std::atomic<int64_t> may_acknowledge_until_us{0};
    // No other pgbalancer has acknowledged a change between these two times. Read `quiet_until_us` first.
    std::atomic<int64_t> quiet_since_us{0};
    std::atomic<int64_t> quiet_until_us{0};
    // Written by workers: when a worker last had a change to acknowledge, or expected one soon.
    alignas(kCacheLineBytes) std::atomic<int64_t> wanted_us{std::numeric_limits<int64_t>::min() / 2};
};

// The WAL positions that a peer has reported in one heartbeat.
struct PeerPositions {
    struct Standby {
        uint64_t address_key = 0; // SharedState::name_key() of "host:port"; 0 = the entry is unused
        uint64_t former_lsn = 0;  // see NodeSnapshot
    };
    AcceptedHistory history = {};
    std::array<Standby, 128> standbys{};
};

// Written by the watchdog process, unless a member's comment names another writer.
struct alignas(kCacheLineBytes) WatchdogShm {
    // Until this time this instance is the leader, and no peer can become one; 0 = it is not the leader. Compare with
    // the clock immediately before acting as the leader.
    std::atomic<int64_t> leads_until_us{0};
    // Writes are allowed only before this time, because afterwards a peer may promote another node without this
    // instance knowing. kForEver = there are no peers. With use_watchdog, the supervisor starts the value at 0.
    // A right that is withdrawn ends at the time of its withdrawal, never earlier.
    std::atomic<int64_t> writes_until_us{kForEver};
    // This instance can reach a majority of the pgbalancers, or could half a second ago.
    std::atomic<bool> majority{false};
    // From this time on, no other machine can have the virtual address, as long as this instance is the leader.
    // kForEver = not known yet.
    std::atomic<int64_t> address_free_us{kForEver};
    // Written by the supervisor: this machine has the virtual address.
    std::atomic<bool> address_here{false};
    // Written by the supervisor: the kernel may have the virtual address, even if `address_here` is false. It is set
    // before the supervisor's last check of the mandate, so the watchdog process sees it after ending the mandate.
    std::atomic<bool> address_possible{false};
    // Written by the supervisor: this instance is a witness, is shutting down, cannot set the virtual address, or is
    // cut off. It then hands leadership to a fit peer, and does not stand for election against one. If all instances
    // are unfit, any of them may lead.
    std::atomic<bool> unfit_to_lead{false};
    // Written by the supervisor, regularly: the current time. A supervisor that hangs (on an unresponsive disk, for
    // example) can neither keep the virtual address nor start an operation, so is_unfit() checks this time.
    std::atomic<int64_t> supervisor_seen_us{0};
    // None of `trusted_servers` answers this machine. Written by the process that checks them.
    std::atomic<bool> cut_off{false};
    // The revision of the agreed state whose hold every serving peer complies with.
    std::atomic<uint64_t> complied_revision{0};
    // Written by the supervisor: the revision whose hold an operation waits for; 0 = none.
    std::atomic<uint64_t> hold_revision{0};
    // Written by the supervisor: a peer that does not comply with that hold loses its right to write, and is then no
    // longer waited for. If false, a reachable peer may finish the work that it has begun.
    std::atomic<bool> hold_is_final{false};
    // Written by the supervisor: an upgrade is about to replace the watchdog process.
    std::atomic<bool> upgrades{false};
    // This pgbalancer follows a leader that would lose its majority, and so the virtual address, in its absence.
    std::atomic<bool> is_vote_needed{false};
    // Written by the supervisor: before an upgrade, this follower gives up its vote, as in a clean shutdown.
    std::atomic<bool> gives_up_vote{false};
    // Written by the supervisor after an upgrade, and cleared by the first watchdog process: the term in which the
    // former program led, or 0 if it did not lead. Negative without an upgrade.
    std::atomic<int64_t> upgraded_in_term{-1};
    // Written by the supervisor: this instance's own PeerView::gap.
    SeqlockShm<FixedText<200>> gap;
    // Written by the supervisor: counts its changes of the files of API users and keys.
    std::atomic<uint64_t> credential_changes{0};
    // Written by the supervisor: the pgbalancers have different API users or keys.
    std::atomic<bool> credentials_differ{false};
    CommitNoticeShm commit_notice;
    std::array<PeerVotesShm, kPeerSlots> votes;
    // Each peer's last positions, also after the peer has failed.
    std::array<DoubleSeqlockShm<PeerPositions>, kPeerSlots> positions;
    DoubleSeqlockShm<WatchdogView> view;

    // Returns the time until which a server may be promoted under the latest hold; 0 = not now. Check it immediately
    // before promoting: if the mandate ended and was regained, all peers must comply again. The writer then changes
    // `complied_revision` before `leads_until_us`, so this function reads them in the opposite order.
    int64_t promotes_until_us() const {
        const int64_t until_us = leads_until_us.load(std::memory_order_acquire);
        return complied_revision.load(std::memory_order_acquire) >= hold_revision.load(std::memory_order_acquire)
                   ? until_us
                   : 0;
    }

    bool may_have_address() const { return address_possible || address_here; }

    bool is_unfit(int64_t now_us) const {
        constexpr int64_t kSupervisorStallUs = 1'500'000;
        return unfit_to_lead || (supervisor_seen_us != 0 && now_us - supervisor_seen_us > kSupervisorStallUs);
    }
};

// ---- The report ----
// A snapshot, with display texts, of what this instance knows about the other pgbalancers. All code
// that shows the watchdog's state uses it. It reads only shared memory.

class SharedState;

struct PeerReport {
    int number = 0;
    std::string_view status = {}; // LEADER, STANDBY, JOINING, LOST, SHUTDOWN or UNKNOWN
    PeerView view;
    int64_t silent_us = -1;                  // time since the peer's last message; -1 = there was none
    std::vector<NodeNumber> lost_nodes = {}; // numbers of the nodes that the peer cannot reach
    bool leads() const { return status == "LEADER"; }
    bool alive() const { return view.state == PeerState::alive; }
};

struct WatchdogReport {
    WatchdogState state = WatchdogState::disabled;
    std::string_view state_name = {}; // DISABLED, JOINING, ISOLATED, STANDBY or LEADER
    std::string reason = {};          // why there is no leader; empty if there is one, or no watchdog
    std::string refused_peer = {};    // as WatchdogView::refused_peer
    std::string hindrance = {};       // as WatchdogView::hindrance
    bool quorum = false;
    int self = -1;
    const PeerReport *leader() const;
    uint64_t term = 0;
    uint64_t revision = 0;
    int64_t since_us = 0;                // WatchdogView::since_us, converted to the wall clock; 0 = not known
    bool writes = true;                  // this instance accepts writes
    int64_t refuses_writes_since_us = 0; // wall clock; 0 = writes are accepted, or have never been accepted
    bool address_here = false;
    std::vector<PeerReport> peers = {};

    bool enabled() const { return state != WatchdogState::disabled; }
    int64_t alive() const;
    // Whether this instance cannot reach a majority of the pgbalancers.
    bool cut_off() const { return enabled() && state != WatchdogState::joining && !quorum; }
};

// `enabled` is use_watchdog. The state is JOINING if the watchdog process has not started yet or no longer responds.
WatchdogReport read_watchdog(const SharedState &shared, bool enabled);
// Returns only WatchdogReport::writes, without building a report.
bool accepts_writes(const SharedState &shared);

} // namespace pgbalancer
