#include "watchdog/transport/peer_frames.h"

#include "common/number_text.h"
#include "common/words.h"

#include <algorithm>
#include <array>

namespace pgbalancer {

namespace {

constexpr size_t kLengthBytes = 4;
constexpr std::string_view kProduct = "pgbalancer";
constexpr int kMostMemberNumbers = 255; // the number must fit into one byte of an identity
constexpr uint64_t kMostIncarnations = uint64_t{1} << 48;

std::string frame_line(std::string_view name, std::string_view value) {
    return std::string(name) + " " + std::string(value) + "\n";
}

// Removes the first line and returns its protocol version, or nullopt if the line is not a pgbalancer greeting.
std::optional<uint16_t> take_protocol(std::string_view &text) {
    std::string_view line = take_until(text, '\n');
    return take_until(line, ' ') == kProduct ? parse_number<uint16_t>(line) : std::nullopt;
}

} // namespace

void append_frame(std::string &out, std::string_view payload) {
    const auto size = static_cast<uint32_t>(payload.size());
    for (int shift = 24; shift >= 0; shift -= 8) {
        out += static_cast<char>(size >> shift);
    }
    out += payload;
}

void FrameReader::add(std::string_view bytes) {
    bytes_.erase(0, done_);
    done_ = 0;
    bytes_ += bytes;
}

FrameReader::Found FrameReader::next(size_t most, std::string_view &frame) {
    const std::string_view rest = std::string_view(bytes_).substr(done_);
    if (rest.size() < kLengthBytes) {
        return Found::nothing;
    }
    size_t size = 0;
    for (size_t i = 0; i < kLengthBytes; i++) {
        size = size << 8 | static_cast<unsigned char>(rest[i]);
    }
    if (size > most) {
        return Found::too_long;
    }
    if (rest.size() - kLengthBytes < size) {
        return Found::nothing;
    }
    frame = rest.substr(kLengthBytes, size);
    done_ += kLengthBytes + size;
    return Found::frame;
}

std::string FrameReader::take_rest() {
    std::string rest = bytes_.substr(done_);
    bytes_.clear();
    done_ = 0;
    return rest;
}

std::string Hello::text() const {
    return frame_line(kProduct, std::to_string(protocol)) +
           frame_line("purpose", purpose == Purpose::engine ? "engine" : "messages") +
           frame_line("from", std::to_string(from)) + frame_line("to", std::to_string(to)) +
           frame_line("process", std::to_string(process)) + frame_line("from_address", from_address) +
           frame_line("to_address", to_address);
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
    return frame_line(kProduct, std::to_string(protocol)) + (refusal.empty() ? "" : frame_line("refusal", refusal));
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
    if (!number || !incarnation || *number < 0 || *number >= kMostMemberNumbers || *incarnation > kMostIncarnations) {
        return std::nullopt;
    }
    return MemberAddress{.number = *number, .incarnation = *incarnation};
}

} // namespace pgbalancer
