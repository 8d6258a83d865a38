// known_texts.h: which statement a text is if it came lately, or differs from one that did in integers alone.
//
// Applications send the same few texts over and over, word for word or with another key in them. Comparing with the one
// remembered costs a tenth of the lexical pass behind a fingerprint, and leads to the same statement: a fingerprint
// counts an integer by its kind only. Bounded; one per StatementCache.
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
    // Null: not known, and `digest` is for keep(). What it points to lasts until then.
    const StatementRef *find(std::string_view sql, LexRules rules, uint32_t &digest) const;
    // `sql` has a fingerprint. Remembered once it comes a second time.
    void keep(std::string_view sql, LexRules rules, uint32_t digest, const StatementRef &statement);

  private:
    static constexpr size_t kPlaces = 256;
    static constexpr size_t kShortest = 16; // a shorter one is read as quickly
    static constexpr size_t kLongest = 4096;
    static constexpr size_t kMostIntegers = 16;
    // After keep() has scanned a text. Texts that share a digest, or have too many integers, would be scanned each
    // time.
    static constexpr uint8_t kPause = 63;

    struct Range {
        uint16_t begin;
        uint16_t end;
    };
    struct Text {
        StatementRef statement;
        LexRules rules;
        uint8_t count = 0;
        std::array<Range, kMostIntegers> integers; // in sql, in order; so many
        std::string sql;

        bool is(std::string_view other) const;
    };
    struct Place {
        uint32_t kept = 0; // the digest of `text`
        uint32_t seen = 0; // of the last that was not kept
        uint8_t pause = 0; // so many more calls of keep() for this place do nothing
        std::unique_ptr<Text> text;
    };
    class IntegersOf;
    static uint32_t digest_of(std::string_view sql);

    std::array<Place, kPlaces> places_; // by the first byte of the digest
};

} // namespace pgbalancer
