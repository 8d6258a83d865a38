// watchdog_layout.h: what the processes share about the other pgbalancers. Part of layout.h, which says how.
//
// Times are microseconds of CLOCK_MONOTONIC.
#pragma once

#include "shm/seqlock.h"
#include "shm/values.h"

#include <array>
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <limits>

namespace pgbalancer {

inline constexpr size_t kPeerPlaces = 16; // numbers 0 .. 15

enum class WatchdogState : uint8_t {
    disabled, // use_watchdog is off
    joining,  // has not found the others yet, or does not know yet what they have agreed on
    isolated, // no majority is in reach
    standby,  // another one leads
    leader,
};

enum class PeerState : uint8_t {
    none,    // there is none with this number
    unknown, // never heard of since the start
    alive,
    lost,
    stopped, // in good order: the majority counts without it
};

// One pgbalancer of the cluster, as this one sees it.
struct PeerView {
    PeerState state = PeerState::none;
    bool voter = false;
    bool witness = false; // serves no clients
    bool address = false; // it has the virtual address
    bool no_disk = false; // it cannot write to its work_dir
    int32_t priority = 0;
    uint16_t wd_port = 0;
    uint16_t pgbalancer_port = 0;
    int64_t heard_us = 0;       // 0 = never
    uint64_t revision = 0;      // of the agreed state that is in force there
    int64_t clock_ahead_us = 0; // its time of day before this one's; negative: behind
    FixedText<24> version;      // of its program; empty = not known
    FixedText<200> gap;         // what of the agreed configuration is not in force there, and why; empty: all is
    FixedText<256> hostname;
};

struct WatchdogView {
    WatchdogState state = WatchdogState::disabled;
    bool quorum = false;      // a majority is in reach
    int32_t self = -1;        // number of this one
    int32_t leader = -1;      // -1 = none is known
    uint64_t term = 0;        // of the leader
    uint64_t revision = 0;    // of the agreed state, as known here
    int64_t since_us = 0;     // when that one began to lead, as seen here, or when nobody led any more; 0 = not known
    FixedText<400> reason;    // why nobody leads; empty: somebody does
    FixedText<200> kept_out;  // which other is refused, or refuses this one, and why; empty: none
    FixedText<200> hindrance; // why this one cannot follow a leader, also shown as `kept_out`; empty: it can
    std::array<PeerView, kPeerPlaces> peers{};
};

// Which nodes a peer's health process finds lost, or finds at all; a bit for each node number.
struct PeerVotesShm {
    std::array<std::atomic<uint64_t>, 2> lost{};
    std::array<std::atomic<uint64_t>, 2> known{};
    std::atomic<int64_t> heard_us{0}; // 0 = it has no say now
};

inline constexpr int64_t kForEver = std::numeric_limits<int64_t>::max();

// With read_your_writes = global: who acknowledges changes, and who knows of it; see watchdog/leases/silence.h.
struct alignas(kCacheLineBytes) SpeechShm {
    // Until then workers may acknowledge changes: all others count every moment as written.
    std::atomic<int64_t> speaks_until_us{0};
    // From when on, and until when, no other pgbalancer has acknowledged anything. `quiet_until_us` is read first.
    std::atomic<int64_t> quiet_since_us{0};
    std::atomic<int64_t> quiet_until_us{0};
    // Written by workers: when one of them last had something to acknowledge, or will soon.
    alignas(kCacheLineBytes) std::atomic<int64_t> wanted_us{std::numeric_limits<int64_t>::min() / 2};
};

// Written by the watchdog process, but for what says otherwise.
struct alignas(kCacheLineBytes) WatchdogShm {
    // This instance leads, and nobody else can, before this time; 0 = it does not lead. Whoever acts on it looks at the
    // clock right before.
    std::atomic<int64_t> leads_until_us{0};
    // No other node can have been made the primary without our knowing before this time: from then on nothing may be
    // written. kForEver = there are no others. With use_watchdog the supervisor begins with 0.
    std::atomic<int64_t> writes_until_us{kForEver};
    // A majority of the pgbalancers is in reach, or was half a second ago.
    std::atomic<bool> majority{false};
    // From then on the virtual address can be on no other machine, as long as this instance leads; kForEver = not known
    // yet.
    std::atomic<int64_t> address_free_us{kForEver};
    // Written by the supervisor.
    std::atomic<bool> address_here{false};
    // Written by the supervisor: the kernel may have the address, whatever `address_here` says. Set before the lease is
    // read for the last time, so the watchdog sees it when it has ended the lease.
    std::atomic<bool> address_possible{false};
    // Written by the supervisor: this instance is to hand leadership to a peer of which that is not true, and not to
    // stand beside one. It is going down, cannot set the virtual address, or is cut off. Where it is true of all,
    // anybody leads.
    std::atomic<bool> unfit_to_lead{false};
    // Written by the supervisor, again and again: now. One that stands still, on a disk that does not answer, say,
    // neither keeps the address nor begins anything.
    std::atomic<int64_t> supervisor_seen_us{0};
    // Written by the process that asks them: none of `trusted_servers` answers here.
    std::atomic<bool> cut_off{false};
    // Of the agreed state: every peer that serves complies with what is held in it.
    std::atomic<uint64_t> complied_revision{0};
    // Written by the supervisor: the revision whose hold an operation waits for; 0 = none.
    std::atomic<uint64_t> hold_revision{0};
    // Likewise: who does not comply with it is to lose his right to write, and then is not waited for any more. False:
    // a peer that is there may finish what it has begun.
    std::atomic<bool> hold_is_final{false};
    // Written by the supervisor: as PeerView::gap, of this instance.
    SeqlockShm<FixedText<200>> gap;
    SpeechShm speech;
    std::array<PeerVotesShm, kPeerPlaces> votes;
    SeqlockShm<WatchdogView> view;

    // Before this time a server may be promoted under the hold that was set last; 0 = not now. Look at it right before:
    // a lease may have ended and come back since all complied, and then they have to comply again. Of that
    // `complied_revision` tells before `leads_until_us` does, so they are read the other way round.
    int64_t promotes_until_us() const {
        const int64_t until_us = leads_until_us.load(std::memory_order_acquire);
        return complied_revision.load(std::memory_order_acquire) >= hold_revision.load(std::memory_order_acquire)
                   ? until_us
                   : 0;
    }

    bool may_have_address() const { return address_possible || address_here; }

    bool is_unfit(int64_t now_us) const {
        constexpr int64_t kStandsStillUs = 1'500'000;
        return unfit_to_lead || (supervisor_seen_us != 0 && now_us - supervisor_seen_us > kStandsStillUs);
    }
};

} // namespace pgbalancer
