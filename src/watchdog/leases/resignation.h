// resignation.h: hands leadership over cleanly. The virtual address is released first, so that the successor can take
// it at once. Runs in the watchdog process.
#pragma once

#include "watchdog/agreed/accord.h"
#include "watchdog/leases/resignation_policy.h"

#include <functional>
#include <optional>
#include <string>

namespace pgbalancer {

class Resignation {
  public:
    struct View {
        int self;
        Voters voters;
        PerPeer<LeadContender> peers;
        bool needs_consensus;
        int64_t confirm_us;
        bool operation; // a running operation depends on this leader's lease
        bool recovery;  // a recovery is running, which another leader would have to start again
        bool address_here;
        int64_t lease_until_us; // the latest end of the lease that may have been relied on
        int64_t now_us;
    };
    // Requests a handover, which starts once no operation depends on the lease, or after kOperationPatienceUs. A
    // negative `successor` picks the best peer. Returns false if the successor is not able to lead, or if a handover is
    // already in progress.
    bool request(int successor, const View &view);
    // Call at every turn while this pgbalancer leads. `member_of` returns a peer's member identity.
    void turn(Consensus &engine, const View &view, const std::function<uint64_t(int)> &member_of);
    void end();

    // Returns true once the leader has given up its lease for a handover.
    bool resigns() const { return resigned_us_ != 0; }

  private:
    struct Request {
        int successor;
        int64_t at_us;
    };
    void resign(Successor successor, const View &view);

    std::optional<Request> request_;
    Successor wanted_;        // the successor for which there is currently a reason
    int64_t since_us_ = 0;    // the reason has held without a gap since this time
    int64_t resigned_us_ = 0; // 0 if the leader has not resigned
    int64_t lease_until_us_ = 0;
    bool asked_ = false; // the engine has been asked to transfer leadership
    int64_t calm_us_ = 30'000'000;
};

} // namespace pgbalancer
