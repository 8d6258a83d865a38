// lead.h: the leader's bookkeeping: until when the peers' promises hold, which peers may write, and whether all peers
// have applied the agreed state. The rules are in lease_policy.h. Runs in the watchdog process.
#pragma once

#include "watchdog/leases/peer_table.h"

namespace pgbalancer {

// How far an instance has applied the agreed state; the fields are those of Pulse.
struct Following {
    uint64_t in_force = 0;
    uint64_t complied = 0;
};

class Lead {
  public:
    void begin(uint64_t term, int64_t now_us);
    void end() { *this = Lead(); }

    bool begun() const { return term_ != 0; }
    uint64_t term() const { return term_; }
    int64_t elected_us() const { return elected_us_; }

    // Extends the lease with new promises. `own_us` is the end of the leader's promise to itself. Returns false if the
    // lease had expired meanwhile; conclusions from before the gap are then invalid.
    bool renew(Voters voters, const PeerTable &peers, int64_t own_us, int64_t now_us);
    int64_t until_us() const { return until_us_; }
    bool holds(int64_t now_us) const { return now_us < until_us_; }

    // Grants a peer (or the leader itself) the right to write if it has applied `revision` and complies with `hold`.
    // `stamp_us` is the time stamp of the peer's pulse. `hold` is the revision of a hold on writes, or 0 for none.
    void consider(int peer, const Following &peer_is, int64_t stamp_us, uint64_t revision, uint64_t hold,
                  int64_t now_us);
    // Returns the peer's latest time stamp from which it may write for kWriteLeaseUs, or 0 if there is none.
    int64_t granted(int peer) const { return grants_[static_cast<size_t>(peer)].stamp_us; }

    // Returns true if the peer was up to date with the agreed state within the last kWriteLeaseUs.
    bool follows(int peer, int64_t now_us) const {
        return now_us < grants_[static_cast<size_t>(peer)].given_us + kWriteLeaseUs;
    }
    // Returns the peers that cannot write, not counting `self`.
    Voters unable(int self, int64_t now_us) const;

    // Returns true if every peer that may write has applied this revision. With `held`, all its workers must also
    // comply with the revision's hold. Witnesses serve no clients and are ignored.
    bool is_settled(uint64_t revision, bool held, const PeerTable &peers, const Following &own, int64_t now_us) const;

  private:
    struct Grant {
        int64_t stamp_us = 0;
        int64_t given_us = 0; // by the leader's clock
    };

    uint64_t term_ = 0; // 0 if this pgbalancer is not the leader
    int64_t elected_us_ = 0;
    int64_t until_us_ = 0;
    int64_t since_us_ = 0; // the lease has had no gap since this time
    PerPeer<Grant> grants_{};
};

} // namespace pgbalancer
