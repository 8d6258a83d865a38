#include "watchdog/transport/peer_protocol.h"

#include "common/text.h"

#include <algorithm>
#include <fmt/core.h>

namespace pgbalancer {

namespace {

constexpr std::string_view kProduct = "pgbalancer";
constexpr int kMaxMemberNumbers = 255; // the number must fit into one byte of an identity
constexpr uint64_t kMaxIncarnations = uint64_t{1} << 48;

// Removes the first line and returns its protocol version, or nullopt if the line is not a pgbalancer greeting.
std::optional<uint16_t> take_protocol(std::string_view &text) {
    std::string_view line = take_until(text, '\n');
    return take_until(line, ' ') == kProduct ? parse_number<uint16_t>(line) : std::nullopt;
}

} // namespace

// ---- Hello and Welcome ----

std::string Hello::text() const {
    return fmt::format("{} {}\npurpose {}\nfrom {}\nto {}\nprocess {}\nfrom_address {}\nto_address {}\n", kProduct,
                       protocol, purpose == Purpose::engine ? "engine" : "messages", from, to, process, from_address,
                       to_address);
}

std::optional<Hello> Hello::from_text(std::string_view text) {
    Hello hello;
    const auto protocol = take_protocol(text);
    if (!protocol) {
        return std::nullopt;
    }
    hello.protocol = *protocol;
    if (hello.protocol != kPeerProtocol) {
        return hello;
    }
    bool known_purpose = false;
    while (!text.empty()) {
        std::string_view value = take_until(text, '\n');
        const std::string_view name = take_until(value, ' ');
        if (name == "purpose") {
            known_purpose = value == "engine" || value == "messages";
            hello.purpose = value == "engine" ? Purpose::engine : Purpose::messages;
        } else if (name == "from") {
            hello.from = parse_number<int>(value).value_or(-1);
        } else if (name == "to") {
            hello.to = parse_number<int>(value).value_or(-1);
        } else if (name == "process") {
            hello.process = parse_number<uint64_t>(value).value_or(0);
        } else if (name == "from_address") {
            hello.from_address = value;
        } else if (name == "to_address") {
            hello.to_address = value;
        }
    }
    return known_purpose && hello.from >= 0 && hello.to >= 0 ? std::optional(hello) : std::nullopt;
}

std::string Welcome::text() const {
    return fmt::format("{} {}\n{}", kProduct, protocol, refusal.empty() ? "" : "refusal " + refusal + "\n");
}

std::optional<Welcome> Welcome::from_text(std::string_view text) {
    Welcome welcome;
    const auto protocol = take_protocol(text);
    if (!protocol) {
        return std::nullopt;
    }
    welcome.protocol = *protocol;
    while (!text.empty()) {
        std::string_view value = take_until(text, '\n');
        if (take_until(value, ' ') == "refusal") {
            welcome.refusal = value.empty() ? "no reason given" : value;
        }
    }
    return welcome;
}

std::optional<MemberAddress> MemberAddress::from_text(std::string_view text) {
    const auto number = parse_number<int>(take_until(text, '/'));
    const auto incarnation = parse_number<uint64_t>(take_until(text, '/'));
    if (!number || !incarnation || *number < 0 || *number >= kMaxMemberNumbers || *incarnation > kMaxIncarnations) {
        return std::nullopt;
    }
    return MemberAddress{.number = *number, .incarnation = *incarnation};
}

// ---- Accepting a caller ----

const PeerConfig *find_peer(const std::vector<PeerConfig> &peers, int number) {
    const auto found = std::ranges::find(peers, number, &PeerConfig::id);
    return found != peers.end() ? &*found : nullptr;
}

std::string check_hello(const Hello &hello, int self, const std::vector<PeerConfig> &peers) {
    const int from = hello.from;
    if (hello.protocol != kPeerProtocol) {
        return fmt::format("the caller uses version {} of the watchdog protocol, but peer {} uses version {}",
                           hello.protocol, self, kPeerProtocol);
    }
    if (hello.from == self) {
        return fmt::format("both sides claim to be peer {}; check that each pgbalancer_node_id is unique", from);
    }
    if (hello.to != self) {
        return fmt::format("the caller wants peer {}, but reached peer {}; check hostnameN and wd_portN", hello.to,
                           self);
    }
    if (find_peer(peers, hello.from) == nullptr) {
        return fmt::format("the caller claims to be peer {}, but the configuration of peer {} has no hostname{}", from,
                           self, from);
    }
    if (hello.purpose == Hello::Purpose::engine) {
        const auto member = MemberAddress::from_text(hello.from_address);
        if (!member || member->number != hello.from) {
            return fmt::format("the caller's consensus engine does not belong to peer {}", from);
        }
    }
    return {};
}

} // namespace pgbalancer
