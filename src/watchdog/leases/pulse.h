// pulse.h: what one pgbalancer tells another all the time, and at once when it has changed. Pure.
//
// A pulse says everything anew, so that one that is lost does no harm. What is promised or granted in it counts from a
// time stamp of the receiver, the one in the latest pulse that the sender had from him: however long a message was on
// its way, nobody takes it for younger than it is, and no two clocks are compared.
//
// During an upgrade versions differ. A field keeps its meaning for ever; one that is added has a value for "not said",
// with which everything is as safe as without it; and what would not be takes another kPeerProtocol.
#pragma once

#include "watchdog/leases/lease_policy.h"

#include <array>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

namespace pgbalancer {

struct Pulse {
    // Who speaks.
    std::string version;  // of the program
    std::string cluster;  // that the sender belongs to; empty = none yet
    uint64_t member = 0;  // the sender's identity there
    uint64_t process = 0; // another one after each start: stamps of the process before it mean nothing any more
    int64_t sent_us = 0;  // by the sender's clock
    int64_t wall_us = 0;  // the time of day there; 0 = it does not say

    // What it answers.
    uint64_t to_process = 0;
    int64_t echo_us = 0; // sent_us of the last pulse from the receiver; 0 = there was none

    // Who leads, for the sender.
    bool leads = false;
    uint64_t term = 0;
    uint64_t leader = 0;     // identity; 0 = none
    int64_t promise_us = 0;  // to the receiver, who leads: since his echoed pulse came the sender votes for nobody else
                             // for so long
    int64_t released_us = 0; // so long ago its last promise to anybody else ended; negative: it has not
    int64_t free_us = -1;    // for so long the sender has been bound by no such promise; negative = it is bound
    Voters voters = 0;       // who votes, as far as the sender knows; 0 = it does not know
    Voters planned = 0;      // and who will soon
    int64_t granted_us = 0;  // a stamp of the receiver's: he may write for kWriteLeaseUs from then on; 0 = he was not
                             // granted anything

    // What is acknowledged to clients; see silence.h.
    bool speaks = false;
    int64_t silence_us = 0; // promised to the receiver, as promise_us is
    Voters unable = 0;      // these peers cannot write, as who leads knows

    // The agreed state.
    bool founded = false;  // the cluster has begun its work
    uint64_t revision = 0; // as known to the sender
    uint64_t in_force = 0; // that its instance goes by
    uint64_t complied = 0; // of the latest whose hold all its workers comply with
    std::string gap = {};  // see PeerView

    // The machine.
    bool witness = false;
    bool address = false;           // it has the virtual address, or may have it
    bool unfit = false;             // it should not lead while another can
    bool no_disk = false;           // it cannot write to its work_dir
    bool leaving = false;           // it wants to stop in good order
    int founder = -1;               // who is to found a cluster, if the sender is asked
    std::array<uint64_t, 2> lost{}; // nodes that its health process finds lost, and those it looks at
    std::array<uint64_t, 2> known{};

    bool operator==(const Pulse &) const = default;
    std::string text() const;
    static std::optional<Pulse> from_text(std::string_view text);
};

inline constexpr std::string_view kPulseKind = "pulse";

} // namespace pgbalancer
