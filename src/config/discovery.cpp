#include "config/discovery.h"

#include "common/text.h"
#include "config/value_text.h"

#include <algorithm>
#include <array>
#include <optional>

namespace pgbalancer {

namespace {

constexpr std::string_view kPatroni = "patroni:";
constexpr std::string_view kDns = "dns:";

bool is_from_dns(const DiscoveredNode &member) { return member.name.starts_with(kDns); }

bool is_dns_name(std::string_view name) {
    constexpr size_t kMaxName = 253, kMaxLabel = 63; // RFC 1035, section 2.3.4
    const auto is_allowed = [](char c) {
        return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') || c == '-' || c == '_';
    };
    bool valid = !name.empty() && name.size() <= kMaxName;
    while (valid && !name.empty()) {
        const std::string_view label = take_until(name, '.');
        valid = !label.empty() && label.size() <= kMaxLabel && std::ranges::all_of(label, is_allowed);
    }
    return valid;
}

Result<DiscoveryName> parse_discovery_name(std::string_view item) {
    if (item.find_first_of("/@") != std::string_view::npos) { // not quoted, because a URL may contain a password
        return Error{"\"dns:\" takes NAME or NAME:PORT, not a URL"};
    }
    const size_t colon = item.find(':');
    const std::string_view host = item.substr(0, colon);
    if (!is_dns_name(host)) {
        return make_error("\"{}\" is not a host name", printable(colon == 0 ? item : host));
    }
    DiscoveryName name{.host = std::string(host)};
    if (colon != std::string_view::npos) {
        name.port = number_or_zero<uint16_t>(item.substr(colon + 1));
    }
    if (name.port == 0) {
        return make_error("the port in \"{}\" must be a number from 1 to 65535", printable(item));
    }
    return name;
}

// Checks only the basic form. Other faults of the URL appear when a request is made.
Status check_url(std::string_view url) {
    const size_t scheme = url.starts_with("https://") ? 8 : url.starts_with("http://") ? 7 : 0;
    const std::string_view rest = url.substr(scheme);
    if (scheme == 0 || rest.empty() || rest.starts_with('/') || rest.starts_with(':')) {
        return make_error("\"{}\" is not a valid URL: it must begin with http:// or https:// and a host name", url);
    }
    if (rest.contains('@')) {
        return Error{"a URL must not contain a login: use backend_discovery_user and backend_discovery_password"};
    }
    if (std::ranges::any_of(rest, [](unsigned char c) { return c <= ' ' || c >= 0x7f || c == '?' || c == '#'; })) {
        return make_error("\"{}\" must contain only a host name, a port and a path", url);
    }
    return Ok{};
}

} // namespace

bool discovers_by_dns(const Config &config) { return config.backend_discovery.starts_with(kDns); }

std::string managed_elsewhere(const Config &config) {
    return discovers_by_dns(config) ? "the nodes come from DNS, so another tool manages the primary and the standbys"
                                    : "Patroni manages the primary and the standbys: use patronictl";
}

Result<std::vector<std::string>> discovery_urls(std::string_view text) {
    if (!text.starts_with(kPatroni)) {
        return Error{"the value must begin with \"patroni:\" or \"dns:\""};
    }
    auto urls = parse_list(text.substr(kPatroni.size()));
    if (!urls || urls->empty()) {
        return Error{"a list of URLs must follow \"patroni:\""};
    }
    for (std::string &url : *urls) {
        if (Status good = check_url(url); !good) {
            return good.error();
        }
        while (url.ends_with('/')) {
            url.pop_back();
        }
    }
    return std::move(*urls);
}

Result<std::vector<DiscoveryName>> discovery_names(std::string_view text) {
    const auto items = text.starts_with(kDns) ? parse_list(text.substr(kDns.size())) : std::nullopt;
    if (!items || items->empty()) {
        return Error{"a list of host names must follow \"dns:\""};
    }
    std::vector<DiscoveryName> names;
    for (const std::string_view item : *items) {
        auto name = parse_discovery_name(item.substr(item.starts_with(kDns) ? kDns.size() : 0));
        if (!name) {
            return name.error();
        }
        names.push_back(std::move(*name));
    }
    return names;
}

DiscoveredNode DiscoveryName::member_at(std::string_view address) const {
    return {.name = fmt::format("{}{}/{}", kDns, address, port), .host = host, .port = port, .tags = {}};
}

std::string server_of(const DiscoveredNode &member) {
    return is_from_dns(member) ? member.name.substr(kDns.size(), member.name.find('/') - kDns.size()) : member.host;
}

void drop_foreign_members(std::vector<DiscoveredNode> &members, std::string_view backend_discovery) {
    const auto names = discovery_names(backend_discovery);
    std::erase_if(members, [&names](const DiscoveredNode &member) {
        if (!names || !is_from_dns(member)) {
            return static_cast<bool>(names) != is_from_dns(member);
        }
        return !member.host.empty() &&
               std::ranges::none_of(*names, [&member](const DiscoveryName &name) { return name.supplied(member); });
    });
}

bool are_same_members(std::span<const DiscoveredNode> some, std::span<const DiscoveredNode> others) {
    const auto includes = [](std::span<const DiscoveredNode> all, std::span<const DiscoveredNode> part) {
        return std::ranges::all_of(part, [all](const DiscoveredNode &member) {
            const auto found = std::ranges::find(all, member.name, &DiscoveredNode::name);
            return member.host.empty() || (found != all.end() && found->host == member.host);
        });
    };
    return includes(some, others) && includes(others, some);
}

namespace {

// Performs the steps of number_members(), and tracks which member has each node number.
class Numbering {
  public:
    Numbering(std::vector<DiscoveredNode> &members, std::span<const BackendConfig> configured) : members_(members) {
        for (const BackendConfig &backend : configured) {
            configured_[static_cast<size_t>(backend.id)] = true;
        }
    }

