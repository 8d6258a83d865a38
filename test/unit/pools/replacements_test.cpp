// Which server connections are replaced, and when. Replacements closes real connections, so a whole worker runs.
#include "support/worker_scene.h"

#include "unit/test.h"

using namespace pgbalancer;
using namespace pgbalancer::test;

BEFORE_TESTS { (void)log_configure({.file = {}, .level = LogLevel::fatal}); }

// Returns the number of connections after the renewal, and after the next statement. The pool is that of u in u.
std::string connections_after(const char *before, Renewal why, uint64_t whose, const char *next) {
    Scene scene(WorkerHarness::small_config()); // with one connection at most
    (void)scene.client.sql(before);
    scene.harness.shared().renew(why, whose);
    scene.harness.settle();
    const size_t at_once = scene.harness.server_count();
    (void)scene.client.sql(next);
    return fmt::format("{} {}", at_once, scene.harness.server_count());
}

TEST(a_renewal_closes_the_connections_that_it_names_when_they_are_free) {
    const struct {
        Renewal why;
        uint64_t whose;
        bool closes;
    } cases[] = {
        {Renewal::defaults, SharedState::kAllNames, true},
        {Renewal::defaults, SharedState::name_key("u"), true},
        {Renewal::defaults, SharedState::name_key("other"), false},
        {Renewal::database, SharedState::name_key("u"), true},
        {Renewal::database, SharedState::name_key("other"), false},
        {Renewal::node, SharedState::node_key(0), true},
        {Renewal::node, SharedState::node_key(1), false},
        {Renewal::configuration, SharedState::kAllNames, false},
    };
    for (const auto &c : cases) {
        assert_string_equal(connections_after("select 1", c.why, c.whose, "select 1").c_str(),
                            c.closes ? "0 1" : "1 1");
        assert_string_equal(connections_after("begin; select 1", c.why, c.whose, "commit").c_str(),
                            c.closes ? "1 0" : "1 1");
    }
}
