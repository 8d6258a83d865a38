// Which entry a server's postgresql.auto.conf gets for a stored parameter, and how the entry is written.
#include "failover/decisions/parameter_policy.h"

#include "unit/test.h"

using namespace pgbalancer;

TEST(a_standby_keeps_a_limit_until_its_primary_has_less) {
    using Reason = EntryDecision::Reason;
    const auto limit = [](ServerValue entry, int64_t needed) {
        return ParameterOnServer{.value = "200",
                                 .source = "configuration file",
                                 .needs_restart = true,
                                 .entry = std::move(entry),
                                 .other_entry = "100",
                                 .needed = needed};
    };
    const struct {
        const char *what;
        ServerValue stored;
        ParameterOnServer setting;
        EntryDecision expected;
    } cases[] = {
        {"raised", "300", limit("200", 200), {"300"}},
        {"lowered on the primary", "150", limit("200", 0), {"150"}},
        {"lowered", "150", limit("200", 200), {"200", Reason::held}},
        {"lowered, and the primary has restarted", "150", limit("200", 150), {"150"}},
        {"lowered, and a server with more was promoted", "150", limit("150", 200), {"200", Reason::held}},
        {"reset to less", std::nullopt, limit("200", 200), {"200", Reason::held}},
        {"reset to enough", std::nullopt, limit("200", 100), {std::nullopt}},
        {"postgresql.conf has enough", "50", limit(std::nullopt, 100), {std::nullopt, Reason::held}},
        {"octal", "0300", limit("200", 200), {"200", Reason::held}},
        {"with an exponent", "3e2", limit("200", 200), {"3e2"}},
    };
    for (const auto &one : cases) {
        if (decide_entry(one.stored, one.setting, false) != one.expected) {
            fail_msg("%s", one.what);
        }
    }
}

TEST(the_entry_of_a_list_has_each_item_apart) {
    const struct {
        const char *name;
        const char *value;
        const char *expected; // null for an error
    } cases[] = {
        {"datestyle", "ISO, DMY", "'ISO, DMY'"},
        {"search_path", R"( "$user" ,Public,"a ""b"", c's")", R"('$user', 'public', 'a "b", c''s')"},
        {"search_path", R"("")", "''"},
        {"shared_preload_libraries", "One, /my libs/two", "'One', '/my libs/two'"},
        {"search_path", "a b", nullptr},
        {"search_path", "a,", nullptr},
        {"search_path", "a,,b", nullptr},
        {"search_path", R"("a"b)", nullptr},
        {"search_path", R"("a)", nullptr},
    };
    for (const auto &one : cases) {
        const auto statement = entry_statement(one.name, one.value);
        const bool is_right =
            one.expected == nullptr
                ? !statement
                : statement && *statement == fmt::format("ALTER SYSTEM SET \"{}\" = {}", one.name, one.expected);
        if (!is_right) {
            fail_msg("%s = %s", one.name, one.value);
        }
    }
}
