// statement_cache.h: maps a statement's text to its Classification, and parses each fingerprint only once.
//
// Owned by one worker, single-threaded. A hit costs at most one lexical pass and no allocation. The number of entries
// and their size are limited; a long text (outline.h) is analyzed every time. Results are reference counted. A result
// and its Classification stay valid while a reference exists, even after eviction or after the cache is destroyed.
#pragma once

#include "sql/catalog_facts.h"
#include "sql/classification.h"
#include "sql/fingerprint.h"
#include "sql/outline.h"

#include <array>
#include <cstddef>
#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <unordered_map>
#include <utility>
#include <vector>

namespace pgbalancer {

class CatalogFacts;
class RecentTexts;

// A Classification and what one database's catalog adds to it.
class CachedStatement {
  public:
    const Classification &what() const { return what_; }
    // Returns what analysis may read of this statement's `text`: all of it, or the outline of a long text.
    std::string_view readable(std::string_view text) const { return outline_ ? outline_->text : text; }
    bool is_long() const { return outline_ != nullptr; }
    size_t long_bytes() const { return outline_ ? outline_->whole_bytes : 0; }
    // Whether the outline covers only the text's beginning. The rest may do anything.
    bool is_unread() const { return outline_ && outline_->covers == Outline::Covers::beginning; }
    // Whether the whole text is short enough to replace calls in it (sequence_calls.h).
    bool can_be_rewritten() const { return long_bytes() <= 4 * kLongestRead; }
    // without_constants() of the first text that had this fingerprint.
    const std::string &shown_text() const { return shown_text_; }
    // A hash of shown_text(), which is the same in all workers.
    uint16_t shape() const { return shape_; }
    // The text and the identity in `bctl top`. The digest is the same in all workers, and covers all of readable().
    std::string counted_text() const;
    uint64_t digest() const { return digest_; }
    // Returns the text's effects together with those that the catalog adds. The result is computed once per version of
    // the facts, and cached for the last two versions or databases.
    uint32_t effects(const CatalogFacts &facts);
    // Returns CatalogFacts::knows(), cached like effects().
    bool is_known(const CatalogFacts &facts) { return memo(facts).known; }
    // Returns CatalogFacts::tables_of(), cached like effects(). Valid until the next call with other facts.
    const StatementTables &tables(const CatalogFacts &facts);
    // A value that the caller has derived from the effects, cached as long as they are. `rules` identifies the caller's
    // rule set. verdict() returns 0 if nothing is cached for these facts and rules.
    uint32_t verdict(const CatalogFacts &facts, uint32_t rules);
    void cache_verdict(const CatalogFacts &facts, uint32_t rules, uint32_t verdict);

    // How many runs with a row limit go to the primary, because a result has exceeded it (child/reads/row_limits.h).
    struct RowLimitPause {
        uint16_t length = 0;
        uint16_t left = 0;
    };
    RowLimitPause row_limit_pause;
    uint16_t trial_runs = 0; // how often it has run on trial (child/sequences/sequence_values.h)

    CachedStatement(const CachedStatement &) = delete;
    CachedStatement &operator=(const CachedStatement &) = delete;

  private:
    friend class StatementCache;
    friend class StatementRef;
    CachedStatement(std::string_view sql, LexRules rules, std::unique_ptr<const Outline> outline = nullptr);
    [[gnu::noinline]] ~CachedStatement() = default; // so that ~StatementRef() is short enough to be inlined

    struct Memo {
        uint64_t stamp = ~uint64_t{0}; // CatalogFacts::stamp(); all bits set if the memo is unused
        uint32_t effects = 0;
        uint32_t rules = 0;
        uint32_t verdict = 0;
        bool known = false;
        bool has_tables = false;
        StatementTables tables;
    };
    Memo &memo(const CatalogFacts &facts) {
        Memo &known = memos_[0].stamp == facts.stamp() ? memos_[0] : memos_[1];
        return known.stamp == facts.stamp() ? known : add_memo(facts);
    }
    Memo &add_memo(const CatalogFacts &facts);
    std::unique_ptr<const Outline> outline_; // null unless the text is long
    Classification what_;
    uint32_t references_ = 0;
    uint8_t next_memo_ = 0;
    std::array<Memo, 2> memos_;
    std::string shown_text_;
    uint16_t shape_;
    uint64_t digest_ = 0;
};

// A counted reference to a CachedStatement; null by default. The count is not atomic, because only one thread uses it.
class StatementRef {
  public:
    StatementRef() = default;
    explicit StatementRef(CachedStatement *statement) : statement_(statement) { retain(); }
    StatementRef(const StatementRef &other) : statement_(other.statement_) { retain(); }
    StatementRef(StatementRef &&other) noexcept : statement_(std::exchange(other.statement_, nullptr)) {}
    StatementRef &operator=(StatementRef other) noexcept {
        std::swap(statement_, other.statement_);
        return *this;
    }
    ~StatementRef() {
        if (statement_ != nullptr && --statement_->references_ == 0) {
            delete statement_;
        }
    }

