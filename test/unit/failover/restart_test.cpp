// Under which conditions a server is restarted.
#include "failover/operation.h"

#include "unit/test.h"

using namespace pgbalancer;

TEST(restart_conditions_are_checked) {
    using enum NodeRole;
    constexpr RestartFacts kStandby{.pending = false, .role = standby, .version = 160004};
    constexpr RestartFacts kPending{.pending = true, .role = primary, .version = 150000};
    struct {
        RestartConditions conditions;
        RestartFacts server;
        std::string_view unmet; // a part of it; empty: all hold
    } const cases[] = {
        {{}, kStandby, ""},
        {{.pending = 1}, kStandby, "no parameter change is waiting"},
        {{.pending = 1}, kPending, ""},
        {{.role = standby}, kStandby, ""},
        {{.role = primary}, kStandby, "not a primary"},
        {{.older_than = 160004}, kStandby, "16.4 is not older than 16.4"},
        {{.older_than = 160005}, kStandby, ""},
        {{.older_than = 160000}, kPending, ""},
        {{.pending = 1, .role = primary, .older_than = 160000}, kPending, ""},
        {{.pending = 1, .role = standby, .older_than = 160000}, kPending, "not a standby"},
    };
    for (size_t i = 0; i < std::size(cases); i++) {
        const std::string unmet = unmet_condition(cases[i].conditions, cases[i].server);
        if (unmet.empty() != cases[i].unmet.empty() || !unmet.contains(cases[i].unmet)) {
            fail_msg("case %zu: %s", i, unmet.c_str());
        }
    }
}
