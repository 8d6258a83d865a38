// token_hash.h: the keyed hash behind the fingerprint; an Output of TokenFolder.
//
// The token stream is mapped one-to-one to blocks b1 … bn, which are numbers from 1 to p-1 with p = 2^61-1. A block has
// seven bytes of text and a tag for the token's kind and whether it continues. The hash is the value of the polynomial
// b1 r^n + b2 r^(n-1) + … + bn r modulo p, at two secret points r that are chosen independently.
//
// This hash has a proven collision bound. Two different sequences are two different polynomials of degree <= n, whose
// difference has at most n roots. So any two texts chosen without knowledge of the key collide for at most (n/p)² of
// all keys (2^-112 for 32 blocks). Hash values never leave the process, so a client can learn only that its texts do
// not collide. Fast hashes without such a proof have known collisions that hold for every key.
#pragma once

#include "sql/fingerprint.h"
#include "sql/token_folder.h"
#include "sql/token_scanner.h"

#include <array>
#include <cstddef>
#include <cstdint>
#include <cstring>
#include <string_view>

namespace pgbalancer {

class TokenHash {
  public:
    // The key and the text to be scanned; both must outlive the hash.
    TokenHash(const FingerprintKey &key, std::string_view text)
        : key_(key), text_begin_(text.data()), text_end_(text.data() + text.size()) {}

    void hint(uint64_t value) { push(Tag::hint, value + 1); }
    void word(const char *text, size_t size) {
        while (size > kBlockBytes) {
            push(Tag::word_part, fold_case(load(text) & kBlockMask));
            text += kBlockBytes;
            size -= kBlockBytes;
        }
        push(Tag::word, fold_case(load_short(text, size)));
    }
    void quoted_word(const char *text, size_t size) { bytes(Tag::quoted_part, Tag::quoted, text, size); }
    void literal(LiteralKind kind) { push(Tag::literal, static_cast<uint64_t>(kind)); }
    void operation(const char *text, size_t size) {
        if (size == 1) {
            push(Tag::operation, static_cast<unsigned char>(*text));
        } else {
            bytes(Tag::operation_part, Tag::operation, text, size);
        }
    }

    // A position is a count of blocks from the start of the stream.
    size_t position() const { return absorbed_ + used_; }
    bool can_rewind(size_t position) const { return position >= absorbed_; }
    void truncate(size_t position) { used_ = position - absorbed_; }
    bool same(TokenRange a, TokenRange b) const {
        if (a.end - a.begin != b.end - b.begin) {
            return false;
        }
        const uint64_t *left = blocks_.data() + (a.begin - absorbed_);
        const uint64_t *right = blocks_.data() + (b.begin - absorbed_);
        for (size_t i = 0; i < a.end - a.begin; ++i) {
            if (left[i] != right[i] && !(is_literal(left[i]) && is_literal(right[i]))) {
                return false;
            }
        }
        return true;
    }

    // Call this once, after the last token.
    Fingerprint finish() {
        const size_t whole = used_ & ~size_t{3};
        absorb(whole);
        for (size_t lane = 0; lane < 2; ++lane) {
            for (size_t i = whole; i < used_; ++i) {
                state_[lane] = reduce(Wide{state_[lane] + blocks_[i]} * key_.powers_[lane][0]);
            }
        }
        // The multiplication spreads the value one-to-one over all 64 bits; hash tables index by the low bits.
        return {canonical(state_[0]), canonical(state_[1]) * 0x9e3779b97f4a7c15ULL};
    }

  private:
    static constexpr size_t kBlockBytes = 7;
    static constexpr uint64_t kBlockMask = ~uint64_t{0} >> 8;
    static constexpr size_t kBuffered = 128; // blocks; half of this must be a multiple of four
    static constexpr uint64_t kPrime = (uint64_t{1} << 61) - 1;
    // The tag fills bits 56..60 of a block. It is never 0, so no block is 0, and never 31, so no block reaches p.
    enum class Tag : uint64_t { word = 1, word_part, quoted, quoted_part, operation, operation_part, literal, hint };

