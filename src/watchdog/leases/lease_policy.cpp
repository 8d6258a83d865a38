#include "watchdog/leases/lease_policy.h"

#include <algorithm>

namespace pgbalancer {

int64_t leads_until(Voters voters, int self, const PerPeer<int64_t> &bound_until) {
    if ((voters & voter(self)) == 0) {
        return 0;
    }
    PerPeer<int64_t> times{};
    size_t count = 0;
    for (int i = 0; i < static_cast<int>(kPeerPlaces); i++) {
        if ((voters & voter(i)) != 0 && i != self) {
            times[count++] = bound_until[static_cast<size_t>(i)];
        }
    }
    const int64_t own = bound_until[static_cast<size_t>(self)];
    const auto others = static_cast<size_t>(majority_of(voters)) - 1;
    std::sort(times.begin(), times.begin() + count, std::greater<>());
    return others == 0 ? own : std::min(own, times[others - 1]);
}

int64_t nobody_led_at(int self, const PerPeer<Freedom> &peers) {
    const Freedom &own = peers[static_cast<size_t>(self)];
    if (own.voters == voter(self) && (own.planned & ~own.voters) == 0) {
        return kForEver;
    }
    int64_t latest = 0;
    for (const Freedom &last : peers) {
        const int64_t moment = last.until_us;
        Voters free = 0;
        for (size_t i = 0; i < peers.size(); i++) {
            if (peers[i].from_us <= moment && moment <= peers[i].until_us && peers[i].revision <= own.revision) {
                free |= voter(static_cast<int>(i));
            }
        }
        const auto rules_out = [free](Voters voters) { return std::popcount(voters & ~free) < majority_of(voters); };
        bool certain = (free & voter(self)) != 0 && (own.voters & voter(self)) != 0;
        for (size_t i = 0; i < peers.size() && certain; i++) {
            certain =
                (free & voter(static_cast<int>(i))) == 0 || (rules_out(peers[i].voters) && rules_out(peers[i].planned));
        }
        latest = certain ? std::max(latest, moment) : latest;
    }
    return latest;
}

int64_t others_lead_ended(Voters voters, int64_t elected_us, const PerPeer<int64_t> &released) {
    PerPeer<int64_t> times{};
    size_t count = 0;
    for (int i = 0; i < static_cast<int>(kPeerPlaces); i++) {
        if ((voters & voter(i)) != 0) {
            times[count++] = released[static_cast<size_t>(i)];
        }
    }
    std::sort(times.begin(), times.begin() + count);
    return count == 0 ? elected_us : std::min(elected_us, times[static_cast<size_t>(majority_of(voters)) - 1]);
}

int64_t address_free(uint64_t term, int64_t others_ended_us, const FormerLead &former) {
    // If a term lies in between, it may have had a leader that is unknown to this pgbalancer.
    const bool released = former.term != 0 && former.term + 1 == term && !former.has_address;
    return (released ? std::min(former.heard_of_us, others_ended_us) : others_ended_us) + kAddressEndUs;
}

} // namespace pgbalancer
