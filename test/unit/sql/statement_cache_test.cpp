// What the statement cache keeps and evicts, that references stay valid, and that RecentTexts matches only texts with
// the same fingerprint.
#include "sql/catalog_facts.h"
#include "sql/statement_cache.h"
#include "unit/catalog_rows.h"

#include <map>
#include <random>
#include <string>
#include <vector>

#include "unit/test.h"

using namespace pgbalancer;

TEST(one_statement_is_parsed_once) {
    StatementCache cache(64);
    const StatementRef first = cache.classify("SELECT a FROM t WHERE b = 1", {});
    const StatementRef second = cache.classify("select a from t where b = 2 -- again", {});
    const StatementRef other = cache.classify("SELECT a FROM u WHERE b = 1", {});
    const auto counters = cache.counters();
    assert_true(&*first == &*second);
    assert_true(&*first != &*other);
    assert_int_equal(counters.hits, 1);
    assert_int_equal(counters.misses, 2);
    assert_int_equal(counters.evictions, 0);
    assert_int_equal(counters.uncached, 0);
}

TEST(a_doubtful_text_is_not_cached) {
    StatementCache cache(64);
    const StatementRef first = cache.classify("SELECT 'a", {});
    const StatementRef second = cache.classify("SELECT 'a", {});
    const StatementRef empty = cache.classify("", {});
    const auto counters = cache.counters();
    assert_true(&*first != &*second);
    assert_int_equal(first->what().kind, StatementKind::unknown);
    assert_int_equal(empty->what().kind, StatementKind::empty);
    assert_int_equal(counters.uncached, 2);
    assert_int_equal(counters.misses, 1);
}

TEST(a_syntax_error_is_cached) {
    StatementCache cache(64);
    const StatementRef first = cache.classify("SELEC 1", {});
    const StatementRef second = cache.classify("SELEC 2", {});
    assert_true(&*first == &*second);
    assert_int_equal(first->what().kind, StatementKind::unknown);
}

TEST(lex_rules_are_part_of_the_key) {
    StatementCache cache(64);
    const char *const sql = "SELECT 'a\\', nextval('s')";
    const StatementRef plain = cache.classify(sql, {});
    const StatementRef escaped = cache.classify(sql, {.standard_conforming_strings = false});
    assert_int_equal(plain->what().effects & kPinSequence, kPinSequence);
    assert_int_equal(escaped->what().kind, StatementKind::unknown);
}

TEST(large_results_are_not_kept) {
    std::string sql = "SELECT 1 FROM a";
    for (int i = 0; i < 400; ++i) {
        sql += ", a_rather_long_relation_name_" + std::to_string(i);
    }
    StatementCache cache(64);
    const StatementRef first = cache.classify(sql, {});
    const StatementRef second = cache.classify(sql, {});
    assert_true(&*first != &*second);
    assert_int_equal(first->what().relations.size(), 401);
    assert_int_equal(cache.counters().uncached, 2);
}

// Texts that have nothing in common but the cache.
std::string text_number(int i) { return "SELECT a FROM t" + std::to_string(i); }

TEST(the_cache_is_bounded) {
    StatementCache cache(100);
    const size_t capacity = cache.capacity();
    for (int i = 0; i < 1000; ++i) {
        (void)cache.classify(text_number(i), {});
    }
    const auto filled = cache.counters();
    assert_int_equal(capacity, 100);
    assert_int_equal(filled.misses, 1000);
    assert_int_equal(filled.evictions, 900);
    assert_int_equal(StatementCache(0).capacity(), 8);
    assert_int_equal(StatementCache(8192).capacity(), 8192);
}

TEST(as_many_statements_as_its_size_are_all_kept) {
    StatementCache cache(1000);
    for (int i = 0; i < 2000; ++i) {
        (void)cache.classify(text_number(i % 1000), {});
    }
    assert_int_equal(cache.counters().hits, 1000);
}

TEST(a_used_entry_is_not_evicted) {
    StatementCache cache(64);
    (void)cache.classify("SELECT favourite FROM t", {});
    for (int i = 0; i < 2000; ++i) {
        (void)cache.classify(text_number(i), {});
        (void)cache.classify("SELECT favourite FROM t", {});
    }
    assert_int_equal(cache.counters().hits, 2000);
}

TEST(references_outlive_eviction_and_cache) {
    std::vector<StatementRef> kept;
    {
        StatementCache cache(8);
        for (int i = 0; i < 100; ++i) {
            kept.push_back(cache.classify(text_number(i), {}));
        }
        StatementRef copy = kept.front();
        kept.push_back(copy);
        copy = kept.back();
        copy = StatementRef();
    }
    int wrong = 0;
    for (int i = 0; i < 100; ++i) {
        wrong += kept[static_cast<size_t>(i)]->what().relations.at(0) == "t" + std::to_string(i) ? 0 : 1;
    }
    assert_int_equal(wrong, 0);
    assert_true(&*kept.front() == &*kept.back());
}

