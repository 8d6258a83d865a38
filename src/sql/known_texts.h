// known_texts.h: a fast lookup for texts that equal a recent text, or differ from it only in integers.
//
// Applications repeat the same few texts, unchanged or with another integer key. Comparing with a remembered text costs
// a tenth of computing a fingerprint. The result is the same statement, because a fingerprint ignores the values of
// integers. The size is bounded; each StatementCache has one KnownTexts.
#pragma once

#include "sql/fingerprint.h"
#include "sql/statement_cache.h"

#include <array>
#include <cstddef>
#include <cstdint>
#include <memory>
#include <string>
#include <string_view>

namespace pgbalancer {

class KnownTexts {
  public:
    // Returns null if the text is not known; then pass `digest` to keep(). A result is valid until the next keep().
    const StatementRef *find(std::string_view sql, LexRules rules, uint32_t &digest) const;
    // Remembers `sql` when it is offered for the second time. `sql` must have a fingerprint.
    void keep(std::string_view sql, LexRules rules, uint32_t digest, const StatementRef &statement);

  private:
    static constexpr size_t kPlaces = 256;
    static constexpr size_t kShortest = 16; // for a shorter text, the fingerprint is just as fast
    static constexpr size_t kLongest = 4096;
    static constexpr size_t kMostIntegers = 16;
    // How many keep() calls a slot ignores after a scan that gained nothing. Otherwise texts that share a digest, or
    // have too many integers, would be scanned every time.
    static constexpr uint8_t kPause = 63;

    struct Range {
        uint16_t begin;
        uint16_t end;
    };
    struct Text {
        StatementRef statement;
        LexRules rules;
        uint8_t count = 0;
        std::array<Range, kMostIntegers> integers; // positions in `sql`, in order; the first `count` are valid
        std::string sql;

        bool is(std::string_view other) const;
    };
    struct Place {
        uint32_t kept = 0; // the digest of `text`
        uint32_t seen = 0; // the digest of the last text that keep() was offered
        uint8_t pause = 0; // how many more calls of keep() this slot ignores
        std::unique_ptr<Text> text;
    };
    class IntegersOf;
    static uint32_t digest_of(std::string_view sql);

    std::array<Place, kPlaces> places_; // indexed by the highest byte of the digest
};

} // namespace pgbalancer
