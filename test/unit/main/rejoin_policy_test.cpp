// Which standby is told again whom to follow.
#include "main/operation_policy.h"

#include <vector>

#include "unit/test.h"

using namespace pgbalancer;
using namespace std::chrono_literals;

constexpr StandbyView kReceives{.standby = true, .receiving = true};
constexpr StandbyView kIdle{.standby = true};
constexpr StandbyView kNone{}; // down, or a primary

struct Moment {
    std::chrono::seconds at;
    std::vector<StandbyView> nodes;
    uint64_t primary;
    int told;
    std::chrono::seconds look_at; // 0 = not needed
};

struct Case {
    const char *what;
    std::vector<Moment> moments;
};

TEST(standbys) {
    const Case cases[] = {
        {"all is well", {{1s, {kNone, kReceives}, 1, -1, 0s}, {100s, {kNone, kReceives}, 1, -1, 0s}}},
        {"it finds its way by itself", {{1s, {kNone, kIdle}, 1, -1, 8s}, {5s, {kNone, kReceives}, 1, -1, 0s}}},
        {"it does not, and is told, and again after a while",
         {{1s, {kNone, kIdle}, 1, -1, 8s},
          {8s, {kNone, kIdle}, 1, 1, 0s},
          {99s, {kNone, kIdle}, 1, -1, 308s},
          {308s, {kNone, kIdle}, 1, 1, 0s},
          {309s, {kNone, kIdle}, 1, -1, 608s}}},
        {"and again when the primary has changed",
         {{1s, {kNone, kIdle}, 1, -1, 8s}, {8s, {kNone, kIdle}, 1, 1, 0s}, {99s, {kNone, kIdle}, 2, 1, 0s}}},
        {"and when it had received and lost it",
         {{1s, {kIdle}, 1, -1, 8s},
          {8s, {kIdle}, 1, 0, 0s},
          {9s, {kReceives}, 1, -1, 0s},
          {20s, {kIdle}, 1, -1, 27s},
          {27s, {kIdle}, 1, 0, 0s}}},
        {"not when it was only away",
         {{1s, {kIdle}, 1, -1, 8s}, {8s, {kIdle}, 1, 0, 0s}, {9s, {kNone}, 1, -1, 0s}, {20s, {kIdle}, 1, -1, 308s}}},
        {"one after the other",
         {{1s, {kIdle, kIdle}, 1, -1, 8s}, {9s, {kIdle, kIdle}, 1, 0, 0s}, {10s, {kIdle, kIdle}, 1, 1, 309s}}},
        {"its time counts anew after it was away",
         {{1s, {kIdle}, 1, -1, 8s}, {7s, {kNone}, 1, -1, 0s}, {8s, {kIdle}, 1, -1, 15s}}},
    };
    for (const Case &c : cases) {
        RejoinWatch watch;
        for (const Moment &m : c.moments) {
            const RejoinDecision decision = watch.look(m.nodes, m.primary, m.at);
            const auto look_at = decision.look_at.value_or(0s);
            if (decision.node != m.told || look_at != m.look_at) {
                fail_msg("%s, at %lld s: node %d, look again at %lld s", c.what, static_cast<long long>(m.at.count()),
                         decision.node, static_cast<long long>(look_at / 1s));
            }
        }
    }
}
