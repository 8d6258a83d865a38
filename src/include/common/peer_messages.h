// peer_messages.h: frames, and the line format of the messages that the pgbalancers of a group send each other. The
// watchdog and the member service use them. Different releases exchange these formats, so nothing in them may change
// its meaning. Pure.
#pragma once

#include "common/node_number.h"
#include "common/text.h"

#include <concepts>
#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace pgbalancer {

// ---- Frames ----
//
// A frame is a four-byte length (big-endian) followed by that many bytes.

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
