// Runs the supervisor's real decisions and the real operations against model servers, while servers, pgbalancers and
// links fail, and operators interfere (scenario.h). cluster.h lists the invariants.
#include "common/text.h"
#include "simulation/cluster/site_scenario.h"

#include <cstdlib>
#include <sys/syscall.h>

#include "unit/test.h"

using namespace pgbalancer;
using namespace pgbalancer::test;

// The product and libevent read the simulated time. The wall clock shows the seconds since the seed began.
extern "C" int clock_gettime(clockid_t clock, timespec *time) noexcept {
    if (now_us == 0) {
        return static_cast<int>(syscall(SYS_clock_gettime, clock, time));
    }
    *time = {.tv_sec = now_us / kSecond, .tv_nsec = now_us % kSecond * 1000};
    return 0;
}

unsigned from_environment(const char *name, unsigned otherwise) {
    const char *text = getenv(name);
    return text == nullptr ? otherwise : number_or_zero<unsigned>(text);
}

std::string run_plan(const Plan &plan, Totals &totals, bool shows = false) {
    (void)log_configure({.file = {}, .level = shows ? LogLevel::notice : LogLevel::fatal});
    now_us = 86400 * kSecond;
    std::string violation = plan.has_other_site ? SiteScenario(plan, totals).run() : Scenario(plan, totals).run();
    now_us = 0;
    return violation;
}

// SIMULATION_MODE selects one test.
bool is_wanted(std::string_view mode) {
    const char *wanted = getenv("SIMULATION_MODE");
    return wanted == nullptr || wanted == mode;
}

// Returns the number of seeds, each of which has run as a variant of `plan`.
int run_seeds(const char *mode, Plan plan, unsigned usual_count, Totals &totals) {
    const unsigned first = from_environment("SIMULATION_SEED", 1);
    const int schedules = static_cast<int>(from_environment("SIMULATION_SCHEDULES", usual_count));
    const int count = plan.has_other_site ? (schedules + 3) / 4 : schedules; // a site's schedule is longer
    const bool shows = from_environment("SIMULATION_SHOWS", 0) != 0;
    int wrong = 0;
    for (plan.seed = first; plan.seed < first + count; plan.seed++) {
        plan.is_managed = plan.has_other_site ? plan.seed % 4 < 2 : plan.is_managed;
        plan.has_slow_disks = plan.seed % 19 < 10;
        if (const std::string violation = run_plan(plan, totals, shows); !violation.empty()) {
            if (Totals unused; wrong++ == 0 && !shows) {
                run_plan(plan, unused, true);
            }
            print_error("SIMULATION_MODE=%s SIMULATION_SEED=%u: %s\n", mode, plan.seed, violation.c_str());
        }
    }
    print_message("%d clusters: %d commits, %d failovers, %d switchovers, %d servers overwritten, %d elections, "
                  "%d reloads, %d operations interrupted, %d steps of synchronous_mode, health asked %d times while "
                  "writes waited, %d writes of files lost; %d clusters took writes again without a request\n",
                  count, totals.commits, totals.failovers, totals.switchovers, totals.overwrites, totals.elections,
                  totals.reloads, totals.interruptions, totals.lists, totals.health_checks, totals.lost_writes,
                  totals.healed_alone);
    assert_int_equal(wrong, 0);
    return count;
}

void run_random_schedules(bool is_managed, unsigned usual_count) {
    const char *mode = is_managed ? "on" : "off";
    if (!is_wanted(mode)) {
        return;
    }
    Totals totals;
    const int count = run_seeds(mode, {.seed = 0, .is_managed = is_managed}, usual_count, totals);
    // A pgbalancer that did nothing would break no invariant.
    if (count >= 100) {
        assert_true(totals.commits > 10 * count && totals.failovers > count / 2 && totals.overwrites > count / 4);
        assert_true(totals.switchovers > count / 20 && totals.elections > count / 4 && totals.health_checks > count);
        assert_true(totals.reloads > count / 4 && totals.interruptions > count / 10 && totals.lost_writes > count / 50);
        assert_true(totals.healed_alone > count * 2 / 3 && (totals.lists > count) == is_managed);
        assert_true((totals.canceled_commits > count) == is_managed);
    }
}

TEST(no_commit_is_lost_in_random_failures) { run_random_schedules(false, 200); }

TEST(synchronous_mode_loses_no_commit_in_random_failures) { run_random_schedules(true, 40); }

const std::vector kServerTroubles{Trouble::crash_server, Trouble::restart_server, Trouble::cut_replication,
                                  Trouble::stall_replication, Trouble::slow_checkpoint};

// Without the watchdog, nothing makes a pgbalancer safe that is cut off or stopped for a while. So only servers fail.
TEST(of_two_lone_pgbalancers_one_promotes) {
    if (!is_wanted("second")) {
        return;
    }
    Totals totals;
    const int seeds = run_seeds(
        "second", {.seed = 0, .is_managed = true, .troubles = kServerTroubles, .has_second = true}, 20, totals);
    assert_true(seeds < 20 || totals.failovers > seeds / 4);
}

TEST(a_second_site_takes_over_only_on_request) {
    if (!is_wanted("site")) {
        return;
    }
    Totals totals;
    const int count = run_seeds("site", {.seed = 0, .has_other_site = true}, 80, totals);
    print_message("%d takeovers, %d times a site was followed, %d planned swaps, %d planned crashes\n",
                  totals.takeovers, totals.follows, totals.swaps, totals.planned_crashes);
    if (count >= 20) {
        assert_true(totals.takeovers > count / 2 && totals.follows > count / 2 && totals.swaps > count / 2);
    }
}

