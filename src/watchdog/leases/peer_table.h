// peer_table.h: what this pgbalancer knows about its peers, from their last pulses. Runs in the watchdog process.
//
// Times are microseconds of CLOCK_MONOTONIC; the caller supplies the current time.
#pragma once

#include "config/config.h"
#include "watchdog/leases/pulse.h"

#include <optional>

namespace pgbalancer {

// Returns the peer number in a member identity. The lowest byte is that number plus one. The higher bits are random,
// and a peer chooses new ones when it has lost its directory.
constexpr int peer_of(uint64_t member) { // -1 if the identity belongs to no peer
    const int number = static_cast<int>(member % 256) - 1;
    return number < static_cast<int>(kPeerPlaces) ? number : -1;
}
uint64_t new_member(int peer);
std::string member_address(uint64_t member);

struct PeerRecord {
    bool configured = false;
    PeerConfig config;
    bool connected = false;
    Pulse said;                 // the peer's last pulse
    int64_t heard_us = 0;       // when that pulse arrived; 0 if none has arrived since the start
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
    const PeerConfig &own_config() const { return peers_[static_cast<size_t>(self_)].config; }
    const PeerRecord &operator[](int number) const { return peers_[static_cast<size_t>(number)]; }
    const PerPeer<PeerRecord> &all() const { return peers_; }
    Voters configured() const;

    void on_connected(int number) { at(number).connected = true; }
    void on_lost(int number) { at(number).connected = false; }
    // Records a peer's pulse. A promise in the pulse counts only if the pulse echoes a time stamp of this process.
    void on_pulse(int number, Pulse pulse, int64_t now_us, int64_t wall_us);

    // Returns true if the peer has sent a pulse within the last 1.5 election timeouts.
    bool is_alive(int number, int64_t now_us) const;
    Voters alive(int64_t now_us) const; // includes this pgbalancer
    // Returns true if a peer has stopped being alive since the last call.
    bool note_silence(int64_t now_us);

    // Returns the time stamp of this process that the peer's last pulse echoed, or 0 if there is none.
    int64_t answered_us(int number) const;
    // Returns the period, by the local clock, in which the peer was certainly unbound according to its last pulse.
    Freedom freedom_of(int number) const;

  private:
    PeerRecord &at(int number) { return peers_[static_cast<size_t>(number)]; }

    PerPeer<PeerRecord> peers_;
    int self_;
    uint64_t process_;
    int64_t started_us_;
    int64_t silence_us_;
};

} // namespace pgbalancer
