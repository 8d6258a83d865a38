// membership.h: which pgbalancers belong to the watchdog cluster. PeerJoin makes this pgbalancer a member, and on the
// leader MembershipManager adds and removes the others. Runs in the watchdog process.
#pragma once

#include "common/log.h"
#include "common/peer_messages.h"
#include "common/result.h"
#include "ipc/control_channel.h"
#include "watchdog/consensus/consensus.h"
#include "watchdog/mandate/leader_mandate.h"
#include "watchdog/mandate/peer_heartbeat.h"
#include "watchdog/members/agreed_state.h"

#include <cstddef>
#include <cstdint>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>

namespace pgbalancer {

// ---- The record on disk ----
//
// A MemberRecord is this pgbalancer's cluster membership, as saved in work_dir/watchdog/member. Pure.

struct MemberRecord {
    std::string cluster;          // empty if this pgbalancer belongs to no cluster yet
    uint64_t member = 0;          // this pgbalancer's identity in the cluster
    bool left = false;            // this pgbalancer shut down cleanly, and does not vote until it is readmitted
    bool continues_alone = false; // the other members will never return: continue without them at the next start
    int64_t promise_us = 0; // how long the saving process's promises to a leader last; the next start waits this long

    bool operator==(const MemberRecord &) const = default;
    std::string text() const;
    // Returns nullopt if the text is damaged, or comes from a release with an incompatible format.
    static std::optional<MemberRecord> from_text(std::string_view text);
};

// ---- The process's environment ----
//
// Environment is the watchdog's interface to the clock, the disk, the engine and the supervisor. The process implements
// it in watchdog.cpp; tests use their own implementation with simulated time.

class Environment {
  public:
    virtual int64_t now_us() const = 0; // CLOCK_MONOTONIC
    virtual int64_t wall_us() const = 0;

    // Called once per process. The returned engine is not started yet.
    virtual Result<std::unique_ptr<Consensus>> open_engine(uint64_t member, Consensus::Observer &observer) = 0;

    virtual Status save_member(const MemberRecord &record) = 0;
    // Saves the current agreed state, for use after a restart in which no peer can be reached. The engine's log has
    // it too. So this call does not wait for the disk, and a power failure may leave an older or invalid text.
    virtual Status save_agreed(std::string_view text) = 0;
    // Records, outside the watchdog directory, that this pgbalancer has been a member of an operating cluster.
    virtual Status save_joined() = 0;

    // Sends a message to the supervisor. Returns false if the supervisor cannot take it now.
    virtual bool send_to_supervisor(ControlType type, std::span<const std::byte> body,
                                    std::optional<std::string_view> text) = 0;
    template <class Body>
    bool send_body(ControlType type, const Body &body, std::optional<std::string_view> text = std::nullopt) {
        return send_to_supervisor(type, std::as_bytes(std::span(&body, 1)), text);
    }

    // end() makes the process exit after this turn, cleanly (`normal`) or to be restarted (`restart`). `reset` is like
    // `restart`, but also deletes this pgbalancer's saved state of the cluster.
    enum class Exit : uint8_t { normal, restart, reset };
    virtual void end(Exit how) = 0;

    // Wakes the workers, which may be waiting for permission to acknowledge writes.
    virtual void wake_workers() {}

