// peer_protocol.h: what peers send each other inside an encrypted connection: the opening Hello and Welcome, and then
// the messages of common/peer_messages.h. Different releases exchange these formats, so nothing in them may change
// its meaning. Pure.
#pragma once

#include "common/peer_messages.h"
#include "common/result.h"
#include "common/text.h"
#include "config/config.h"

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

// ---- Hello and Welcome ----
//
// The caller's first frame is a Hello, and the other side answers with a Welcome. On a connection for messages, each
// further frame is a message. On a connection for the consensus engine, the engine's raw bytes follow.
//
// Hello and Welcome consist of lines: first "pgbalancer PROTOCOL", then "NAME VALUE". A reader ignores unknown names.

// Peers with different protocol versions cannot work together. An addition that older releases may ignore does not
// change the version.
inline constexpr uint16_t kPeerProtocol = 1;
inline constexpr size_t kMaxHelloBytes = 1024;

struct Hello {
    enum class Purpose : uint8_t { messages = 1, engine = 2 };

    uint16_t protocol = kPeerProtocol;
    Purpose purpose = Purpose::messages;
    int from = -1;
    int to = -1;
    uint64_t process = 0;     // changes at each start of the process
    std::string from_address; // the address of the calling engine; to_address is the engine that it wants
    std::string to_address;

    std::string text() const;
    // If the protocol version differs, only `protocol` is read.
    static std::optional<Hello> from_text(std::string_view text);
};

struct Welcome {
    uint16_t protocol = kPeerProtocol;
    std::string refusal; // the reason for a refusal; empty if the caller is accepted

    std::string text() const;
    static std::optional<Welcome> from_text(std::string_view text);
};

// A member's address for the engine: "NUMBER/INCARNATION", optionally followed by a slash and a text that distinguishes
// clusters. The member's identity is computed from the address.
struct MemberAddress {
    int number = -1;
    uint64_t incarnation = 0;

    uint64_t id() const { return static_cast<uint64_t>(number) + 1 + 256 * incarnation; }
    static std::optional<MemberAddress> from_text(std::string_view text);
};

// ---- Accepting a caller ----
//
// check_hello() decides whether to accept a caller, based on the claims in its first frame (Hello). Pure.

const PeerConfig *find_peer(const std::vector<PeerConfig> &peers, int number);

// Returns the reason for a refusal, for the caller and the log. If it is empty, the caller must still prove its claims.
std::string check_hello(const Hello &hello, int self, const std::vector<PeerConfig> &peers);

} // namespace pgbalancer
