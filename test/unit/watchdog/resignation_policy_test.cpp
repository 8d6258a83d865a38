// When who leads hands that over, and to whom.
#include "watchdog/leader_lease.h"

#include "unit/test.h"

using namespace pgbalancer;

constexpr LeadContender able(int priority = 1) {
    return {.able = true, .unfit = false, .primary_lost = false, .priority = priority};
}
constexpr LeadContender blind(int priority = 1) {
    return {.able = true, .unfit = false, .primary_lost = true, .priority = priority};
}
constexpr LeadContender feeble(int priority = 1) {
    return {.able = true, .unfit = true, .primary_lost = false, .priority = priority};
}
constexpr LeadContender kAway = {};

TEST(leadership_goes_where_it_is_better_placed) {
    using enum ResignReason;
    struct {
        const char *what;
        PerPeer<LeadContender> peers; // the first one leads
        bool needs_consensus;
        Successor successor;
    } const cases[] = {
        {"nothing is better elsewhere", {able(), able(), able()}, true, {none, -1}},
        {"a higher priority", {able(), able(2), able(3)}, true, {priority, 2}},
        {"of one that is lost", {able(), able(2), kAway}, true, {priority, 1}},
        {"of one that is not fit", {able(), able(), feeble(3)}, true, {none, -1}},
        {"it stops", {kAway, able(), able(2)}, true, {leaving, 2}},
        {"it stops, and all others are unfit", {kAway, feeble(), feeble()}, true, {leaving, 1}},
        {"it stops alone", {kAway}, true, {none, -1}},
        {"it is not fit", {feeble(5), feeble(4), able()}, true, {ResignReason::unfit, 2}},
        {"nobody is", {feeble(), feeble(), feeble()}, true, {none, -1}},
        {"most find the primary lost", {able(), blind(), blind(2)}, true, {sees_more, 2}},
        {"one does", {able(), blind(5), able()}, true, {none, -1}},
        {"all do, the leader too", {blind(), blind(), blind()}, true, {none, -1}},
        {"one view is enough, and that is the leader's", {able(), blind(), blind()}, false, {none, -1}},
        {"the better one would hand it back", {blind(), blind(), able(5)}, true, {none, -1}},
    };
    for (const auto &[what, peers, needs_consensus, successor] : cases) {
        if (!(choose_successor(0, 0b111, peers, needs_consensus) == successor)) {
            fail_msg("%s", what);
        }
    }
}
