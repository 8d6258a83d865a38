#include "watchdog/transport/greeting_policy.h"

#include <algorithm>

namespace pgbalancer {

const PeerConfig *find_peer(const std::vector<PeerConfig> &peers, int number) {
    const auto found = std::ranges::find(peers, number, &PeerConfig::id);
    return found != peers.end() ? &*found : nullptr;
}

std::string judge_hello(const Hello &hello, int self, const std::vector<PeerConfig> &peers) {
    const std::string from = std::to_string(hello.from);
    if (hello.protocol != kPeerProtocol) {
        return "the caller uses version " + std::to_string(hello.protocol) + " of the watchdog protocol, but peer " +
               std::to_string(self) + " uses version " + std::to_string(kPeerProtocol);
    }
    if (hello.from == self) {
        return "both sides claim to be peer " + from + "; check that each pgbalancer_node_id is unique";
    }
    if (hello.to != self) {
        return "the caller wants peer " + std::to_string(hello.to) + ", but reached peer " + std::to_string(self) +
               "; check hostnameN and wd_portN";
    }
    if (find_peer(peers, hello.from) == nullptr) {
        return "the caller claims to be peer " + from + ", but the configuration of peer " + std::to_string(self) +
               " has no hostname" + from;
    }
    if (hello.purpose == Hello::Purpose::engine) {
        const auto member = MemberAddress::from_text(hello.from_address);
        if (!member || member->number != hello.from) {
            return "the caller's consensus engine does not belong to peer " + from;
        }
    }
    return {};
}

} // namespace pgbalancer
