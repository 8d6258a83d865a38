// KnownTexts: what it takes for the same statement has the same fingerprint, whatever surrounds the numbers.
#include "sql/statement_cache.h"

#include <map>
#include <random>
#include <string>

#include "unit/test.h"

using namespace pgbalancer;

const FingerprintKey kKey({4711, 815});

// Remembers a text at once.
void keep(KnownTexts &known, std::string_view sql, const StatementRef &statement, LexRules rules = {}) {
    uint32_t digest = 0;
    (void)known.find(sql, rules, digest);
    known.keep(sql, rules, digest, statement);
    known.keep(sql, rules, digest, statement);
}

bool finds(const KnownTexts &known, std::string_view sql, LexRules rules = {}) {
    uint32_t digest = 0;
    return known.find(sql, rules, digest) != nullptr;
}

TEST(another_key_is_the_same_text) {
    StatementCache cache(64);
    KnownTexts known;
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

TEST(what_comes_once_displaces_nothing) {
    StatementCache cache(64);
    KnownTexts known;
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
    KnownTexts known;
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
