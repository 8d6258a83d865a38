#include "health/discovery/dns_discovery.h"

#include "common/clock.h"
#include "common/log.h"
#include "common/network.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

namespace {

// How long to wait for the reload that a list of members causes. A few lists would fill the supervisor's socket.
constexpr std::chrono::seconds kResendInterval{2};

bool is_ipv6_text(const std::string &address) { return address.contains(':'); }

std::vector<std::string> address_texts(const std::vector<ResolvedAddress> &answer) {
    std::vector<std::string> texts;
    for (const ResolvedAddress &one : answer) {
        if (const auto address =
                PeerAddress::from_sockaddr(reinterpret_cast<const sockaddr *>(&one.storage), one.size)) {
            texts.push_back(address->text());
        }
    }
    return texts;
}

bool has_member_named(std::span<const DiscoveredNode> members, const std::string &name) {
    return std::ranges::contains(members, name, &DiscoveredNode::name);
}

} // namespace

// ---- NameAddresses ----

// A server may have both an IPv4 and an IPv6 address, and must become only one node. IPv4 is preferred. The members'
// family changes only after kPatience answers without it, because the lookup of one family may fail by itself.
void NameAddresses::keep_one_family(std::vector<std::string> &answer) {
    if (answer.empty()) {
        return;
    }
    const std::vector<std::string> current = members();
    const bool ipv6 = std::ranges::all_of(current.empty() ? answer : current, is_ipv6_text);
    const auto is_other = [ipv6](const std::string &address) { return is_ipv6_text(address) != ipv6; };
    family_missed_ = std::ranges::all_of(answer, is_other) ? std::min(family_missed_ + 1, kPatience) : 0;
    if (family_missed_ < kPatience) {
        std::erase_if(answer, is_other);
    }
}

void NameAddresses::take(std::vector<std::string> answer, const ServerAt &server_at) {
    keep_one_family(answer);
    std::ranges::sort(answer); // so that the node numbers do not depend on the order of the records
    for (const std::string &text : answer) {
        if (!std::ranges::contains(addresses_, text, &Address::text)) {
            add(text);
        }
    }
    const auto is_listed = [&answer](const Address &one) { return std::ranges::binary_search(answer, one.text); };
    const auto returns = [&](const Address &one) { return one.missed > 0 && is_listed(one); };
    const auto leaves = [&](const Address &one) { // a change of the family is no rotation
        return one.missed == 0 && !is_listed(one) &&
               std::ranges::count(answer, is_ipv6_text(one.text), is_ipv6_text) > 0;
    };
    const bool rotates = std::ranges::any_of(addresses_, returns) && std::ranges::any_of(addresses_, leaves);
    rotates_for_ = rotates ? kRotatingPatience : std::max(rotates_for_ - 1, 0);
    const int patience = rotates_for_ > 0 ? kRotatingPatience : kPatience;
    for (Address &address : addresses_) {
        if (is_listed(address)) {
            address.missed = 0;
            address.is_member = true;
            continue;
        }
        address.missed = std::min(address.missed + (answer.empty() ? 0 : 1), kRotatingPatience);
        if (address.is_member) {
            const Server server = server_at(address.text);
            address.is_member = server == Server::needed || (server == Server::runs && address.missed < patience);
        }
    }
    std::erase_if(addresses_, [](const Address &one) { return !one.is_member && one.missed == kRotatingPatience; });
}

std::vector<std::string> NameAddresses::members() const {
    std::vector<std::string> members;
    for (const Address &address : addresses_) {
        if (address.is_member) {
            members.push_back(address.text);
        }
    }
    return members;
}

bool NameAddresses::lists(const std::string &address) const {
    const auto found = std::ranges::find(addresses_, address, &Address::text);
    return found != addresses_.end() && found->missed == 0;
}

// ---- DnsDiscovery ----

