#include "sql/statement_cache.h"

#include "sql/catalog_facts.h"
#include "sql/classifier.h"
#include "sql/known_texts.h"

#include <algorithm>
#include <string>
#include <utility>

namespace pgbalancer {

namespace {

// Longer texts and larger results are not cached. This bounds an entry's size and the odds of a fingerprint collision.
constexpr size_t kLongestKept = 256 * 1024;
constexpr size_t kLargestKept = 8 * 1024;

size_t footprint(const Classification &what) {
    size_t bytes = what.name.size() + what.attributes.size() * sizeof(uint32_t);
    for (const auto *names :
         {&what.functions, &what.relations, &what.filled, &what.operators, &what.types, &what.builtins, &what.queries,
          &what.written, &what.temporary, &what.transient, &what.altered, &what.dropped}) {
        for (const std::string &name : *names) {
            bytes += sizeof(std::string) + name.size();
        }
    }
    return bytes;
}

} // namespace

CachedStatement::Memo &CachedStatement::memo(const CatalogFacts &facts) {
    const uint64_t stamp = facts.stamp();
    for (Memo &memo : memos_) {
        if (memo.stamp == stamp) {
            return memo;
        }
    }
    Memo &memo = memos_[next_memo_];
    next_memo_ = static_cast<uint8_t>((next_memo_ + 1) % memos_.size());
    memo.stamp = stamp;
    memo.effects = what_.effects | facts.effects_of(what_);
    memo.rules = memo.verdict = 0;
    memo.has_tables = false;
    return memo;
}

const StatementTables &CachedStatement::tables(const CatalogFacts &facts) {
    Memo &known = memo(facts);
    if (!known.has_tables) {
        facts.tables_of(what_, known.tables);
        known.has_tables = true;
    }
    return known.tables;
}

uint32_t CachedStatement::effects(const CatalogFacts &facts) { return memo(facts).effects; }

uint32_t CachedStatement::verdict(const CatalogFacts &facts, uint32_t rules) {
    const Memo &known = memo(facts);
    return known.rules == rules ? known.verdict : 0;
}

void CachedStatement::keep_verdict(const CatalogFacts &facts, uint32_t rules, uint32_t verdict) {
    Memo &known = memo(facts);
    known.rules = rules;
    known.verdict = verdict;
}

StatementCache::StatementCache(size_t max_entries)
    : known_texts_(std::make_unique<KnownTexts>()), capacity_(std::max<size_t>(max_entries, 8)) {}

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

StatementRef StatementCache::classify(std::string_view sql, LexRules rules) {
    uint32_t digest = 0;
    if (const StatementRef *known = known_texts_->find(sql, rules, digest)) {
        ++counters_.hits;
        return *known;
    }
    const auto key = sql.size() <= kLongestKept ? fingerprint(sql, key_, rules) : std::nullopt;
    if (!key) {
        ++counters_.uncached;
        return StatementRef(new CachedStatement(classify_text(sql, rules)));
    }
    if (const auto known = entries_.find(*key); known != entries_.end()) {
        Entry &entry = known->second;
        ++counters_.hits;
        entry.used = true;
        known_texts_->keep(sql, rules, digest, entry.statement);
        return entry.statement;
    }
    StatementRef statement(new CachedStatement(classify_text(sql, rules)));
    if (footprint(statement->what()) > kLargestKept) {
        ++counters_.uncached;
        return statement;
    }
    ++counters_.misses;
    insert(*key, statement);
    return statement;
}

} // namespace pgbalancer
