#include "sql/statement_cache.h"

#include "sql/catalog_facts.h"
#include "sql/classifier.h"
#include "sql/statement/word_classifier.h"
#include "sql/statement_text.h"
#include "sql/text/token_scanner.h"

#include <algorithm>
#include <cstring>
#include <span>
#include <string>
#include <utility>

namespace pgbalancer {

namespace {

// Long texts and larger results are not cached. This bounds an entry's size and the odds of a fingerprint collision.
constexpr size_t kLargestKept = 8 * 1024;

size_t size_in_bytes(const Classification &what) {
    size_t bytes = what.name.size() + (what.attributes.size() + what.updated_columns.size()) * sizeof(uint32_t);
    for (const auto *names : {&what.functions, &what.relations, &what.filled, &what.operators, &what.types,
                              &what.builtins, &what.queries, &what.written, &what.temporary, &what.transient,
                              &what.altered, &what.dropped, &what.local_settings, &what.created, &what.linked}) {
        for (const std::string &name : *names) {
            bytes += sizeof(std::string) + name.size();
        }
    }
    return bytes;
}

// Drivers make up a new name for each savepoint and prepared statement.
bool ends_with_generated_name(const Classification &what) {
    return what.kind == StatementKind::savepoint || (what.kind == StatementKind::deallocate && !what.name.empty());
}

// Classifies a text by the grammar. If that fails, a query or a row change is classified by its words.
Classification classify_any_syntax(std::string_view sql, LexRules rules) {
    Classification what = classify_text(sql, rules);
    auto words = what.kind == StatementKind::unknown ? classify_query_words(sql, rules) : std::nullopt;
    if (!words) {
        return what;
    }
    words->hint = what.hint;
    words->hint_node = what.hint_node;
    words->hint_ticket = what.hint_ticket;
    return std::move(*words);
}

Classification classify_outline(const Outline &outline, LexRules rules) {
    if (outline.covers == Outline::Covers::grammar) {
        return classify_any_syntax(outline.text, rules);
    }
    Classification what = classify_unparsed(outline.text);
    what.effects |= outline.keeps_state ? kPinSession : kNoEffect;
    return what;
}

} // namespace

CachedStatement::CachedStatement(std::string_view sql, LexRules rules, std::unique_ptr<const Outline> outline)
    : outline_(std::move(outline)),
      what_(outline_ ? classify_outline(*outline_, rules) : classify_any_syntax(sql, rules)),
      shown_text_(without_constants(readable(sql), rules)),
      shape_(static_cast<uint16_t>(std::hash<std::string>{}(shown_text_))) {
    // This key is no secret. A forged collision only adds up the figures of two statements.
    const FingerprintKey common_key({0x1e3779b97f4a7c15, 0x02b2ae3d27d4eb4f});
    const bool by_tokens = !ends_with_generated_name(what_);
    const auto tokens = by_tokens ? fingerprint(readable(sql), common_key, rules) : std::nullopt;
    digest_ = tokens ? tokens->low : std::hash<std::string>{}(counted_text());
}

std::string CachedStatement::counted_text() const {
    return ends_with_generated_name(what_) ? shown_text_.substr(0, shown_text_.rfind(' ')) + " ?" : shown_text_;
}

CachedStatement::Memo &CachedStatement::add_memo(const CatalogFacts &facts) {
    Memo &memo = memos_[next_memo_];
    next_memo_ = static_cast<uint8_t>((next_memo_ + 1) % memos_.size());
    memo.stamp = facts.stamp();
    memo.effects =
        what_.effects | (what_.by_words ? facts.effects_of(with_optional_calls(what_)) : facts.effects_of(what_));
    memo.known = facts.knows(what_);
    memo.rules = memo.verdict = 0;
    memo.has_tables = false;
    return memo;
}

const StatementTables &CachedStatement::tables(const CatalogFacts &facts) {
    Memo &known = memo(facts);
    if (!known.has_tables) {
        if (what_.by_words) {
            facts.tables_of(with_optional_calls(what_), known.tables);
        } else {
            facts.tables_of(what_, known.tables);
        }
        known.has_tables = true;
    }
    return known.tables;
}

uint32_t CachedStatement::effects(const CatalogFacts &facts) { return memo(facts).effects; }

uint32_t CachedStatement::verdict(const CatalogFacts &facts, uint32_t rules) {
    const Memo &known = memo(facts);
    return known.rules == rules ? known.verdict : 0;
}

void CachedStatement::cache_verdict(const CatalogFacts &facts, uint32_t rules, uint32_t verdict) {
    Memo &known = memo(facts);
    known.rules = rules;
    known.verdict = verdict;
}

StatementCache::StatementCache(size_t max_entries)
    : recent_texts_(std::make_unique<RecentTexts>()), capacity_(std::max<size_t>(max_entries, 8)) {}

StatementCache::~StatementCache() = default;

// Clock eviction: in a full cache, the new entry replaces the first entry with no hit since the hand last passed it.
void StatementCache::insert(const Fingerprint &key, const StatementRef &statement) {
    Entries::value_type *entry = &*entries_.emplace(key, Entry{.statement = statement}).first;
    if (clock_.size() < capacity_) {
        clock_.push_back(entry);
        return;
    }
    while (std::exchange(clock_[hand_]->second.used, false)) {
        hand_ = (hand_ + 1) % capacity_;
    }
    const Fingerprint evicted = std::exchange(clock_[hand_], entry)->first;
    entries_.erase(evicted);
    hand_ = (hand_ + 1) % capacity_;
    ++counters_.evictions;
}

StatementRef StatementCache::classify_long(std::string_view sql, OutlineMaker &maker) {
    ++counters_.uncached;
    return StatementRef(new CachedStatement(sql, maker.rules(), std::make_unique<Outline>(maker.finish(sql))));
}

StatementRef StatementCache::classify(std::string_view sql, LexRules rules) {
    uint32_t digest = 0;
    if (const StatementRef *known = recent_texts_->find(sql, rules, digest)) {
        ++counters_.hits;
        return *known;
    }
    if (sql.size() > kLongestRead) [[unlikely]] {
        OutlineMaker maker(rules);
        return classify_long(sql, maker);
    }
    const auto key = fingerprint(sql, key_, rules);
    if (!key) {
        ++counters_.uncached;
        return StatementRef(new CachedStatement(sql, rules));
    }
    if (const auto known = entries_.find(*key); known != entries_.end()) {
        Entry &entry = known->second;
        ++counters_.hits;
        entry.used = true;
        recent_texts_->keep(sql, rules, digest, entry.statement);
        return entry.statement;
    }
    StatementRef statement(new CachedStatement(sql, rules));
    if (size_in_bytes(statement->what()) > kLargestKept) {
        ++counters_.uncached;
        return statement;
    }
    ++counters_.misses;
    insert(*key, statement);
    return statement;
}

} // namespace pgbalancer