void DnsDiscovery::configure(const Config &config) {
    resend_at_ = {};
    in_effect_ = config.members;
    std::erase_if(in_effect_, [](const DiscoveredNode &member) { return member.host.empty(); });
    const auto parsed = discovery_names(config.backend_discovery);
    const std::vector<DiscoveryName> sources = parsed ? *parsed : std::vector<DiscoveryName>();
    const bool same_period = std::exchange(period_, config.backend_discovery_period) == config.backend_discovery_period;
    if (same_period && std::ranges::equal(names_, sources, {}, &Name::source)) {
        return;
    }
    names_.clear();
    timer_.disarm();
    has_sent_ = false;
    for (const DiscoveryName &source : sources) {
        Name &name = names_.emplace_back();
        name.source = source;
        for (const DiscoveredNode &member : in_effect_) {
            if (source.supplied(member)) {
                name.addresses.add(server_of(member));
            }
        }
    }
    if (!names_.empty()) {
        timer_.arm<&DnsDiscovery::look_up>(loop_, period_, this, true);
        look_up();
    }
}

void DnsDiscovery::look_up() {
    for (Name &name : names_) {
        if (!name.ticket.is_pending()) {
            dns_.resolve(name.source.host, name.ticket, [this, &name](const auto &answer) { on_answer(name, answer); });
        }
    }
}

void DnsDiscovery::on_answer(Name &name, const DnsClient::Addresses &answer) {
    const std::string &host = name.source.host;
    const bool does_not_exist = !answer && DnsClient::means_no_such_name(answer.error());
    const bool was_logged = std::exchange(name.failure_logged, !answer);
    if (answer && was_logged) {
        log_at(LogLevel::notice, "backend_discovery: {} has addresses again", host);
    } else if (does_not_exist && !was_logged) {
        log_at(LogLevel::warning,
               "backend_discovery: the name {} does not exist; keeping its nodes unless they are down", host);
    } else if (!answer && !was_logged) {
        log_at(LogLevel::warning, "backend_discovery: no usable answer for {}; keeping its nodes: {}", host,
               answer.error().message);
    }
    if (answer || does_not_exist) {
        name.addresses.take(answer ? address_texts(*answer) : std::vector<std::string>(),
                            [&](const std::string &address) { return server_at(address, name.source.port); });
    }
    send_members();
}

NameAddresses::Server DnsDiscovery::server_at(const std::string &address, uint16_t port) const {
    for (int index = 0; index < shared_.node_count(); index++) {
        NodeSnapshot node;
        if (!shared_.read_node(index, node) || node.status == NodeStatus::removed || node.port != port ||
            node.hostname.view() != address) {
            continue;
        }
        if (node.status == NodeStatus::down) {
            return NameAddresses::Server::down;
        }
        if (index == shared_.former_primary() && node.role != NodeRole::standby && !has_successor()) {
            return NameAddresses::Server::needed;
        }
    }
    return NameAddresses::Server::runs;
}

// Returns true if a name lists a server that runs as a primary beside the current one, and is not known to be older.
bool DnsDiscovery::has_successor() const {
    for (int index = 0; index < shared_.node_count(); index++) {
        NodeSnapshot node;
        const auto lists_node = [&node](const Name &name) {
            return name.source.port == node.port && name.addresses.lists(std::string(node.hostname.view()));
        };
        if (shared_.read_node(index, node) && node.status == NodeStatus::quarantined &&
            node.role == NodeRole::primary && node.fault != NodeFault::older_timeline &&
            std::ranges::any_of(names_, lists_node)) {
            return true;
        }
    }
    return false;
}

// Sends the members until they are in effect, because the supervisor may lack a free slot at first.
void DnsDiscovery::send_members() {
    std::vector<DiscoveredNode> members;
    for (const Name &name : names_) {
        for (const std::string &address : name.addresses.members()) {
            if (DiscoveredNode member = name.source.member_at(address); !has_member_named(members, member.name)) {
                members.push_back(std::move(member));
            }
        }
    }
    const bool excess = members.size() > kMaxDnsMembers;
    if (!std::exchange(excess_logged_, excess) && excess) {
        log_at(LogLevel::warning, "backend_discovery: there are {} addresses, but only {} of them become nodes",
               members.size(), kMaxDnsMembers);
    }
    if (excess) {
        std::stable_partition(members.begin(), members.end(),
                              [this](const auto &one) { return has_member_named(in_effect_, one.name); });
        members.resize(kMaxDnsMembers);
    }
    const bool differ = !are_same_members(members, in_effect_);
    if ((differ || !has_sent_) && monotonic_now() >= resend_at_ && send_members_(members)) {
        has_sent_ = true;
        resend_at_ = differ ? monotonic_now() + kResendInterval : resend_at_;
    }
}

} // namespace pgbalancer
