// Transaction commands, names of custom settings, and which SET can be replayed.
#include "child/state/statement_text.h"
#include "sql/statement_cache.h"

#include <algorithm>
#include <memory>
#include <string>

#include "unit/test.h"

using namespace pgbalancer;

StatementRef classify(std::string_view text) {
    static const auto cache = std::make_unique<StatementCache>(64);
    return cache->classify(text, {});
}

TEST(transaction_commands_are_begin_commit_and_rollback) {
    const std::pair<const char *, bool> cases[] = {
        {"BEGIN", true},
        {"COMMIT", true},
        {"END", true},
        {"ROLLBACK", true},
        {"ABORT", true},
        {"SAVEPOINT a", false},
        {"RELEASE a", false},
        {"ROLLBACK TO a", false},
        {"SELECT 1", false},
        {"", false},
        {"BEGIN; COMMIT", false},
        {"PREPARE TRANSACTION 'a'", false},
        {"COMMIT PREPARED 'a'", false},
    };
    for (const auto &[text, expected] : cases) {
        const bool is_one = is_transaction_command(classify(text)->what().kind);
        assert_int_equal(is_one, expected);
    }
}

TEST(custom_settings_are_found) {
    const std::pair<const char *, const char *> cases[] = {
        {"SET app.tenant = 'bob'", "app.tenant "},
        {"SET SESSION App.Tenant TO 1", "app.tenant "},
        {"SET \"App\".\"User\" TO 1", "app.user "},
        {"RESET app.tenant", "app.tenant "},
        {"SET work_mem = '1MB'", ""},
        {"SELECT 1", ""},
        {"SELECT set_config('app.user', 'bob', false)", "app.user "},
        {"SELECT pg_catalog.SET_CONFIG ( 'App.User' , $1, false)", "app.user "},
        {"SELECT \"set_config\"('app.user', 'bob', false)", "app.user "},
        {"SELECT set_config('work_mem', '1MB', false)", ""},
        {"SELECT set_config('a.b', '1', false), set_config('c.d', '2', false)", "a.b c.d "},
        {"SELECT set_config('a.b', set_config('c.d', '2', false), false)", "a.b c.d "},
        {"SET a.b = 1; SET SESSION c.d = 2", "a.b c.d "},
        {"set a.b to 1;SET session \"C\".d = 2; SET x = 1; SET \"e\".\"f.g\" = 1", "a.b c.d e.f.g "},
        {"SELECT 1; SELECT set_config('a.b', '1', true); SET c.d = 1", "c.d a.b "},
        {"BEGIN; SELECT set_config", ""},
    };
    for (const auto &[text, expected] : cases) {
        std::string got;
        for (const std::string &name : custom_settings_in(classify(text)->what(), text)) {
            got += name + " ";
        }
        for (const SetConfigCall &call : set_config_calls(text)) {
            got += call.name.contains('.') ? call.name + " " : "";
        }
        if (got != expected) {
            fail_msg("%s", text);
        }
    }
}

TEST(a_name_that_is_not_in_the_text_is_noticed) {
    const std::pair<const char *, bool> cases[] = {
        {"SELECT set_config('app.user', 'bob', false)", false},
        {"SELECT set_config('work_mem', '1MB', false)", false},
        {"SET app.tenant = 1", false},
        {"SELECT set_config($1, $2, false)", true},
        {"SELECT set_config(name, '1', false) FROM t", true},
        {"SELECT set_config('app.' || x, '1', false)", true},
        {"SELECT set_config('app.' 'user', '1', false)", true},
        {"SELECT set_config('it''s', '1', false)", true},
        {"SELECT set_config(E'app.user', '1', false)", true},
        {"SELECT set_config('app\\.user', '1', false)", true},
        {"SELECT set_config($$app.user$$, '1', false)", true},
        {"SELECT set_config(setting_name => 'a.b', new_value => '1', is_local => false)", true},
        {"SELECT set_config('a.b', '1', false), set_config($1, '1', false)", true},
        {"SELECT set_config(", true},
        {"SELECT set_config('a", true},
        {"SELECT set_config('a'", true},
    };
    for (const auto &[text, expected] : cases) {
        const bool unknown =
            std::ranges::any_of(set_config_calls(text), [](const auto &call) { return call.name.empty(); });
        if (unknown != expected) {
            fail_msg("%s", text);
        }
    }
}

TEST(set_config_for_a_built_in_setting_is_noticed) {
    const std::pair<const char *, bool> cases[] = {
        {"SELECT 1", false},
        {"SELECT set_config('app.user', '1', true)", false},
        {"SELECT set_config('TimeZone', '1', true)", true},
        {"SELECT set_config('a.b', '1', true), set_config('TimeZone', '1', true)", true},
        {"SELECT set_config($1, '1', true)", true},
    };
    for (const auto &[text, expected] : cases) {
        const bool others = calls_set_config_for_others(text);
        assert_int_equal(others, expected);
    }
}

// A text may end anywhere: nothing behind it is looked at.
TEST(no_scan_reads_beyond_the_text) {
    const std::string_view whole = "/* a */ SET \"a\".b = 1; SELECT set_config ( 'c.d' , '1') -- b";
    size_t strange = 0;
    for (size_t size = 0; size <= whole.size(); size++) {
        const std::unique_ptr<char[]> exact(new char[size]);
        std::copy_n(whole.begin(), size, exact.get());
        const std::string_view text(exact.get(), size);
        Classification several;
        several.kind = StatementKind::multiple;
        for (const std::string &name : custom_settings_in(several, text)) {
            strange += name == "a." || name == "a.b" || name == "c.d" ? 0 : 1;
        }
        (void)set_config_calls(text);
        (void)may_be_begin(text);
        strange += starts_transaction(text) ? 1 : 0;
        (void)has_options(text);
    }
    assert_int_equal(strange, 0);
}

struct Case {
    std::string text;
    bool without_role;
    bool with_role;
};

TEST(only_a_simple_set_needs_no_probe) {
    const Case cases[] = {
        {"SET work_mem = '1MB'", true, false},
        {"RESET work_mem", true, false},
        {"SET ROLE other", false, false},
        {"RESET ROLE", true, true},
        {"SET SESSION AUTHORIZATION other", false, false},
        {"RESET ALL", true, false},
        {"SET DateStyle = 'ISO, YMD'", true, false},
        {"SET DateStyle = ISO", false, false}, // the order of day and month stays as it was
        {"SET app.name = 'caf\xc3\xa9'", true, false},
        {"SET search_path = 'caf\xc3\xa9'", false, false},
        {"SET app.name = E'a\\nb'", false, false},
        {"SET app.name = '" + std::string(1100, 'x') + "'", false, false},
        {"SET LOCAL work_mem = '1MB'", false, false},
        {"SELECT set_config('work_mem', '1MB', false)", false, false},
        {"SET work_mem = '1MB'; SELECT 1", false, false},
    };
    StatementCache cache(64);
    for (const Case &c : cases) {
        const StatementRef statement = cache.classify(c.text, {});
        const Classification &what = statement->what();
        if (is_simple_set(what, what.effects, c.text, false) != c.without_role ||
            is_simple_set(what, what.effects, c.text, true) != c.with_role) {
            fail_msg("wrong: %s", c.text.c_str());
        }
    }
}
