// member_policy.h: who founds a cluster, and which member comes, goes or is replaced next. Pure.
#pragma once

#include "watchdog/engine/consensus.h"
#include "watchdog/leases/lease_policy.h"

#include <cstdint>
#include <span>

namespace pgbalancer {

// ---- The first formation ----

// A peer that is there and belongs to no cluster yet.
struct Founder {
    bool there = false;
    int priority = 1;
    int chosen = -1; // whom it wants to found one
};
// Whom this one wants: the highest priority, then the lowest number; -1 as long as those that are there are no majority
// of the configured ones. Whoever is chosen by such a majority founds the cluster.
int choose_founder(Voters configured, const PerPeer<Founder> &peers);
bool is_chosen(int self, Voters configured, const PerPeer<Founder> &peers);

// Two clusters of one, each founded while the other was out of sight: whether this one gives way.
struct Founding {
    bool founded = false; // works already
    Voters voters = 0;
    int priority = 1;
    int number = -1;
};
bool gives_way(const Founding &own, const Founding &other);

// ---- Later ----

// As the leader knows the peers.
struct Presence {
    bool there = false;     // it belongs to this cluster, and was heard of just now
    uint64_t member = 0;    // its identity; 0 = not known
    bool leaving = false;   // it wants to stop in good order
    bool dismissed = false; // an operator has said that it will not come back
};

enum class MemberStep : uint8_t { none, add, retire, remove };
struct MemberChange {
    MemberStep step = MemberStep::none;
    uint64_t member = 0;
    Voters voters = 0; // afterwards
};
// One at a time. Who has lost his directory comes back with another identity; the one before can vote no more and goes
// first. Who stops in good order must not leave the others without a majority: together with him they still are one,
// and first let go of those that are lost. These are taken in again when they are back.
MemberChange next_change(int self, std::span<const Consensus::Member> members, const PerPeer<Presence> &peers);

Voters voters_among(std::span<const Consensus::Member> members);

// ---- A directory that was restored from an older copy ----

// A leader relies on what a member has acknowledged. A member that has lost such entries never catches up with that
// leader. It may have lost votes as well, so it must not vote, and joins anew under another identity.
class OldLogWatch {
  public:
    // With Consensus::useless_appends(), at every turn.
    void look(uint64_t useless, int64_t now_us);
    // Such messages have come for longer than a leader needs to find the end of a log that is merely behind.
    bool found() const;

  private:
    uint64_t useless_ = 0;
    int64_t counted_us_ = 0;
    int periods_ = 0; // with more of them; a burst after a pause is one
};

// Whether the others can replace this member's identity without its vote. `voters`: as the leader knows them.
// `current`: the other peers that are alive and know all that the leader knows, the leader among them.
bool can_join_anew(int self, Voters voters, Voters current);

} // namespace pgbalancer
