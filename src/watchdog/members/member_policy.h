// member_policy.h: decides which peer founds a cluster, and which member is added, removed or replaced next. Pure.
#pragma once

#include "watchdog/engine/consensus.h"
#include "watchdog/leases/lease_policy.h"

#include <cstdint>
#include <span>

namespace pgbalancer {

// ---- Founding a cluster ----

// A peer that is reachable and belongs to no cluster yet.
struct Founder {
    bool there = false;
    int priority = 1;
    int chosen = -1; // the peer that this peer wants as founder
};
// Returns the preferred founder: highest priority, then lowest number. Returns -1 while the reachable peers are no
// majority of the configured peers. The peer that such a majority chooses founds the cluster.
int choose_founder(Voters configured, const PerPeer<Founder> &peers);
bool is_chosen(int self, Voters configured, const PerPeer<Founder> &peers);

// Two peers that could not reach each other may each have founded a cluster. gives_way() decides if `own` is given up.
struct Founding {
    bool founded = false; // the cluster is already operating
    Voters voters = 0;
    int priority = 1;
    int number = -1;
};
bool gives_way(const Founding &own, const Founding &other);

// ---- Changes of members ----

// The leader's view of a peer.
struct Presence {
    bool there = false;     // the peer belongs to this cluster, and has sent a pulse recently
    uint64_t member = 0;    // the peer's identity; 0 if unknown
    bool leaving = false;   // the peer wants to shut down cleanly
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
MemberChange next_change(int self, std::span<const Consensus::Member> members, const PerPeer<Presence> &peers);

Voters voters_among(std::span<const Consensus::Member> members);

// ---- A directory that was restored from an older copy ----

// Detects that this member's log is an old copy. A leader relies on the entries that a member has acknowledged, so a
// member that lost them never catches up. It may have lost votes too, so it must not vote, and joins as a new member.
class OldLogWatch {
  public:
    // Call at every turn with Consensus::useless_appends().
    void look(uint64_t useless, int64_t now_us);
    // Returns true if useless appends have lasted longer than a leader needs to find the end of a log that just lags.
    bool found() const;

  private:
    uint64_t useless_ = 0;
    int64_t counted_us_ = 0;
    int periods_ = 0; // periods with new useless appends; a burst after a pause counts as one
};

// Returns true if the others can replace this member's identity without its vote. `voters` is the leader's view.
// `current` holds the other peers that are alive and as up to date as the leader, including the leader.
bool can_join_anew(int self, Voters voters, Voters current);

} // namespace pgbalancer