TEST(effects_follow_the_facts) {
    StatementCache cache(64);
    CatalogFacts one(1);
    CatalogFacts other(2);
    const StatementRef statement = cache.classify("SELECT f(1), nextval('s')", {});
    const uint32_t unloaded = statement->effects(one);
    test::load_rows(one, "function|f1|sql|s|f");
    test::load_rows(other, "function|f1|volatile sql|s|f|LISTEN a");
    std::vector<uint32_t> loaded;
    for (int i = 0; i < 3; ++i) { // more databases than are remembered at once
        loaded.push_back(statement->effects(one));
        loaded.push_back(statement->effects(other));
        loaded.push_back(statement->effects(CatalogFacts(3)));
    }
    test::load_rows(one, "function|f1|volatile sql|s|f|LISTEN a");
    const uint32_t reloaded = statement->effects(one);
    assert_int_equal(unloaded & kOpaque, kOpaque);
    for (size_t i = 0; i < loaded.size(); ++i) {
        assert_int_equal((loaded[i] & kOpaque) != 0, i % 3 != 0);
        assert_int_equal(loaded[i] & kPinSequence, kPinSequence);
    }
    assert_int_equal(reloaded & kOpaque, kOpaque);
}

const FingerprintKey kKey({4711, 815});

// Remembers a text at once.
void keep(RecentTexts &known, std::string_view sql, const StatementRef &statement, LexRules rules = {}) {
    uint32_t digest = 0;
    (void)known.find(sql, rules, digest);
    known.keep(sql, rules, digest, statement);
    known.keep(sql, rules, digest, statement);
}

bool finds(const RecentTexts &known, std::string_view sql, LexRules rules = {}) {
    uint32_t digest = 0;
    return known.find(sql, rules, digest) != nullptr;
}

TEST(a_text_with_other_integers_is_known) {
    StatementCache cache(64);
    RecentTexts known;
    const std::string sql = "SELECT a FROM t WHERE id = 12 AND b > 3;";
    keep(known, sql, cache.classify(sql, {}));
    assert_true(finds(known, sql));
    assert_true(finds(known, "SELECT a FROM t WHERE id = 4 AND b > 987654321;"));
    assert_false(finds(known, "SELECT a FROM t WHERE id = 4 AND b > 9876543210;")); // another type for the grammar
    assert_false(finds(known, "SELECT a FROM t WHERE id = AND b > 9;"));
    assert_false(finds(known, "SELECT a FROM t WHERE id = 12 AND b > 3"));
    assert_false(finds(known, "SELECT a FROM t WHERE id = 12 AND b > 3; "));
    assert_false(finds(known, "SELECT a FROM t WHERE id = 1.2 AND b > 3;"));
    assert_false(finds(known, sql, {.standard_conforming_strings = false}));
}

TEST(a_text_seen_once_evicts_nothing) {
    StatementCache cache(64);
    RecentTexts known;
    const std::string sql = "SELECT a FROM favourite WHERE id = 1";
    keep(known, sql, cache.classify(sql, {}));
    for (int i = 0; i < 5000; ++i) {
        const std::string other = "SELECT a FROM " + std::string(1 + i % 60, static_cast<char>('a' + i % 26)) + " b";
        uint32_t digest = 0;
        if (known.find(other, {}, digest) == nullptr) {
            known.keep(other, {}, digest, cache.classify(other, {}));
        }
    }
    assert_true(finds(known, sql));
}

// Digits are changed wherever they stand: in names, strings, comments and parameters as well.
TEST(only_integers_may_differ) {
    static constexpr const char *kParts[] = {
        "SELECT ", "a1",         "t2.c3",      "'it''s 5'", "E'\\' 6'",    "\"q 7\"", "12",      "0",      "007",
        "1.5",     "1..3",       ".5",         "1e5",       "$1",          "$$ 1 $$", "$t$2$t$", "-- 5\n", "/* 3 */",
        "-",       "+",          ",",          "(",         ")",           "[1]",     ";",       "x'1F'",  "N'4'",
        "=",       "2147483647", "2147483648", " ",         "set_config(", "null",    "1 ,2,3",  "::int8", "<1",
    };
    std::mt19937 dice(20);
    StatementCache cache(8192);
    RecentTexts known;
    struct Met {
        std::string sql;
        StatementRef statement;
    };
    std::map<std::pair<uint64_t, uint64_t>, Met> by_fingerprint;
    int found = 0;
    for (int round = 0; round < 3000; ++round) {
        std::string sql = "SELECT * FROM t WHERE ";
        for (unsigned i = 0; i < 1 + dice() % 8; ++i) {
            sql += kParts[dice() % std::size(kParts)];
            sql += dice() % 3 == 0 ? "" : " ";
        }
        for (int change = 0; change < 12; ++change) {
            if (const auto key = fingerprint(sql, kKey, {})) {
                const auto at =
                    by_fingerprint.try_emplace({key->high, key->low}, Met{sql, cache.classify(sql, {})}).first;
                uint32_t digest = 0;
                const StatementRef *same = known.find(sql, {}, digest);
                if (same != nullptr && &**same != &*at->second.statement) {
                    fail_msg("«%s» is taken for another than «%s»", sql.c_str(), at->second.sql.c_str());
                }
                found += same != nullptr ? 1 : 0;
                if (same == nullptr) {
                    keep(known, sql, at->second.statement);
                }
            } else if (finds(known, sql)) {
                fail_msg("«%s» has no fingerprint", sql.c_str());
            }
            const size_t digit = sql.find_first_of("0123456789", dice() % sql.size());
            if (digit != std::string::npos) {
                sql.replace(digit, 1, std::to_string(dice() % (dice() % 4 == 0 ? 100000 : 10)));
            }
        }
    }
    assert_true(found > 1000);
}
