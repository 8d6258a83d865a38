#include "child/protocol/proxied_clients.h"

#include <algorithm>

namespace pgbalancer {

void ProxiedClients::trust(const std::vector<std::string> &networks) {
    trusted_.clear();
    for (const std::string &network : networks) {
        if (const auto range = AddressRange::from_text(network)) { // always succeeds: the configuration was checked
            trusted_.push_back(*range);
        }
    }
}

bool ProxiedClients::trusts(const PeerAddress &address) const {
    return std::ranges::any_of(trusted_, [&](const AddressRange &range) { return range.contains(address); });
}

void ProxiedClients::complain(const PeerAddress &address, const std::string &why) {
    if (complaints_.allow()) {
        const uint64_t others = complaints_.suppressed();
        log_at(LogLevel::warning, "client {} (listed in proxy_protocol_networks): {}{}", address.text(), why,
               others == 0 ? "" : (" (" + std::to_string(others) + " earlier errors were not logged)").c_str());
    }
}

} // namespace pgbalancer
