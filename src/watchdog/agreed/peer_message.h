// peer_message.h: the format of messages between watchdog processes, which different releases can read. Pure.
//
// The first line is the kind of the message. Each further line is "NAME VALUE", in any order. A reader ignores unknown
// names and tolerates missing names. An empty line may be followed by a text, which is passed on unchanged.
#pragma once

#include "common/number_text.h"

#include <concepts>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace pgbalancer {

class PeerMessageWriter {
  public:
    explicit PeerMessageWriter(std::string_view kind) : text_(kind) { text_ += '\n'; }

    PeerMessageWriter &put(std::string_view name, std::string_view value);
    template <std::integral Number> PeerMessageWriter &put(std::string_view name, Number value) {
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
    bool has(std::string_view name) const { return raw(name).data() != nullptr; }
    // Returns the text after the empty line. Its data() is null if the message has no such text.
    std::string_view enclosed() const { return enclosed_; }

  private:
    std::string_view raw(std::string_view name) const;

    std::string_view kind_;
    std::string_view enclosed_;
    std::vector<std::pair<std::string_view, std::string_view>> fields_;
};

} // namespace pgbalancer