    // Gives each unnumbered member the number of a configured node that `fits` it and is not taken yet.
    template <class Fits> void match(std::span<const BackendConfig> configured, Fits fits) {
        for (DiscoveredNode &member : members_) {
            const auto found = std::ranges::find_if(configured, [&](const BackendConfig &backend) {
                return owner_[static_cast<size_t>(backend.id)] == nullptr && fits(backend, member);
            });
            if (!is_numbered(member) && found != configured.end()) {
                assign(member, found->id);
            }
        }
    }

    // Lets each unnumbered member keep its previous number, if that number is still free.
    void keep() {
        for (DiscoveredNode &member : members_) {
            if (!is_numbered(member) && names_node(member.number) && is_free(member.number)) {
                assign(member, member.number);
            }
        }
    }

    // Gives each remaining member the lowest free number or, if none is free, the number of a member that is gone.
    void number_the_rest() {
        for (DiscoveredNode &member : members_) {
            if (is_numbered(member)) {
                continue;
            }
            member.number = kNoNodeNumber;
            for (int number = 0; number < kMaxNodes && !is_numbered(member) && !member.host.empty(); number++) {
                if (is_free(NodeNumber{number})) {
                    assign(member, NodeNumber{number});
                }
            }
            for (int number = 0; number < kMaxNodes && !is_numbered(member) && !member.host.empty(); number++) {
                DiscoveredNode *owner = owner_[static_cast<size_t>(number)];
                if (owner != nullptr && owner->host.empty() && !configured_[static_cast<size_t>(number)]) {
                    owner->number = kNoNodeNumber;
                    assign(member, NodeNumber{number});
                }
            }
        }
        std::erase_if(members_, [](const DiscoveredNode &member) { return !names_node(member.number); });
    }

  private:
    bool is_free(NodeNumber number) const {
        return !configured_[static_cast<size_t>(number)] && owner_[static_cast<size_t>(number)] == nullptr;
    }
    bool is_numbered(const DiscoveredNode &member) const {
        return names_node(member.number) && owner_[static_cast<size_t>(member.number)] == &member;
    }
    void assign(DiscoveredNode &member, NodeNumber number) {
        member.number = number;
        owner_[static_cast<size_t>(number)] = &member;
    }

