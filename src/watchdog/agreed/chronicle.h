// chronicle.h: logs the state of the other pgbalancers: which one leads, which are lost, and why there is no leader.
//
// A state that keeps changing is logged only every ten seconds, with its value at that time.
#pragma once

#include "shm/watchdog_layout.h"

#include <array>
#include <string>
#include <string_view>

namespace pgbalancer {

class Chronicle {
  public:
    // `obstacle` says why this pgbalancer knows no leader; it is empty if there is a leader.
    void tell(const WatchdogView &view, std::string_view obstacle, int64_t now_us);

  private:
    struct Subject {
        bool is_due(int64_t now_us); // true if a line may be logged now; counts that line
        int64_t spent_until_us = 0;  // rate limit: each line costs one interval, and a short burst is allowed
    };

    void tell_peer(const WatchdogView &view, size_t number, int64_t now_us);
    void tell_clock(const PeerView &peer, size_t number);

    std::array<PeerState, kPeerPlaces> peers_{}; // the states last logged
    std::array<Subject, kPeerPlaces> peer_subjects_;
    std::array<bool, kPeerPlaces> clock_told_{}; // a warning about the peer's clock has been logged
    int32_t leader_ = -1;
    uint64_t term_ = 0;
    std::string obstacle_;
    int64_t leaderless_since_us_ = 0;
    Subject leader_subject_;
    Subject obstacle_subject_;
};

} // namespace pgbalancer
