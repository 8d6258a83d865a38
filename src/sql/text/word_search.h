// word_search.h: finds a few words in a long text, also inside literals and comments, within a fixed time. Pure.
//
// The search compares sixteen positions at once. Each match is charged to a budget, and so is the caller's work on it.
// If the budget runs out, the caller must assume the worst about the rest of the text.
#pragma once

#include "sql/text/token_reader.h"

#include <algorithm>
#include <bit>
#include <cstddef>
#include <cstdint>
#include <cstring>
#include <initializer_list>
#include <string_view>
#include <vector>

namespace pgbalancer {

class WordSearch {
  public:
    // Costs for charge(). Finding a word costs one, which is some twenty nanoseconds.
    static constexpr ptrdiff_t kFewTokens = 8;
    static constexpr ptrdiff_t kWindow = 400; // for reading kWindowBytes
    static constexpr size_t kWindowBytes = 256;

    // Finds the words in which one of `parts` begins between `from` and `until`, in any case. Each part has three
    // characters. A few other words may be found too.
    WordSearch(std::string_view text, std::initializer_list<std::string_view> parts, size_t from = 0,
               size_t until = SIZE_MAX)
        : text_(text), at_(from), until_(std::min(until, text.size())) {
        const auto spread = [](char c) { return Block{} + static_cast<uint8_t>(c | 0x20); };
        for (const std::string_view part : parts) {
            parts_.push_back({spread(part[0]), spread(part[1]), spread(part[2])});
        }
    }

    // Returns an empty word at the end. The word points into the text, and lacks the letter of an escape such as \n.
    std::string_view next() {
        for (size_t at = at_; at < until_ && !gave_up(); at += sizeof(Block)) {
            if (const size_t found = first_match(at); found < sizeof(Block)) {
                at_ = at + found;
                return at_ < until_ ? take_word() : std::string_view();
            }
        }
        return {};
    }
    void charge(ptrdiff_t cost) { budget_ -= cost; }
    bool gave_up() const { return budget_ < 0; }

  private:
    using Block = uint8_t __attribute__((vector_size(16)));
    struct Part {
        Block first, second, third; // each character, sixteen times
    };

    // Returns the first position in the block at `at` where a part begins, or the size of the block.
    [[gnu::always_inline]] size_t first_match(size_t at) const {
        const char *bytes = text_.data() + at;
        char padded[sizeof(Block) + 2];
        if (text_.size() - at < sizeof padded) [[unlikely]] {
            std::fill(std::copy(bytes, text_.end(), padded), std::end(padded), ' ');
            bytes = padded;
        }
        Block first, second, third, found{};
        memcpy(&first, bytes, sizeof first);
        memcpy(&second, bytes + 1, sizeof second);
        memcpy(&third, bytes + 2, sizeof third);
        for (const Part &part : parts_) {
            found |= reinterpret_cast<Block>(((first | 0x20) == part.first) & ((second | 0x20) == part.second) &
                                             ((third | 0x20) == part.third));
        }
        uint64_t halves[2]; // little-endian, like the words of a fingerprint
        memcpy(halves, &found, sizeof halves);
        return (halves[0] | halves[1]) == 0 ? sizeof(Block)
               : halves[0] != 0             ? static_cast<size_t>(std::countr_zero(halves[0])) / 8
                                            : static_cast<size_t>(std::countr_zero(halves[1])) / 8 + 8;
    }
    std::string_view take_word() {
        const size_t earliest = at_ - std::min(at_, kLongestSqlName);
        const size_t latest = std::min(text_.size(), at_ + kLongestSqlName);
        size_t begin = at_;
        while (begin > earliest && TokenReader::is_word_part(text_[begin - 1])) {
            begin--;
        }
        begin += begin > 0 && begin < at_ && text_[begin - 1] == '\\' ? 1 : 0;
        do {
            at_++;
        } while (at_ < latest && TokenReader::is_word_part(text_[at_]));
        charge(1 + static_cast<ptrdiff_t>(at_ - begin) / 8);
        return text_.substr(begin, at_ - begin);
    }

    std::string_view text_;
    std::vector<Part> parts_;
    size_t at_;
    size_t until_;
    ptrdiff_t budget_ = 400'000;
};

} // namespace pgbalancer