    std::vector<DiscoveredNode> &members_;
    std::array<bool, kMaxNodes> configured_{};
    std::array<DiscoveredNode *, kMaxNodes> owner_{};
};

} // namespace

std::string name_of_node(const BackendConfig &backend) {
    return backend.application_name.empty() ? "server" + to_text(backend.id) : backend.application_name;
}

std::string members_text(std::span<const DiscoveredNode> members) {
    std::string text;
    for (const DiscoveredNode &member : members) {
        text += fmt::format("{}\t{}\t{}\t{}\t{}\n", member.number, member.port, member.host, member.name, member.tags);
    }
    return text;
}

std::vector<DiscoveredNode> parse_members(std::string_view text) {
    std::vector<DiscoveredNode> members;
    while (!text.empty()) {
        std::string_view line = take_until(text, '\n');
        const auto number = parse_number<int>(take_until(line, '\t'));
        const auto port = number_or_zero<uint16_t>(take_until(line, '\t'));
        const std::string_view host = take_until(line, '\t');
        const std::string_view name = take_until(line, '\t');
        const bool known = std::ranges::contains(members, name, &DiscoveredNode::name);
        if (number && *number >= -1 && *number < kMaxNodes && port != 0 && !name.empty() && !known) {
            members.push_back({.number = NodeNumber{*number},
                               .name = std::string(name),
                               .host = std::string(host),
                               .port = port,
                               .tags = std::string(line)});
        }
    }
    return members;
}

std::vector<DiscoveredNode> update_members(std::vector<DiscoveredNode> known, std::span<const DiscoveredNode> listed,
                                           bool complete) {
    // An answer without any host never removes nodes.
    complete =
        complete && std::ranges::any_of(listed, [](const DiscoveredNode &member) { return !member.host.empty(); });
    for (DiscoveredNode &member : known) {
        const auto found = std::ranges::find(listed, member.name, &DiscoveredNode::name);
        if (found == listed.end() && complete) {
            member.host.clear();
        } else if (found != listed.end() && !found->host.empty()) {
            member.host = found->host;
            member.port = found->port;
            member.tags = found->tags;
        }
    }
    for (const DiscoveredNode &member : listed) {
        if (!member.host.empty() && !std::ranges::contains(known, member.name, &DiscoveredNode::name)) {
            known.push_back(member);
            known.back().number = kNoNodeNumber;
        }
    }
    return known;
}

std::vector<DiscoveredNode> update_dns_members(std::vector<DiscoveredNode> known,
                                               std::span<const DiscoveredNode> listed, size_t room) {
    std::vector<DiscoveredNode> members;
    for (DiscoveredNode &member : known) {
        const auto found = std::ranges::find(listed, member.name, &DiscoveredNode::name);
        if (!member.host.empty()) {
            member.host = found == listed.end() ? "" : found->host;
            members.push_back(std::move(member));
        }
    }
    for (const DiscoveredNode &member : listed) {
        if (room > 0 && !std::ranges::contains(members, member.name, &DiscoveredNode::name)) {
            members.push_back(member);
            room--;
        }
    }
    return members;
}

void number_members(std::vector<DiscoveredNode> &members, std::span<const BackendConfig> configured) {
    Numbering numbering(members, configured);
    numbering.match(configured, [](const BackendConfig &backend, const DiscoveredNode &member) {
        return name_of_node(backend) == (is_from_dns(member) ? server_of(member) : member.name);
    });
    numbering.match(configured, [](const BackendConfig &backend, const DiscoveredNode &member) {
        return !backend.hostname.empty() && backend.hostname == server_of(member) && backend.port == member.port;
    });
    numbering.keep();
    numbering.number_the_rest();
}

} // namespace pgbalancer
