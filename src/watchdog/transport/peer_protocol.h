// peer_protocol.h: what peers send each other inside an encrypted connection: frames, the opening Hello and Welcome,
// and the line format of all further messages. Different releases exchange these formats, so nothing in them may change
// its meaning. Pure.
#pragma once

#include "common/result.h"
#include "common/text.h"
#include "config/config.h"

#include <concepts>
#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace pgbalancer {

// ---- Frames, Hello and Welcome ----
//
// A frame is a four-byte length (big-endian) followed by that many bytes.
//
// The caller's first frame is a Hello, and the other side answers with a Welcome. On a connection for messages, each
// further frame is a message. On a connection for the consensus engine, the engine's raw bytes follow.
//
// Hello and Welcome consist of lines: first "pgbalancer PROTOCOL", then "NAME VALUE". A reader ignores unknown names.

// Peers with different protocol versions cannot work together. An addition that older releases may ignore does not
// change the version.
inline constexpr uint16_t kPeerProtocol = 1;
inline constexpr size_t kMaxHelloBytes = 1024;

void append_frame(std::string &out, std::string_view payload);

// Splits a stream, received in any pieces, into frames. Allocates for received bytes, never for an announced length.
class FrameReader {
  public:
    enum class Found : uint8_t { nothing, frame, too_long };

    void add(std::string_view bytes);
    // Finds the next complete frame of at most `max_bytes` bytes. `frame` is valid until the next call.
    Found next(size_t max_bytes, std::string_view &frame);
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

// ---- Accepting a caller ----
//
// check_hello() decides whether to accept a caller, based on the claims in its first frame (Hello). Pure.

const PeerConfig *find_peer(const std::vector<PeerConfig> &peers, int number);

// Returns the reason for a refusal, for the caller and the log. If it is empty, the caller must still prove its claims.
std::string check_hello(const Hello &hello, int self, const std::vector<PeerConfig> &peers);

// ---- Messages ----
//
// The first line is the kind of the message. Each further line is "NAME VALUE", in any order. A reader ignores unknown
// names and tolerates missing names. An empty line may be followed by a text, which is passed on unchanged.

class PeerMessageWriter {
  public:
    explicit PeerMessageWriter(std::string_view kind) : text_(kind) { text_ += '\n'; }

    PeerMessageWriter &put(std::string_view name, std::string_view value);
    PeerMessageWriter &put(std::string_view name, NodeNumber value) { return put(name, to_integer(value)); }
    template <std::integral Number> PeerMessageWriter &put(std::string_view name, Number value) { // a bool as 0 or 1
        return put(name, std::string_view(std::to_string(value)));
    }

    PeerMessageWriter &put(std::string_view name, double value); // without loss of precision

    std::string take() { return std::move(text_); }
    std::string take_with(std::string_view enclosed) { return std::move(text_.append(1, '\n').append(enclosed)); }

  private:
    std::string text_;
};

// The reader must not outlive the text that it reads.
class PeerMessageReader {
  public:
    explicit PeerMessageReader(std::string_view text);

    std::string_view kind() const { return kind_; }
    // Returns the value given to put(), or an empty string if the message has no such field.
    std::string text(std::string_view name) const;
    template <class Number> Number number(std::string_view name, Number otherwise = {}) const {
        return parse_number<Number>(raw(name)).value_or(otherwise);
    }
    // Reads a field into `value`. If the message lacks the field, a number keeps its value.
    void read(std::string_view name, std::string &value) const { value = text(name); }
    void read(std::string_view name, bool &value) const { value = number<int>(name) == 1; }
    void read(std::string_view name, NodeNumber &value) const { value = NodeNumber{number(name, to_integer(value))}; }
    template <class Number> void read(std::string_view name, Number &value) const { value = number(name, value); }
    // Returns the text after the empty line. Its data() is null if the message has no such text.
    std::string_view enclosed() const { return enclosed_; }

  private:
    std::string_view raw(std::string_view name) const;

    std::string_view kind_;
    std::string_view enclosed_;
    std::vector<std::pair<std::string_view, std::string_view>> fields_;
};

} // namespace pgbalancer