#ifdef __SSE2__
#include <emmintrin.h>
#endif

namespace pgbalancer {

namespace {

using token_scanner_detail::is_digit;

constexpr ptrdiff_t kSafeDigits = 9; // nine digits always fit 32 bits, so the literal stays of kind `integer`

} // namespace

// A sink for scan_tokens() that records the positions of a text's integers.
class RecentTexts::IntegerRecorder : public IgnoreTokens {
  public:
    explicit IntegerRecorder(Text &text) : text_(text) {}
    void integer(const char *from, const char *to) {
        if (text_.count < kMaxIntegers) {
            const char *const begin = text_.sql.data();
            text_.integers[text_.count] = {static_cast<uint16_t>(from - begin), static_cast<uint16_t>(to - begin)};
        }
        text_.count = static_cast<uint8_t>(std::min<size_t>(text_.count + 1, kMaxIntegers + 1));
    }
    bool fit() const { return text_.count <= kMaxIntegers; }

  private:
    Text &text_;
};

// The digest ignores digits and the positions of characters, so integers of any length give the same digest.
uint32_t RecentTexts::digest_of(std::string_view sql) {
    constexpr uint8_t kSomeBits = 0x15;
    uint64_t sum = 0;
    uint64_t some = 0;
    const char *p = sql.data();
    size_t left = sql.size();
#ifdef __SSE2__
    // Sixteen zero bytes, then sixteen 0xff bytes. Loaded at offset `left`, this masks all but the last `left` bytes.
    static constexpr std::array<uint64_t, 4> kLast{0, 0, ~uint64_t{0}, ~uint64_t{0}};
    __m128i sums = _mm_setzero_si128();
    __m128i somes = _mm_setzero_si128();
    const auto add = [&sums, &somes](__m128i text) {
        const __m128i from_zero = _mm_sub_epi8(text, _mm_set1_epi8(static_cast<char>('0' + 128)));
        const __m128i digit = _mm_cmplt_epi8(from_zero, _mm_set1_epi8(static_cast<char>(10 - 128)));
        const __m128i others = _mm_andnot_si128(digit, text);
        sums = _mm_add_epi64(sums, _mm_sad_epu8(others, _mm_setzero_si128()));
        somes =
            _mm_add_epi64(somes, _mm_sad_epu8(_mm_and_si128(others, _mm_set1_epi8(kSomeBits)), _mm_setzero_si128()));
    };
    for (; left >= 16; left -= 16, p += 16) {
        add(_mm_loadu_si128(reinterpret_cast<const __m128i *>(p)));
    }
    if (left != 0 && sql.size() >= 16) {
        const char *const mask = reinterpret_cast<const char *>(kLast.data()) + left;
        add(_mm_and_si128(_mm_loadu_si128(reinterpret_cast<const __m128i *>(p + left - 16)),
                          _mm_loadu_si128(reinterpret_cast<const __m128i *>(mask))));
        left = 0;
    }
    const auto total = [](__m128i halves) {
        return static_cast<uint64_t>(_mm_cvtsi128_si64(_mm_add_epi64(halves, _mm_srli_si128(halves, 8))));
    };
    sum = total(sums);
    some = total(somes);
#endif
    for (; left != 0; --left, ++p) {
        const auto c = static_cast<unsigned char>(is_digit(*p) ? '\0' : *p);
        sum += c;
        some += c & kSomeBits;
    }
    return static_cast<uint32_t>((sum * 0x9e3779b97f4a7c15ULL + some * 0xc2b2ae3d27d4eb4fULL) >> 32) | 1;
}

bool RecentTexts::Text::is(std::string_view other) const {
    const char *p = other.data();
    const char *const end = p + other.size();
    size_t at = 0;
    for (const Range &integer : std::span(integers).first(count)) {
        const size_t same = integer.begin - at;
        if (static_cast<size_t>(end - p) < same || memcmp(p, sql.data() + at, same) != 0) {
            return false;
        }
        const char *const digits = p + same;
        p = std::find_if_not(digits, end, [](char c) { return is_digit(c); }); // a lambda is inlined
        if (p == digits || p - digits > kSafeDigits) {
            return false;
        }
        at = integer.end;
    }
    return static_cast<size_t>(end - p) == sql.size() - at && memcmp(p, sql.data() + at, sql.size() - at) == 0;
}

const StatementRef *RecentTexts::find(std::string_view sql, LexRules rules, uint32_t &digest) const {
    digest = sql.size() < kShortest || sql.size() > kLongest ? 0 : digest_of(sql);
    const Slot &slot = slots_[digest >> 24];
    return digest != 0 && slot.kept == digest && slot.text->rules == rules && slot.text->is(sql) ? &slot.text->statement
                                                                                                 : nullptr;
}

void RecentTexts::keep(std::string_view sql, LexRules rules, uint32_t digest, const StatementRef &statement) {
    Slot &slot = slots_[digest >> 24];
    if (digest == 0 || std::exchange(slot.seen, digest) != digest) {
        return;
    }
    if (slot.pause > 0) {
        slot.pause--;
        return;
    }
    auto text = std::make_unique<Text>();
    text->statement = statement;
    text->rules = rules;
    text->sql = sql;
    IntegerRecorder integers(*text);
    const bool fits = scan_tokens(text->sql, rules, integers) && integers.fit();
    slot.pause = !fits || slot.kept == digest ? kPause : 0;
    if (fits) {
        slot.text = std::move(text);
        slot.kept = digest;
    }
}

} // namespace pgbalancer