    explicit operator bool() const { return statement_ != nullptr; }
    bool operator==(const StatementRef &) const = default;
    CachedStatement &operator*() const { return *statement_; }
    CachedStatement *operator->() const { return statement_; }

  private:
    void retain() {
        if (statement_ != nullptr) {
            ++statement_->references_;
        }
    }
    CachedStatement *statement_ = nullptr;
};

class StatementCache {
  public:
    struct Counters {
        uint64_t hits = 0;
        uint64_t misses = 0;    // texts that were parsed and then cached
        uint64_t evictions = 0; // entries removed to make room for a miss
        uint64_t uncached = 0;  // texts not cached: lexically doubtful (and not parsed), or too large
    };

    // The cache holds at most `max_entries` entries; a value below eight counts as eight.
    explicit StatementCache(size_t max_entries);
    ~StatementCache();
    StatementCache(const StatementCache &) = delete;
    StatementCache &operator=(const StatementCache &) = delete;

    // Never returns null. `sql` is a whole Query or Parse text without its terminating NUL.
    [[nodiscard]] StatementRef classify(std::string_view sql, LexRules rules);
    // The same for a long text, of which `maker` may have read some already.
    [[nodiscard]] StatementRef classify_long(std::string_view sql, OutlineMaker &maker);

    const Counters &counters() const { return counters_; }
    size_t capacity() const { return capacity_; }

  private:
    struct Entry {
        StatementRef statement;
        bool used = false; // the entry had a hit since the clock hand last passed it
    };
    struct LowBits {
        size_t operator()(const Fingerprint &key) const noexcept { return key.low; }
    };
    using Entries = std::unordered_map<Fingerprint, Entry, LowBits>;
    void insert(const Fingerprint &key, const StatementRef &statement);

    std::unique_ptr<RecentTexts> recent_texts_;
    FingerprintKey key_;
    size_t capacity_;
    Entries entries_;
    std::vector<Entries::value_type *> clock_; // all entries, in the order in which the eviction clock visits them
    size_t hand_ = 0;
    Counters counters_;
};

// A fast lookup for texts that equal a recent text, or differ from it only in integers.
//
// Applications repeat the same few texts, unchanged or with another integer key. Comparing with a remembered text costs
// a tenth of computing a fingerprint. The result is the same statement, because a fingerprint ignores the values of
// integers. The size is bounded; each StatementCache has one RecentTexts.
class RecentTexts {
  public:
    // Returns null if the text is not known; then pass `digest` to keep(). A result is valid until the next keep().
    const StatementRef *find(std::string_view sql, LexRules rules, uint32_t &digest) const;
    // Remembers `sql` when it is offered for the second time. `sql` must have a fingerprint.
    void keep(std::string_view sql, LexRules rules, uint32_t digest, const StatementRef &statement);

  private:
    static constexpr size_t kSlots = 256;
    static constexpr size_t kShortest = 16; // for a shorter text, the fingerprint is just as fast
    static constexpr size_t kLongest = 4096;
    static constexpr size_t kMaxIntegers = 16;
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
        std::array<Range, kMaxIntegers> integers; // positions in `sql`, in order; the first `count` are valid
        std::string sql;

        bool is(std::string_view other) const;
    };
    struct Slot {
        uint32_t kept = 0; // the digest of `text`
        uint32_t seen = 0; // the digest of the last text that keep() was offered
        uint8_t pause = 0; // how many more calls of keep() this slot ignores
        std::unique_ptr<Text> text;
    };
    class IntegerRecorder;
    static uint32_t digest_of(std::string_view sql);

    std::array<Slot, kSlots> slots_; // indexed by the highest byte of the digest
};

} // namespace pgbalancer