    using Wide = unsigned __int128;

    static uint64_t load(const char *text) {
        uint64_t value = 0;
        memcpy(&value, text, sizeof value);
        return value;
    }
    // Returns the `size` bytes (1..7) at `text`, padded with zeros. No token contains a zero byte, so the padding is
    // unambiguous. Never reads outside the scanned text.
    uint64_t load_short(const char *text, size_t size) const {
        const uint64_t mask = ~uint64_t{0} >> (64 - 8 * size);
        const auto left = static_cast<size_t>(text_end_ - text);
        if (left >= 8) {
            return load(text) & mask;
        }
        if (text_end_ - text_begin_ >= 8) {
            return load(text_end_ - 8) >> (64 - 8 * left) & mask;
        }
        uint64_t value = 0;
        for (size_t i = 0; i < size; ++i) {
            value |= uint64_t{static_cast<unsigned char>(text[i])} << (8 * i);
        }
        return value;
    }
    // Converts ASCII upper case to lower case, eight bytes at once.
    static uint64_t fold_case(uint64_t bytes) {
        constexpr uint64_t kOnes = 0x0101010101010101ULL;
        const uint64_t low_bits = bytes & (kOnes * 0x7f);
        const uint64_t from_a = low_bits + kOnes * (0x80 - 'A');
        const uint64_t past_z = low_bits + kOnes * (0x7f - 'Z');
        const uint64_t upper = from_a & ~past_z & ~bytes & (kOnes * 0x80);
        return bytes | upper >> 2;
    }

    void bytes(Tag part, Tag last, const char *text, size_t size) {
        while (size > kBlockBytes) {
            push(part, load(text) & kBlockMask);
            text += kBlockBytes;
            size -= kBlockBytes;
        }
        push(last, load_short(text, size));
    }
    void push(Tag tag, uint64_t value) {
        blocks_[used_++] = static_cast<uint64_t>(tag) << 56 | value;
        if (used_ == kBuffered) {
            // The newer half stays in the buffer, so that truncate() can still remove the latest tokens.
            absorb(kBuffered / 2);
            memcpy(blocks_.data(), blocks_.data() + kBuffered / 2, sizeof(uint64_t) * (kBuffered / 2));
            used_ = kBuffered / 2;
        }
    }
    static bool is_literal(uint64_t block) { return block >> 56 == static_cast<uint64_t>(Tag::literal); }

    // Returns a number below 2^61 + 8 that is congruent to `value` modulo p. `value` must be below 7 * 2^122.
    static uint64_t reduce(Wide value) {
        const uint64_t once = (static_cast<uint64_t>(value) & kPrime) + static_cast<uint64_t>(value >> 61);
        return (once & kPrime) + (once >> 61);
    }
    static uint64_t canonical(uint64_t value) {
        value = (value & kPrime) + (value >> 61);
        return value >= kPrime ? value - kPrime : value;
    }
    // Adds `count` blocks (a multiple of four) to the hash by Horner's rule, four per step. The four products are
    // independent of each other and share one reduction.
    void absorb(size_t count) {
        for (size_t lane = 0; lane < 2; ++lane) {
            const std::array<uint64_t, 4> &r = key_.powers_[lane];
            uint64_t state = state_[lane];
            for (size_t i = 0; i < count; i += 4) {
                state = reduce(Wide{state + blocks_[i]} * r[3] + Wide{blocks_[i + 1]} * r[2] +
                               Wide{blocks_[i + 2]} * r[1] + Wide{blocks_[i + 3]} * r[0]);
            }
            state_[lane] = state;
        }
        absorbed_ += count;
    }

    const FingerprintKey &key_;
    const char *text_begin_;
    const char *text_end_;
    std::array<uint64_t, 2> state_{};
    size_t absorbed_ = 0;                    // number of blocks hashed into state_; truncate() cannot remove them
    size_t used_ = 0;                        // number of blocks in blocks_
    std::array<uint64_t, kBuffered> blocks_; // not initialized: each element is written before it is read
};

} // namespace pgbalancer
