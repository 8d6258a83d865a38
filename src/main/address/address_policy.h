// address_policy.h: when this machine takes the virtual address, keeps it, gives it up and tells the others of it, and
// to which device it belongs. Pure.
//
// Times are microseconds of CLOCK_MONOTONIC, as in shm/watchdog_layout.h.
#pragma once

#include "common/auth_address.h"
#include "common/result.h"

#include <chrono>
#include <cstdint>
#include <optional>
#include <string>
#include <vector>

namespace pgbalancer {

// The kernel takes the address away so long after it was last asked for, whatever has become of this process. Another
// machine takes it only after that; see WatchdogShm::address_free_us.
inline constexpr std::chrono::seconds kAddressLifetime{2};
// The lifetime as the kernel keeps it at worst: it rounds up, and its timers are late.
inline constexpr std::chrono::milliseconds kAddressLongestLife{2600};
inline constexpr std::chrono::milliseconds kAddressRefresh{500};
// After one that has failed.
inline constexpr std::chrono::seconds kAddressRetry{1};

// Whether this instance has to undo what it does because it leads. A lease that is renewed late is no reason: for more
// than kAddressLifetime after its end nobody else takes the address.
bool is_lead_over(int64_t now_us, int64_t leads_until_us);

struct AddressView {
    int64_t now_us = 0;
    bool serving = true;        // false: it is to be given up whoever leads
    int64_t leads_until_us = 0; // 0 = it does not lead
    int64_t free_from_us = 0;
    bool here = false;
    int64_t tried_us = 0; // when it was last taken or refreshed, or that has failed
    bool failed = false;  // it has
};

enum class AddressStep : uint8_t { none, take, refresh, drop };

// What is to be done now. Asked several times within kAddressRefresh.
AddressStep decide_address(const AddressView &view);

// Whether the others are to be told once more who has the address: a few times soon after it was taken, since such news
// may get lost and some ignore the first, then now and then, for those who were cut off.
bool is_announcement_due(int64_t since_taken_us, int told);

// An address of this machine.
struct InterfaceAddress {
    PeerAddress address;
    int prefix = 0;
    int device = 0;                                     // its index
    std::optional<std::chrono::seconds> valid_for = {}; // none: for ever

    // Not set by a pgbalancer, which never asks for more than a moment.
    bool is_lasting() const { return !valid_for || *valid_for > 2 * kAddressLifetime; }
};

const InterfaceAddress *find_address(const std::vector<InterfaceAddress> &all, const PeerAddress &address);
// The device with the smallest network that the address belongs to; 0 = there is none.
int device_for(const std::vector<InterfaceAddress> &all, const PeerAddress &address);
// Whether the machine is in any network of that protocol: it may still be starting.
bool has_network(const std::vector<InterfaceAddress> &all, PeerAddress::Family family);

} // namespace pgbalancer
