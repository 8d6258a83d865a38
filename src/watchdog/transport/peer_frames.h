// peer_frames.h: the framing inside an encrypted connection between peers. A frame is a four-byte length (big-endian)
// followed by that many bytes. Pure.
//
// The caller's first frame is a Hello, and the other side answers with a Welcome. On a connection for messages, each
// further frame is a message. On a connection for the consensus engine, the engine's raw bytes follow.
//
// Hello and Welcome consist of lines: first "pgbalancer PROTOCOL", then "NAME VALUE". A reader ignores unknown names.
#pragma once

#include "common/result.h"

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

namespace pgbalancer {

// Peers with different protocol versions cannot work together. An addition that older releases may ignore does not
// change the version.
inline constexpr uint16_t kPeerProtocol = 1;
inline constexpr size_t kMostHelloBytes = 1024;

void append_frame(std::string &out, std::string_view payload);

// Splits a stream, received in any pieces, into frames. Allocates for received bytes, never for an announced length.
class FrameReader {
  public:
    enum class Found : uint8_t { nothing, frame, too_long };

    void add(std::string_view bytes);
    // Finds the next complete frame of at most `most` bytes. `frame` is valid until the next call.
    Found next(size_t most, std::string_view &frame);
    // Returns the bytes after the last frame. Use it when no more frames are expected.
    std::string take_rest();

  private:
    std::string bytes_;
    size_t done_ = 0; // bytes already returned as frames
};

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

} // namespace pgbalancer
