// Which SET and RESET the session can follow by their text alone.
#include "child/state/statement_text.h"

#include "sql/statement_cache.h"

#include <cstdio>
#include <string>

#include "unit/test.h"

using namespace pgbalancer;

struct Case {
    std::string text;
    bool without_role;
    bool with_role;
};

TEST(what_a_text_tells) {
    const Case cases[] = {
        {"SET work_mem = '1MB'", true, false},
        {"RESET work_mem", true, false},
        {"SET ROLE other", false, false},
        {"RESET ROLE", true, true},
        {"SET SESSION AUTHORIZATION other", false, false},
        {"RESET ALL", true, false},
        {"SET DateStyle = 'ISO, YMD'", true, false},
        {"SET DateStyle = ISO", false, false}, // the order of day and month stays as it was
        {"SET app.name = 'caf\xc3\xa9'", false, false},
        {"SET app.name = E'a\\nb'", false, false},
        {"SET app.name = '" + std::string(1100, 'x') + "'", false, false},
        {"SET LOCAL work_mem = '1MB'", false, false},
        {"SELECT set_config('work_mem', '1MB', false)", false, false},
        {"SET work_mem = '1MB'; SELECT 1", false, false},
    };
    StatementCache cache(64);
    int wrong = 0;
    for (const Case &c : cases) {
        const StatementRef statement = cache.classify(c.text, {});
        const Classification &what = statement->what();
        if (tells_what_it_sets(what, what.effects, c.text, false) != c.without_role ||
            tells_what_it_sets(what, what.effects, c.text, true) != c.with_role) {
            fprintf(stderr, "wrong: %s\n", c.text.c_str());
            wrong++;
        }
    }
    assert_int_equal(wrong, 0);
}
