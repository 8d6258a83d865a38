// How many pgbalancers it takes to find a server lost.
#include "failover/vote_policy.h"

#include <vector>

#include "unit/test.h"

using namespace pgbalancer;

constexpr PeerVote kLost{.said = true, .lost = true};
constexpr PeerVote kThere{.said = true, .lost = false};
constexpr PeerVote kSilent{};

struct Case {
    const char *what;
    std::vector<PeerVote> others;
    bool consensus;
    bool lost;
};

TEST(cases) {
    const Case all[] = {
        {"nobody else is asked", {}, true, true},
        {"one of two has not agreed", {kThere}, true, false},
        {"both", {kLost}, true, true},
        {"two of three, and the third still reaches it", {kLost, kThere}, true, true},
        {"only this one", {kThere, kThere}, true, false},
        {"the third was lost with the server", {kLost, kSilent}, true, true},
        {"nobody else speaks", {kSilent, kSilent}, true, false},
        {"half of four is no majority", {kLost, kThere, kThere}, true, false},
        {"three of five", {kLost, kLost, kThere, kSilent}, true, true},
        {"the leader's own view is enough", {kThere, kThere}, false, true},
    };
    for (const Case &c : all) {
        if (is_lost_to_all(c.others, c.consensus) != c.lost) {
            fail_msg("%s", c.what);
        }
    }
}
