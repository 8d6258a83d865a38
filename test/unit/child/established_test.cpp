// Whom a server connection can serve, by what is set there.
#include "child/server/established.h"

#include "unit/test.h"

#include <string>

using namespace pgbalancer;

struct Client {
    ParameterSetRef birth;
    ParameterSetRef at_start;
    ParameterSetRef now;
    bool no_temp_schema = false;
    bool suits(const Established &there) const {
        return there.fits({.birth = birth, .at_start = at_start, .now = now, .no_temp_schema = no_temp_schema});
    }
};

TEST(custom_settings_are_for_those_who_have_them) {
    ParameterSetTable table;
    const ParameterSetRef none = table.empty();
    const ParameterSetRef custom = table.intern({{"app.user", "SET app.user = 'a'"}});
    Established there(none);
    assert_true((Client{none, none, none}.suits(there)));
    assert_false(there.set(table.intern({{"datestyle", "SET datestyle = 'ISO'"}})));
    assert_true((Client{none, none, none}.suits(there)));
    assert_true(there.set(custom));
    assert_false(there.set(custom)); // nothing new
    assert_false((Client{none, none, none}.suits(there)));
    assert_true((Client{none, none, custom}.suits(there)));
    (void)there.set(none);
    assert_false((Client{none, none, none}.suits(there))); // still visible, as an empty string
}

TEST(one_born_with_settings_is_for_those_who_started_with_them) {
    ParameterSetTable table;
    const ParameterSetRef none = table.empty();
    const ParameterSetRef mine = table.intern({{"work_mem", "SET work_mem = '8MB'"}});
    const ParameterSetRef others = table.intern({{"work_mem", "SET work_mem = '9MB'"}});
    Established there(none);
    there.be_born_with(mine);
    assert_false((Client{none, none, none}.suits(there)));
    assert_false((Client{none, others, others}.suits(there)));
    assert_true((Client{none, mine, mine}.suits(there)));
    assert_true((Client{mine, mine, mine}.suits(there)));
    Established neutral(none);
    assert_true((Client{none, mine, mine}.suits(neutral)));
    assert_false((Client{mine, mine, mine}.suits(neutral))); // it needs one on which RESET restores
}

TEST(the_temporary_schema_is_made_once) {
    ParameterSetTable table;
    const ParameterSetRef none = table.empty();
    Established there(none);
    assert_true((Client{none, none, none, true}.suits(there)));
    there.note_temp_schema();
    assert_false((Client{none, none, none, true}.suits(there)));
    assert_true((Client{none, none, none, false}.suits(there)));
}

TEST(digests_belong_to_sets_of_settings) {
    ParameterSetTable table;
    const ParameterSetRef none = table.empty();
    Established there(none);
    assert_null(there.digest());
    there.note_digest("first");
    (void)there.set(table.intern({{"a", "SET a = 1"}}));
    assert_null(there.digest());
    there.note_digest("second");
    (void)there.set(none);
    assert_string_equal(there.digest()->c_str(), "first");
    for (int i = 0; i < 8; i++) { // no more than these are remembered
        (void)there.set(table.intern({{"a", std::to_string(i)}}));
        there.note_digest("another");
    }
    (void)there.set(none);
    assert_null(there.digest());
}
