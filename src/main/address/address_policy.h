// address_policy.h: decides when this machine takes, renews, drops and announces the virtual address, and on which
// device. Pure.
//
// Times are microseconds of CLOCK_MONOTONIC, as in shm/watchdog_layout.h.
#pragma once

#include "common/network.h"
#include "common/result.h"

#include <algorithm>
#include <array>
#include <chrono>
#include <cstdint>
#include <optional>
#include <string>
#include <vector>

namespace pgbalancer {

// The kernel removes the address this long after its last renewal, even if this process hangs or dies. Another machine
// takes the address only after that; see WatchdogShm::address_free_us.
inline constexpr std::chrono::seconds kAddressLifetime{2};
// The address's real lifetime in the worst case: the kernel rounds it up, and its timers fire late.
inline constexpr std::chrono::milliseconds kAddressMaxLifetime{2600};
inline constexpr std::chrono::milliseconds kAddressRefresh{500};
// The pause after a failed attempt to take the address.
inline constexpr std::chrono::seconds kAddressRetry{1};

// Returns true if this instance must undo what it did as the leader. A slightly late renewal of the mandate is
// tolerated, because no other machine takes the address until more than kAddressLifetime after the mandate ends.
inline bool is_leadership_over(int64_t now_us, int64_t leads_until_us) {
    constexpr std::chrono::microseconds kLateRenewal = std::chrono::seconds(1);
    return leads_until_us == 0 || now_us >= leads_until_us + kLateRenewal.count();
}

struct AddressView {
    int64_t now_us = 0;
    bool serving = true;        // false = drop the address even if this instance is the leader
    int64_t leads_until_us = 0; // end of the mandate; 0 = this instance is not the leader
    int64_t free_from_us = 0;
    bool here = false;
    int64_t tried_us = 0;     // time of the last attempt to take or renew the address
    bool failed = false;      // that attempt failed
    bool has_clients = false; // connections to the address may be open, even if it has expired
};

enum class AddressStep : uint8_t { none, take, refresh, drop };

// Returns the next step for the address. Must be called several times within kAddressRefresh.
inline AddressStep decide_address(const AddressView &view) {
    if (!view.serving || is_leadership_over(view.now_us, view.leads_until_us)) {
        return view.here || view.has_clients ? AddressStep::drop : AddressStep::none;
    }
    if (view.now_us >= view.leads_until_us) {
        return AddressStep::none;
    }
    const std::chrono::microseconds since_tried(view.now_us - view.tried_us);
    if (view.here) {
        return since_tried >= kAddressRefresh ? AddressStep::refresh : AddressStep::none;
    }
    const bool waits = view.now_us < view.free_from_us || (view.failed && since_tried < kAddressRetry);
    return waits ? AddressStep::none : AddressStep::take;
}

// Returns true if the next announcement is due, after `announced` earlier ones. Several follow soon after the address
// is taken, because packets get lost and some neighbours ignore the first. Later reminders reach those that were cut
// off.
inline bool is_announcement_due(int64_t since_taken_us, int announced) {
    using namespace std::chrono_literals;
    // Times of the first announcements. A neighbour ignores updates for one second after it has learnt an address.
    constexpr std::array kAnnouncements{0ms, 200ms, 1100ms, 1900ms};
    constexpr auto kReminder = 10s;
    const auto number = static_cast<size_t>(announced);
    const std::chrono::microseconds due =
        number < kAnnouncements.size() ? kAnnouncements[number] : (number - kAnnouncements.size() + 1) * kReminder;
    return since_taken_us >= due.count();
}

// An address of this machine.
struct InterfaceAddress {
    PeerAddress address;
    int prefix = 0;
    int device = 0;                                     // interface index
    std::optional<std::chrono::seconds> valid_for = {}; // remaining lifetime; nullopt = permanent

    // Returns true if the lifetime is too long for an address that a pgbalancer has set.
    bool is_permanent() const { return !valid_for || *valid_for > 2 * kAddressLifetime; }
};

inline const InterfaceAddress *find_address(const std::vector<InterfaceAddress> &all, const PeerAddress &address) {
    const auto found = std::ranges::find(all, address, &InterfaceAddress::address);
    return found == all.end() ? nullptr : &*found;
}

// Returns the device with the smallest network that contains the address, or 0 if there is none.
inline int device_for(const std::vector<InterfaceAddress> &all, const PeerAddress &address) {
    const InterfaceAddress *best = nullptr;
    for (const InterfaceAddress &own : all) {
        const AddressRange network{.base = own.address, .mask = prefix_mask(own.address.family, own.prefix)};
        if (own.address != address && network.contains(address) && (best == nullptr || own.prefix > best->prefix)) {
            best = &own;
        }
    }
    return best == nullptr ? 0 : best->device;
}

// Returns true if the machine is in any network of this address family. If not, the machine may still be booting.
inline bool has_network(const std::vector<InterfaceAddress> &all, PeerAddress::Family family) {
    return std::ranges::any_of(all, [&](const InterfaceAddress &own) {
        const bool link_local = family == PeerAddress::Family::ipv6 && own.address.bytes[0] == 0xFE;
        return own.address.family == family && !own.address.is_loopback() && !link_local;
    });
}

} // namespace pgbalancer
