#include "config/discovery.h"

#include "common/text.h"
#include "config/value_text.h"

#include <algorithm>
#include <array>
#include <optional>

namespace pgbalancer {

namespace {

constexpr std::string_view kPatroni = "patroni:";

// Checks only the basic form. Other faults of the URL appear when a request is made.
Status check_url(std::string_view url) {
    const size_t scheme = url.starts_with("https://") ? 8 : url.starts_with("http://") ? 7 : 0;
    const std::string_view rest = url.substr(scheme);
    if (scheme == 0 || rest.empty() || rest.starts_with('/') || rest.starts_with(':')) {
        return make_error("\"{}\" is not a valid URL: it must begin with http:// or https:// and a host name", url);
    }
    if (rest.find('@') != std::string_view::npos) {
        return Error{"a URL must not contain a login: use backend_discovery_user and backend_discovery_password"};
    }
    if (std::ranges::any_of(rest, [](char c) { return c <= ' ' || c == 0x7f || c == '?' || c == '#'; })) {
        return make_error("\"{}\" must contain only a host name, a port and a path", url);
    }
    return Ok{};
}

} // namespace

Result<std::vector<std::string>> discovery_urls(std::string_view text) {
    if (!text.starts_with(kPatroni)) {
        return Error{"the value must begin with \"patroni:\""};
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
            if (!is_numbered(member) && member.number >= 0 && is_free(member.number)) {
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
            member.number = -1;
            for (int number = 0; number < kMaxNodes && !is_numbered(member) && !member.host.empty(); number++) {
                if (is_free(number)) {
                    assign(member, number);
                }
            }
            for (int number = 0; number < kMaxNodes && !is_numbered(member) && !member.host.empty(); number++) {
                DiscoveredNode *owner = owner_[static_cast<size_t>(number)];
                if (owner != nullptr && owner->host.empty() && !configured_[static_cast<size_t>(number)]) {
                    owner->number = -1;
                    assign(member, number);
                }
            }
        }
        std::erase_if(members_, [](const DiscoveredNode &member) { return member.number < 0; });
    }

  private:
    bool is_free(int number) const {
        return !configured_[static_cast<size_t>(number)] && owner_[static_cast<size_t>(number)] == nullptr;
    }
    bool is_numbered(const DiscoveredNode &member) const {
        return member.number >= 0 && owner_[static_cast<size_t>(member.number)] == &member;
    }
    void assign(DiscoveredNode &member, int number) {
        member.number = number;
        owner_[static_cast<size_t>(number)] = &member;
    }

    std::vector<DiscoveredNode> &members_;
    std::array<bool, kMaxNodes> configured_{};
    std::array<DiscoveredNode *, kMaxNodes> owner_{};
};

} // namespace

std::string name_of_node(const BackendConfig &backend) {
    return backend.application_name.empty() ? "server" + std::to_string(backend.id) : backend.application_name;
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
        const bool known = std::ranges::find(members, name, &DiscoveredNode::name) != members.end();
        if (number && *number >= -1 && *number < kMaxNodes && port != 0 && !name.empty() && !known) {
            members.push_back({.number = *number,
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
        if (!member.host.empty() && std::ranges::find(known, member.name, &DiscoveredNode::name) == known.end()) {
            known.push_back(member);
            known.back().number = -1;
        }
    }
    return known;
}

void number_members(std::vector<DiscoveredNode> &members, std::span<const BackendConfig> configured) {
    Numbering numbering(members, configured);
    numbering.match(configured, [](const BackendConfig &backend, const DiscoveredNode &member) {
        return name_of_node(backend) == member.name;
    });
    numbering.match(configured, [](const BackendConfig &backend, const DiscoveredNode &member) {
        return !backend.hostname.empty() && backend.hostname == member.host && backend.port == member.port;
    });
    numbering.keep();
    numbering.number_the_rest();
}

} // namespace pgbalancer
