#include "watchdog/leases/resignation_policy.h"

namespace pgbalancer {

namespace {

constexpr int64_t kUnfitUs = 200'000;
constexpr int64_t kBlindUs = 1'000'000; // the leader's health check may just be slower than those of its peers

// Returns the able peer with the highest priority that `qualifies` accepts, or -1 if there is none.
template <class Qualifies> int best_of(int self, const PerPeer<LeadContender> &peers, Qualifies qualifies) {
    int best = -1;
    for (int i = 0; i < static_cast<int>(kPeerPlaces); i++) {
        const LeadContender &peer = peers[static_cast<size_t>(i)];
        if (i != self && peer.able && qualifies(peer) &&
            (best < 0 || peer.priority > peers[static_cast<size_t>(best)].priority)) {
            best = i;
        }
    }
    return best;
}

} // namespace

Successor choose_successor(int self, Voters voters, const PerPeer<LeadContender> &peers, bool needs_consensus) {
    const LeadContender &own = peers[static_cast<size_t>(self)];
    const auto is_fit = [](const LeadContender &peer) { return !peer.unfit; };
    const auto found = [](ResignReason reason, int successor) {
        return successor < 0 ? Successor() : Successor{.reason = reason, .peer = successor};
    };
    if (!own.able) {
        const int fit = best_of(self, peers, is_fit);
        return found(ResignReason::leaving,
                     fit >= 0 ? fit : best_of(self, peers, [](const LeadContender &) { return true; }));
    }
    if (own.unfit) {
        return found(ResignReason::unfit, best_of(self, peers, is_fit));
    }
    int lost = 0;
    for (int i = 0; i < static_cast<int>(kPeerPlaces); i++) {
        const LeadContender &peer = peers[static_cast<size_t>(i)];
        lost += (voters & voter(i)) != 0 && peer.able && peer.primary_lost ? 1 : 0;
    }
    if (needs_consensus && !own.primary_lost && lost >= majority_of(voters)) {
        return found(ResignReason::sees_more,
                     best_of(self, peers, [](const LeadContender &peer) { return !peer.unfit && peer.primary_lost; }));
    }
    return found(ResignReason::priority, best_of(self, peers, [&own](const LeadContender &peer) {
                     return !peer.unfit && peer.priority > own.priority && peer.primary_lost == own.primary_lost;
                 }));
}

int64_t patience_us(ResignReason reason, int64_t confirm_us, int64_t calm_us) {
    switch (reason) {
    case ResignReason::none:
    case ResignReason::leaving: return 0;
    case ResignReason::unfit: return kUnfitUs;
    case ResignReason::sees_more: return std::max(confirm_us, kBlindUs);
    case ResignReason::priority: return calm_us;
    }
    return 0;
}

} // namespace pgbalancer
