#include "main/address/address_policy.h"

#include <algorithm>
#include <array>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

constexpr int64_t microseconds_of(std::chrono::microseconds time) { return time.count(); }

// Times of the first announcements. A neighbour ignores updates for one second after it has learnt an address.
constexpr std::array kAnnouncements{0ms, 200ms, 1100ms, 1900ms};
constexpr auto kReminder = 10s;
constexpr std::chrono::microseconds kLateRenewal = 1s;

} // namespace

bool is_lead_over(int64_t now_us, int64_t leads_until_us) {
    return leads_until_us == 0 || now_us >= leads_until_us + kLateRenewal.count();
}

AddressStep decide_address(const AddressView &view) {
    if (!view.serving || is_lead_over(view.now_us, view.leads_until_us)) {
        return view.here ? AddressStep::drop : AddressStep::none;
    }
    if (view.now_us >= view.leads_until_us) {
        return AddressStep::none;
    }
    const int64_t since_tried_us = view.now_us - view.tried_us;
    if (view.here) {
        return since_tried_us >= microseconds_of(kAddressRefresh) ? AddressStep::refresh : AddressStep::none;
    }
    const bool waits =
        view.now_us < view.free_from_us || (view.failed && since_tried_us < microseconds_of(kAddressRetry));
    return waits ? AddressStep::none : AddressStep::take;
}

bool is_announcement_due(int64_t since_taken_us, int told) {
    const auto number = static_cast<size_t>(told);
    const std::chrono::microseconds due =
        number < kAnnouncements.size() ? kAnnouncements[number] : (number - kAnnouncements.size() + 1) * kReminder;
    return since_taken_us >= microseconds_of(due);
}

const InterfaceAddress *find_address(const std::vector<InterfaceAddress> &all, const PeerAddress &address) {
    const auto found = std::ranges::find(all, address, &InterfaceAddress::address);
    return found == all.end() ? nullptr : &*found;
}

int device_for(const std::vector<InterfaceAddress> &all, const PeerAddress &address) {
    const InterfaceAddress *best = nullptr;
    for (const InterfaceAddress &own : all) {
        const AddressRange network{.base = own.address, .mask = prefix_mask(own.address.family, own.prefix)};
        if (own.address != address && network.contains(address) && (best == nullptr || own.prefix > best->prefix)) {
            best = &own;
        }
    }
    return best == nullptr ? 0 : best->device;
}

bool has_network(const std::vector<InterfaceAddress> &all, PeerAddress::Family family) {
    return std::ranges::any_of(all, [&](const InterfaceAddress &own) {
        const bool link_local = family == PeerAddress::Family::ipv6 && own.address.bytes[0] == 0xFE;
        return own.address.family == family && !own.address.is_loopback() && !link_local;
    });
}

} // namespace pgbalancer
