// What has to be done before a client's prepared statement can be used on its server connection.
#include "child/state/prepared_statement.h"

#include <string_view>

#include "unit/test.h"

using namespace pgbalancer;
using Need = StatementsHere::Need;

struct Fixture {
    StatementCache cache{64};
    PreparedStatementTable table;
    ClientStatement statement(std::string_view settings = {}) {
        using namespace std::literals;
        PreparedStatementTable::Context context{
            .settings = settings, .rules = {}, .catalog_generation = 0, .now_ms = 0};
        ClientStatement named;
        named.statement = table.intern("SELECT 1", "\0\0"sv, context, cache);
        return named;
    }
};

struct Case {
    const char *description;
    uint32_t version; // that the client has parsed
    uint64_t shape;   // that it was shown; 0: none
    StatementsHere::There there;
    bool compared; // just now
    Need need;
};

const Case kCases[] = {
    {"it is not there", 1, 0, {}, false, Need::parse},
    {"not there, and the client knows what it returns", 1, 5, {}, false, Need::parse_and_compare},
    {"there as the client knows it", 1, 0, {true, 1, 7}, false, Need::nothing},
    {"there as a newer version", 1, 0, {true, 2, 0}, false, Need::nothing},
    {"the client has parsed it anew since", 2, 0, {true, 1, 7}, false, Need::parse},
    {"likewise, and was shown what it returns", 2, 5, {true, 1, 7}, false, Need::parse_and_compare},
    {"nobody has described it there", 1, 5, {true, 1, 0}, false, Need::compare},
    {"it returns the same", 1, 5, {true, 1, 5}, false, Need::nothing},
    {"it returns something else", 1, 5, {true, 1, 7}, false, Need::refusal},
    // Otherwise it would be parsed and compared without end.
    {"parsed for this use alone, and the same", 3, 5, {true, 0, 5}, true, Need::nothing},
    {"parsed for this use alone, and something else", 3, 5, {true, 0, 7}, true, Need::refusal},
    {"parsed for another use", 3, 5, {true, 0, 5}, false, Need::parse_and_compare},
};

TEST(what_a_use_needs) {
    int wrong = 0;
    for (const Case &c : kCases) {
        Fixture f;
        StatementsHere here;
        ClientStatement named = f.statement();
        named.version = c.version;
        named.shape = c.shape;
        if (c.compared) {
            here.note_compared(*named.statement);
        }
        const Need need = here.need_of(named, c.there);
        const Need next = here.need_of(named, {true, 0, named.shape});
        if (need != c.need || next == Need::nothing) { // a comparison serves once
            wrong++;
            print_message("%s: %d, then %d\n", c.description, static_cast<int>(need), static_cast<int>(next));
        }
    }
    assert_int_equal(wrong, 0);
}

TEST(a_meaning_of_its_own_is_nobody_elses) {
    Fixture f;
    ParameterSetTable table;
    const ParameterSetRef settings = table.intern({{"search_path", "SET search_path TO a"}});
    StatementsHere one;
    StatementsHere other;
    ClientStatement before = f.statement(settings->meaning());
    before.version = 4;
    const bool same_at_first = one.meaning(*settings) == settings->meaning() && one.version_of(before) == 4;
    one.use_private_context();
    other.use_private_context();
    const bool differ =
        one.meaning(*settings) != settings->meaning() && one.meaning(*settings) != other.meaning(*settings);
    ClientStatement since = f.statement(one.meaning(*settings));
    since.version = 4;
    const uint32_t of_before = one.version_of(before);
    const uint32_t of_since = one.version_of(since);
    one.use_shared_context();
    assert_true(same_at_first);
    assert_true(differ);
    assert_int_equal(of_before, 0);
    assert_int_equal(of_since, 4);
    assert_true(one.meaning(*settings) == settings->meaning());
}