// Each seed is one failover or switchover, which is repeated with a crash after each of its steps in turn.
TEST(pgbalancer_may_crash_after_every_step) {
    if (!is_wanted("steps")) {
        return;
    }
    const unsigned first = from_environment("SIMULATION_SEED", 1);
    const unsigned count = std::max(from_environment("SIMULATION_SCHEDULES", 0) / 500, 1U);
    Totals totals;
    for (unsigned seed = first; seed < first + count; seed++) {
        const int before = totals.planned_crashes;
        for (Plan plan{.seed = seed, .is_managed = true, .crash_step = 1, .has_slow_disks = seed % 2 == 1};
             totals.planned_crashes - before == plan.crash_step - 1; plan.crash_step++) {
            if (const std::string violation = run_plan(plan, totals); !violation.empty()) {
                run_plan(plan, totals, true);
                fail_msg("SIMULATION_MODE=steps SIMULATION_SEED=%u: step %d: %s", seed, plan.crash_step,
                         violation.c_str());
            }
        }
    }
    print_message("%d crashes in %u clusters\n", totals.planned_crashes, count);
    assert_true(totals.planned_crashes > 10);
}

// The search begins at a seed that is known to show the mistake, and goes on if the schedules have changed.
TEST(wrong_orders_of_steps_are_found) {
    if (!is_wanted("wrong")) {
        return;
    }
    using enum WrongOrder;
    using enum Trouble;
    for (const auto &[order, first] : {std::pair(list_before_record, 6U),
                                       {list_before_disk, 24},
                                       {holders_before_wal, 1},
                                       {holders_before_checkpointer, 194},
                                       {holders_before_rivals_end, 670},
                                       {success_before_confirmation, 8}}) {
        Totals totals;
        Plan plan{.seed = first,
                  .is_managed = true,
                  .troubles = {cut_replication, stall_replication, slow_checkpoint, restart_pgbalancer, request_drain},
                  .wrong_order = order,
                  .has_slow_disks = order == list_before_disk};
        std::string violation;
        while ((violation = run_plan(plan, totals)).empty()) {
            assert_true(++plan.seed < first + 1000);
        }
        print_message("wrong order %d, seed %u: %s\n", static_cast<int>(order), plan.seed, violation.c_str());
        assert_true(violation.contains("lacks a commit"));
        plan.wrong_order = none;
        assert_true(run_plan(plan, totals).empty());
    }
}

TEST(no_commit_is_lost_in_rare_failures) {
    if (!is_wanted("rare")) {
        return;
    }
    using enum Trouble;
    std::vector<Plan> plans = {
        {13},                          // a standby keeps streaming from a primary that was not stopped
        {57},                          // the primary is unreachable from pgbalancer's start
        {196},                         // the same, while its first check still runs
        {88, false, {cut_off_server}}, // for the leader alone, the primary's address leads to a standby
        // A standby reconnects and confirms a commit after the primary's last sample.
        {632, false, {crash_server, restart_server, cut_replication}},
        {694, false, {request_promotion}}, // the leader is restored from a backup together with a standby
        {2166, false, {request_cancel}},   // a standby is restored from a backup between two samples of its position
        {416, true},                       // the session of a lone pgbalancer's keeper outlives its connection
        {2765, true},                      // a starting primary is cut off just before startup_grace ends
        {9393},        // the successor is promoted by hand, and gets the timeline number of the returning primary
        {9768, true},  // a switchover goes back after its supervisor was killed, and the successor returns promoted
        {10918, true}, // a reload changes the node numbers before the new primary is agreed
        {11305, true}, // the old primary returns during a promotion, and then the leader is lost
        {12991, true}, // the successor of a switchover streams from a primary that was just replaced
        {14166, true}, // a follower lacks the new primary, and has its number for the old one
        {14383, true}, // a standby still points at a successor after its promotion was given up
        {14694, true}, // the new primary is unreachable before its first check, while its promotion is resumed
        {18719}, // a restored primary restarts at the position that it had lost, and a standby has the lost commit
        {.seed = 3, .is_managed = true, .crash_step = 16}, // a failover is killed while it disconnects the standbys
        {.seed = 2628, .is_managed = true}, // a promotion that was given up ends during the next failover
        // The second of two lone pgbalancers uses the former primary, and the first loses the new one.
        {.seed = 223, .is_managed = true, .troubles = kServerTroubles, .has_second = true},
        // A takeover chooses a node whose history skips the last standby leader's timeline.
        {.seed = 73, .is_managed = true, .has_other_site = true},
    };
    for (unsigned seed = 1; seed <= 10; seed++) {
        if (seed <= 3) {
            plans.push_back({.seed = seed, .script = Script::primary_is_never_seen});
        }
        plans.push_back({.seed = seed, .script = Script::only_leader_sees_primary_starting});
        plans.push_back({.seed = seed, .script = Script::lost_primary_starts_before_restart});
    }
    for (const Plan &plan : plans) {
        if (Totals totals; !run_plan(plan, totals).empty()) {
            fail_msg("seed %u: %s", plan.seed, run_plan(plan, totals, true).c_str());
        }
    }
}