  protected:
    ~Environment() = default;
};

// ---- Founding a cluster ----

// A peer that is reachable and belongs to no cluster yet.
struct FounderCandidate {
    bool present = false;
    int priority = 1;
    int chosen = -1; // the peer that this peer wants as founder
};
// Returns the preferred founder: highest priority, then lowest number. Returns -1 while the reachable peers are no
// majority of the configured peers. The peer that such a majority chooses founds the cluster.
int choose_founder(Voters configured, const PerPeer<FounderCandidate> &peers);
bool is_chosen(int self, Voters configured, const PerPeer<FounderCandidate> &peers);

// Two peers that could not reach each other may each have founded a cluster. yields_to() decides if `own` is given up.
struct ClusterFounding {
    bool founded = false; // the cluster is already operating
    Voters voters = 0;
    int priority = 1;
    int number = -1;
};
bool yields_to(const ClusterFounding &own, const ClusterFounding &other);

// Two operating clusters exist if a majority lost its disks while the rest was cut off. is_outranked() decides if a
// member of `own` stops acting, when it hears the leader of `other`. Of two leaders, at least one stops.
struct ClusterClaim {
    std::string_view name;
    Voters voters = 0;
    bool led = true;
};
// `present` holds the peers that are alive and belong to `own`.
bool is_outranked(const ClusterClaim &own, const ClusterClaim &other, Voters present);

// ---- Changes of members ----

// The leader's view of a peer.
struct PeerStatus {
    bool present = false;   // the peer belongs to this cluster, and has sent a heartbeat recently
    uint64_t member = 0;    // the peer's identity; 0 if unknown
    bool leaving = false;   // the peer gives up its vote
    bool dismissed = false; // an operator has declared that the peer will not return
};

enum class MemberStep : uint8_t { none, add, retire, remove };
struct MemberChange {
    MemberStep step = MemberStep::none;
    uint64_t member = 0;
    Voters voters = 0; // the voters after the change
};
// Returns the next change; members change one at a time. A peer that lost its directory returns with a new identity,
// and its old identity, which cannot vote, is removed first. A clean shutdown must not leave the others without a
// majority, so lost members are removed while the leaving peer still votes. They are added again when they return.
MemberChange next_change(int self, std::span<const Consensus::Member> members, const PerPeer<PeerStatus> &peers);

Voters voters_among(std::span<const Consensus::Member> members);

// ---- Members that joined during an absence ----
//
// In a site, the list of members is itself part of the agreed state, which only the leader sends. A member that was
// down may lack the leader's address. So every member sends its list to a peer that has an older revision. Pure.

inline constexpr std::string_view kContactsKind = "contacts";

// Returns an empty string outside a site: the members of a hand-written group may know each other by different names.
std::string contacts_message(const Config &config);
// Returns `config` with the other members' addresses from that message, or nullopt if it has them already.
std::optional<Config> with_contacts(const Config &config, const PeerMessageReader &message);

// ---- A directory that was restored from an older copy ----

// Detects that this member's log is an old copy. A leader relies on the entries that a member has acknowledged, so a
// member that lost them never catches up. It may have lost votes too, so it must not vote, and joins as a new member.
class StaleLogDetector {
  public:
    // Call at every turn with Consensus::useless_appends().
    void update(uint64_t useless, int64_t now_us);
    // Returns true if useless appends have lasted longer than a leader needs to find the end of a log that just lags.
    bool found() const;

  private:
    uint64_t useless_ = 0;
    int64_t counted_us_ = 0;
    int periods_ = 0; // periods with new useless appends; a burst after a pause counts as one
};

// Updates `progress` with a peer's heartbeat `now`, which follows `before`.
void note_progress(Progress &progress, const PeerHeartbeat &before, const PeerHeartbeat &now);

// Returns true if the others can replace this member's identity without its vote. `voters` is the leader's view.
// `current` holds the other peers that are alive and as up to date as the leader, including the leader.
bool can_rejoin(int self, Voters voters, Voters current);

// ---- Joining ----
//
// PeerJoin makes this pgbalancer found, join or rejoin a cluster, and starts its consensus engine.
//
// The watchdog directory records the cluster. If the directory is empty, this pgbalancer joins the cluster of a leader
// that it reaches. If no peer knows a cluster, a majority of the configured peers chooses a founder. A cluster starts
// operating (`founded` in the agreed state) when a majority of the configured peers votes in it. Each peer belongs to
// one cluster, so two clusters never operate at once. A cluster that is not yet operating gives way to a better one.
//
// If a member's watchdog directory is deleted, its cluster may still operate among the peers that it cannot reach. So a
// former member (Environment::save_joined()) chooses a founder only when it reaches all peers. So does a machine that
// `pgbalancer join` has added. If a member's whole work_dir is lost, a second cluster can arise; is_outranked() then
// stops one of the two.

class PeerJoin {
  public:
    struct Parts {
        Environment &environment;
        Consensus::Observer &observer;
        const PeerTable &peers;
        const ProposalQueue &proposal_queue;
    };
    // `promise_us` is the duration of the longest promise that this process will make.
    PeerJoin(const Parts &parts, const std::optional<MemberRecord> &record, bool has_joined, int64_t promise_us);

