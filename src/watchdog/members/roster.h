// roster.h: the leader's management of members: admits new peers, retires leaving peers, and marks the cluster as
// founded. Runs in the watchdog process.
//
// Before the voters change, the new set is published (`voters` in the agreed state), and a majority of the current
// voters must have received it. lease_policy.h explains why.
#pragma once

#include "watchdog/agreed/accord.h"
#include "watchdog/leases/peer_table.h"
#include "watchdog/members/member_policy.h"

namespace pgbalancer {

class Roster {
  public:
    Roster(const PeerTable &peers, const Accord &accord) : peers_(peers), accord_(accord) {}

    // Call at every turn while this pgbalancer leads and has applied all earlier commands.
    void turn(Consensus &engine, const std::string &cluster, int64_t now_us);
    void dismiss(int peer) { dismissed_ |= voter(peer); }
    bool is_busy() const { return busy_; }

  private:
    PerPeer<Presence> presences(const std::string &cluster, int64_t now_us) const;
    bool is_announced(std::span<const Consensus::Member> members, const PerPeer<Presence> &peers) const;
    void propose(Consensus &engine, const std::string &name, uint64_t value, int64_t now_us);
    Consensus::Done done(int64_t now_us);

    const PeerTable &peers_;
    const Accord &accord_;
    Voters dismissed_ = 0;
    bool busy_ = false;
    int64_t not_before_us_ = 0;
};

} // namespace pgbalancer
