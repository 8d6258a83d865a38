// pulse.h: the status message that a pgbalancer sends to each peer periodically, and at once after a change. Pure.
//
// Every pulse repeats the whole status, so a lost pulse does no harm. A promise or grant in a pulse counts from a time
// stamp of the receiver: the stamp of the latest pulse that the sender got from the receiver. So a delayed message is
// never taken for newer than it is, and no two clocks are compared.
//
// Versions differ during an upgrade, so a field never changes its meaning. A new field needs a value for "not sent"
// that is as safe as not having the field. Any other change needs a new kPeerProtocol.
#pragma once

#include "watchdog/leases/lease_policy.h"

#include <array>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

namespace pgbalancer {

struct Pulse {
    // The sender.
    std::string version;  // of the program
    std::string cluster;  // the cluster that the sender belongs to; empty if none yet
    uint64_t member = 0;  // the sender's identity in that cluster
    uint64_t process = 0; // changes at each start, which invalidates the time stamps of the previous process
    int64_t sent_us = 0;  // by the sender's clock
    int64_t wall_us = 0;  // the sender's wall clock; 0 if not sent

    // The pulse that this pulse answers.
    uint64_t to_process = 0;
    int64_t echo_us = 0; // sent_us of the last pulse from the receiver; 0 = there was none

    // Leadership, as the sender sees it.
    bool leads = false;
    uint64_t term = 0;
    uint64_t leader = 0;     // identity; 0 = none
    int64_t promise_us = 0;  // to the receiver as leader: how long the sender abstains after the echoed pulse arrived
    int64_t released_us = 0; // time since the sender's last promise to another leader ended; negative if it still holds
    int64_t free_us = -1;    // how long the sender has been bound by no promise; negative if it is bound
    Voters voters = 0;       // the voters, as far as the sender knows; 0 if unknown
    Voters planned = 0;      // the voters after the planned change of members
    int64_t granted_us = 0;  // the receiver may write for kWriteLeaseUs from this time stamp of its own; 0 = no grant

    // Acknowledgement of writes to clients; see silence.h.
    bool speaks = false;
    int64_t silence_us = 0; // duration of the silence promised to the receiver; counted like promise_us
    Voters unable = 0;      // the peers that cannot write, according to the leader

    // The agreed state.
    bool founded = false;  // the cluster is operating: a majority of the configured peers has joined
    uint64_t revision = 0; // the latest revision known to the sender
    uint64_t in_force = 0; // the revision that the sender's instance has applied
    uint64_t complied = 0; // the latest revision whose hold all of the sender's workers comply with
    std::string gap = {};  // see PeerView

    // The machine.
    bool witness = false;
    bool address = false;           // the sender has, or may have, the virtual address
    bool unfit = false;             // the sender should not lead if another peer can
    bool no_disk = false;           // the sender cannot write to its work_dir
    bool leaving = false;           // the sender wants to shut down cleanly
    int founder = -1;               // the peer that the sender wants to found a cluster; -1 = none
    std::array<uint64_t, 2> lost{}; // nodes that the sender's health process finds lost; `known`: nodes it checks
    std::array<uint64_t, 2> known{};

    bool operator==(const Pulse &) const = default;
    std::string text() const;
    static std::optional<Pulse> from_text(std::string_view text);
};

inline constexpr std::string_view kPulseKind = "pulse";

} // namespace pgbalancer