    // The record on disk is unreadable. This pgbalancer then founds no cluster, and gives up its directory only for a
    // leader, which has all agreed state.
    void keep_directory() { keeps_directory_ = true; }
    // Delays the engine's start until the running peers have had time to connect.
    void await_peers() { awaits_peers_ = true; }
    // After an upgrade, the engine starts at once, and abstains instead. `led_term` is 0 unless the former program led.
    void follow_upgrade(uint64_t led_term) { upgraded_in_term_ = led_term; }
    void turn(int64_t now_us);

    Consensus *engine() const { return engine_.get(); } // null until the engine has been opened
    // Returns the time at which all promises of an earlier process have ended.
    int64_t unbound_from_us() const { return unbound_from_us_; }
    const std::string &cluster() const { return record_.cluster; }
    uint64_t member() const { return engine_ ? record_.member : 0; }
    uint64_t recorded_member() const { return record_.member; } // known before the engine has been opened
    bool has_left() const { return record_.left; }
    // Returns true if continue_alone() would have an effect.
    bool can_continue_alone() const { return engine_ || record_.left || awaits_missing_; }
    // Returns the leader of another cluster because of which this pgbalancer must neither lead nor write, or -1.
    int rival() const { return rival_; }
    int founder() const { return founder_; } // the peer that this pgbalancer wants as founder; -1 = none
    // Returns a message that explains why this pgbalancer does not take part yet, or an empty string if it does.
    const std::string &obstacle() const { return obstacle_; }

    // The engine could not be started on this disk; obstacle() says why.
    bool has_failed() const { return failed_us_ != 0; }

    // Records on disk that this pgbalancer no longer votes and is shutting down, or that the leader has readmitted it.
    void set_left(bool left);
    // Records on disk that the cluster is operating. Only the first call has an effect.
    void set_joined();
    // Continues without the missing peers, which are lost permanently. A member restarts the process for that.
    void continue_alone();

  private:
    void await_leader(int64_t now_us);
    void form(int64_t now_us);
    void resume(int64_t now_us);
    void begin(MemberRecord record, bool founds, int64_t now_us);
    void fail(const Error &why, int64_t now_us);
    void found(int64_t now_us);
    void check_other_clusters(int64_t now_us);
    void check_rivals(int64_t now_us);
    void save_member();

    Parts parts_;
    MemberRecord record_;
    bool has_joined_;             // see Environment::save_joined()
    bool awaits_missing_ = false; // only `has_joined_` keeps this pgbalancer from choosing a founder
    bool awaits_peers_ = false;
    bool keeps_directory_ = false;
    std::optional<uint64_t> upgraded_in_term_;
    int rival_ = -1;
    std::string rival_cluster_;
    int64_t started_us_;
    int64_t unbound_from_us_;
    int64_t promise_us_;
    std::unique_ptr<Consensus> engine_;
    int64_t engine_since_us_ = 0;
    int64_t failed_us_ = 0; // 0 if starting the engine has not failed
    int founder_ = -1;
    int64_t chosen_us_ = 0;
    std::string obstacle_;
    LogThrottle other_cluster_log_{60'000};
};

// ---- Managing the members ----
//
// On the leader, MembershipManager admits new peers, retires leaving peers, and marks the cluster as founded.
//
// Before the voters change, the new set is published (`voters` in the agreed state), and a majority of the current
// voters must have received it. leader_mandate.h explains why.

class MembershipManager {
  public:
    MembershipManager(const PeerTable &peers, const ProposalQueue &proposal_queue)
        : peers_(peers), proposal_queue_(proposal_queue) {}

    // Call at every turn while this pgbalancer leads and has applied all earlier commands.
    void turn(Consensus &engine, const std::string &cluster, int64_t now_us);
    void dismiss(int peer) { dismissed_ |= voter(peer); }
    bool is_busy() const { return busy_; }

  private:
    PerPeer<PeerStatus> peer_statuses(const std::string &cluster, int64_t now_us) const;
    bool is_announced(std::span<const Consensus::Member> members, const PerPeer<PeerStatus> &peers) const;
    void propose(Consensus &engine, const std::string &name, uint64_t value, int64_t now_us);
    Consensus::Done done(int64_t now_us);

    const PeerTable &peers_;
    const ProposalQueue &proposal_queue_;
    Voters dismissed_ = 0;
    bool busy_ = false;
    int64_t not_before_us_ = 0;
};

} // namespace pgbalancer
