// simulated_leases.h: pulses between simulated pgbalancers, and the leases of those who lead
// (watchdog/leases/lease_policy.h).
#pragma once

#include "unit/watchdog/simulated_peer.h"
#include "watchdog/leader_lease.h"

#include <queue>

namespace pgbalancer::test {

class SimulatedLeases {
  public:
    SimulatedLeases(raft_fixture &cluster, std::vector<std::unique_ptr<SimulatedPeer>> &peers, std::mt19937 &random)
        : cluster_(cluster), peers_(peers), random_(random) {}

    // To be called after each event. False: two have a lease.
    bool turn() {
        while (!pulses_.empty() && pulses_.top().arrives <= cluster_.time) {
            const Pulse pulse = pulses_.top();
            pulses_.pop();
            hear(pulse);
        }
        size_t leases = 0;
        for (unsigned i = 0; i < peers_.size(); i++) {
            Lease &lease = leases_[i];
            // One that has crashed leaves its lease in shared memory.
            if (peers_[i]->alive() && (!peers_[i]->leads() || peers_[i]->resigns() || lease.term != term_of(i))) {
                lease = {.term = term_of(i), .until = 0, .bound = {}};
            }
            leases += lease.until > now() ? 1 : 0;
        }
        if (cluster_.time >= next_pulse_) {
            next_pulse_ = cluster_.time + 100;
            for (unsigned i = 0; i < peers_.size(); i++) {
                send_pulses(i);
            }
        }
        return leases <= 1;
    }
    size_t renewals() const { return renewals_; }

  private:
    struct Pulse {
        raft_time arrives;
        unsigned from;
        unsigned to;
        raft_term term;
        int64_t sent; // by the leader, whose clock this is
        bool promise; // of a follower
        bool operator<(const Pulse &other) const { return arrives > other.arrives; }
    };
    struct Lease {
        raft_term term = 0;
        int64_t until = 0;
        PerPeer<int64_t> bound{};
    };

    int64_t now() const { return static_cast<int64_t>(cluster_.time); }
    raft_term term_of(unsigned peer) const { return peers_[peer]->raft()->current_term; }

    // They have connections of their own, which may be better or worse than the engine's.
    void send(Pulse pulse) {
        if (peers_[pulse.from]->alive() && random_() % 5 != 0) {
            pulse.arrives = cluster_.time + 1 + random_() % 100;
            pulses_.push(pulse);
        }
    }
    void send_pulses(unsigned leader) {
        for (unsigned i = 0; i < peers_.size() && peers_[leader]->leads() && !peers_[leader]->resigns(); i++) {
            if (i != leader) {
                send({.arrives = 0, .from = leader, .to = i, .term = term_of(leader), .sent = now(), .promise = false});
            }
        }
        renew(leader);
    }

    void hear(const Pulse &pulse) {
        SimulatedPeer &peer = *peers_[pulse.to];
        if (!peer.alive() || pulse.term != term_of(pulse.to)) {
            return;
        }
        if (pulse.promise) {
            int64_t &bound = leases_[pulse.to].bound[pulse.from];
            bound = std::max(bound, pulse.sent + static_cast<int64_t>(kPromiseMs));
            renew(pulse.to);
        } else if (peer.follows(pulse.from)) {
            peer.abstain(cluster_.time + kPromiseMs);
            send({.arrives = 0,
                  .from = pulse.to,
                  .to = pulse.from,
                  .term = pulse.term,
                  .sent = pulse.sent,
                  .promise = true});
        }
    }

    void renew(unsigned leader) {
        SimulatedPeer &peer = *peers_[leader];
        Lease &lease = leases_[leader];
        if (peer.leads() && !peer.resigns() && lease.term == term_of(leader)) {
            lease.bound[leader] = now() + static_cast<int64_t>(kPromiseMs);
            lease.until = std::max(lease.until, leads_until(peer.voters(), static_cast<int>(leader), lease.bound));
            peer.abstain(static_cast<raft_time>(lease.until));
            renewals_++;
        }
    }

    raft_fixture &cluster_;
    std::vector<std::unique_ptr<SimulatedPeer>> &peers_;
    std::mt19937 &random_;
    std::priority_queue<Pulse> pulses_;
    PerPeer<Lease> leases_{};
    raft_time next_pulse_ = 0;
    size_t renewals_ = 0;
};

} // namespace pgbalancer::test
