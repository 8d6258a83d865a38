// The order in which everything ends.
#include "main/process/child_policy.h"

#include "unit/test.h"

using namespace pgbalancer;
using namespace std::chrono_literals;
using enum ShutDownMode;

struct Case {
    const char *what;
    ShutdownView view;
    ShutdownStep step;
};

TEST(steps) {
    const Case cases[] = {
        {"smart waits for the sessions, a day if need be", {smart, 2, 1, false, false, 24h}, ShutdownStep::wait},
        {"smart, the workers have gone", {smart, 0, 1, false, false, 1h}, ShutdownStep::stop_others},
        {"the others are given time", {smart, 0, 1, true, false, 4s}, ShutdownStep::wait},
        {"and no more than that", {smart, 0, 1, true, false, 5s}, ShutdownStep::kill_all},
        {"fast gives the workers time", {fast, 1, 1, false, false, 9s}, ShutdownStep::wait},
        {"and no more than that", {fast, 1, 1, false, false, 10s}, ShutdownStep::kill_all},
        {"fast, the workers have gone late", {fast, 0, 1, false, false, 11s}, ShutdownStep::stop_others},
        {"immediate", {immediate, 2, 1, false, false, 0s}, ShutdownStep::kill_all},
        {"immediate, only others", {immediate, 0, 1, false, false, 0s}, ShutdownStep::kill_all},
        {"nobody left", {smart, 0, 0, false, false, 0s}, ShutdownStep::finish},
        {"nobody left", {immediate, 0, 0, true, false, 1h}, ShutdownStep::finish},
        {"an operation is given time", {fast, 0, 0, true, true, 9s}, ShutdownStep::await_operation},
        {"and then goes on alone", {fast, 0, 0, true, true, 10s}, ShutdownStep::finish},
        {"at once", {immediate, 0, 0, true, true, 0s}, ShutdownStep::finish},
        {"the last sessions need the other pgbalancers",
         {smart, 1, 2, false, false, 1h, Leave::due},
         ShutdownStep::wait},
        {"smart, and then leaves them", {smart, 0, 2, false, false, 1h, Leave::due}, ShutdownStep::leave},
        {"fast does so, too", {fast, 0, 2, false, false, 0s, Leave::due}, ShutdownStep::leave},
        {"which takes a moment", {smart, 0, 2, false, false, 1s, Leave::begun}, ShutdownStep::wait},
        {"and no more than that", {smart, 0, 2, false, false, 2s, Leave::begun}, ShutdownStep::stop_others},
        {"it has left", {smart, 0, 1, false, false, 1s}, ShutdownStep::stop_others},
        {"immediate leaves nobody", {immediate, 0, 2, false, false, 0s, Leave::due}, ShutdownStep::kill_all},
    };
    for (const Case &c : cases) {
        const ShutdownStep step = decide_shutdown(c.view);
        if (step != c.step) {
            fail_msg("%s: step %d", c.what, static_cast<int>(step));
        }
    }
}
