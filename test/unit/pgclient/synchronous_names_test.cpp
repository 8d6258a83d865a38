// Which standbys satisfy a value of synchronous_standby_names.
#include "pgclient/server_text.h"

#include "unit/test.h"

using namespace pgbalancer;

struct NamesCase {
    const char *value;
    uint32_t needed;
    std::vector<std::string> names;
};

TEST(values_are_read_as_postgresql_reads_them) {
    const std::vector<NamesCase> cases = {
        {"", 0, {}},
        {"  ", 0, {}},
        {"a", 1, {"a"}},
        {"a , b,*", 1, {"a", "b", "*"}},
        {"2", 1, {"2"}},
        {"2(a,b)", 2, {"a", "b"}},
        {"first 3 (a, 2)", 3, {"a", "2"}},
        {"ANY\t2\n(\"db-1\", \"a (b), \"\"c\"\"\")", 2, {"db-1", "a (b), \"c\""}},
        {"\"any\", \"not closed", 1, {"any", "not closed"}},
    };
    for (const NamesCase &c : cases) {
        const SynchronousNames parsed = parse_synchronous_names(c.value);
        if (parsed.needed != c.needed || parsed.names != c.names) {
            fail_msg("%s", c.value);
        }
    }
}

TEST(commits_need_enough_listed_standbys) {
    const std::vector<std::string> two = {"One", "other"};
    assert_true(parse_synchronous_names("").is_met_by({}));
    assert_false(parse_synchronous_names("*").is_met_by({}));
    assert_true(parse_synchronous_names("one").is_met_by(two));
    assert_true(parse_synchronous_names("ANY 2 (*)").is_met_by(two));
    assert_false(parse_synchronous_names("ANY 2 (one, one, third)").is_met_by(two));
}
