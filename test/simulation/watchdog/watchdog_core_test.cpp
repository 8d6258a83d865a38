// Clusters of simulated machines: what must never happen, whatever fails, and what must hold in the end.
#include "simulation/watchdog/simulated_upgrade.h"

#include <algorithm>

#include "unit/test.h"

using namespace pgbalancer;
using namespace pgbalancer::test;

TEST(peers_form_a_cluster) {
    std::string problems;
    for (int seed = 1; seed <= 50; seed++) {
        const int size = 1 + seed % 5;
        Simulation world(size, static_cast<uint64_t>(seed));
        world.start_all();
        const int64_t began = world.now_us();
        const bool whole = world.until([&] { return world.is_whole(); }, 10 * kSecondUs);
        const auto took = (world.now_us() - began) / kMs;
        if (!whole || took > 2000) {
            problems += "seed " + std::to_string(seed) + ": " + std::to_string(took) + " ms " + world.problem + "\n";
        }
    }
    assert_string_equal(problems.c_str(), "");
}

// Everything that may happen to machines and links, at random.
void disturb(Simulation &world, Upgrades &upgrades) {
    const auto pick = [&world](int count) { return world.pick(count); };
    const int machine = pick(world.size());
    const auto start_later = [&world, machine, pick](int most_ms) {
        world.after(pick(most_ms) * kMs, [&world, machine] {
            if (!world[machine].is_up()) {
                world[machine].start();
            }
        });
    };
    const int what = pick(13);
    world.show("disturb " + std::to_string(what) + " at " + std::to_string(machine));
    switch (what) {
    case 0: world.separate(static_cast<Voters>(world.chance()), true); break;
    case 1: world.cut(machine, pick(world.size()), true); break;
    case 2:
    case 3: world.heal(); break;
    case 4: world[machine].pause_until(world.now_us() + pick(3000) * kMs); break;
    case 5:
        if (world[machine].runs()) {
            world[machine].kill_process();
            world.after(pick(1000) * kMs, [&world, machine] {
                if (world[machine].is_up() && !world[machine].runs()) {
                    world[machine].start_process();
                }
            });
        }
        break;
    case 6:
        if (world[machine].is_up()) {
            world[machine].lose_power();
            start_later(4000);
        }
        break;
    case 7: world[machine].slow_ms = pick(4) == 0 ? 3000 : 5; break;
    case 8:
        if (world[machine].runs()) {
            world[machine].leave();
            world.after(2 * kSecondUs, [&world, machine] { world[machine].kill(); });
            world.after(2100 * kMs, [start_later] { start_later(4000); });
        }
        break;
    case 9: // of more at a time nobody could know what was agreed
        if (world.is_whole() && has_voters(world, (Voters{1} << world.size()) - 1) && !upgrades.any()) {
            const bool restores = pick(2) == 0;
            const Machine::Snapshot snapshot = world[machine].snapshot();
            const int before = world.promotions;
            const auto has_moved_on = [&] { return world.promotions > before && world.is_whole(); };
            const bool is_old = restores && world.until(has_moved_on, 5 * kSecondUs);
            world[machine].kill();
            world[machine].lose_disk();
            if (is_old) {
                world[machine].restore(snapshot);
            }
            world[machine].start();
            world.until([&] { return world.is_whole(); }, 10 * kSecondUs);
        }
        break;
    case 10:
    case 11: upgrades.begin(machine, any_plan(world)); break;
    case 12: upgrades.begin(std::max(world.leader(), 0), any_plan(world)); break;
    }
}

TEST(there_are_never_two_leaders_or_primaries) {
    const int first = number_from("SIMULATION_SEED", 1);
    const int count = number_from("SIMULATION_COUNT", 10);
    std::string problems;
    int promotions = 0;
    for (int seed = first; seed < first + count; seed++) {
        Simulation world(2 + seed % 4, static_cast<uint64_t>(seed));
        Upgrades upgrades(world);
        world.start_all();
        world.until([&] { return world.is_whole(); });
        for (int i = 0; i < 20 && world.problem.empty(); i++) {
            disturb(world, upgrades);
            world.run_for(static_cast<int64_t>(world.chance() % 2000) * kMs);
        }
        world.heal();
        for (int i = 0; i < world.size(); i++) {
            world[i].slow_ms = 5;
        }
        const bool whole = world.until([&] { return world.is_whole() && !upgrades.any(); }, 30 * kSecondUs);
        if (!whole) {
            problems += "SIMULATION_SEED=" + std::to_string(seed) + " (" + std::to_string(world.size()) +
                        " peers): " + (world.problem.empty() ? "not whole in the end" : world.problem) + "\n";
        }
        promotions += world.promotions;
    }
    assert_string_equal(problems.c_str(), "");
    assert_true(promotions > count);
}

// The leader's mandate rests on a peer that restarts, and then hears only a third peer that wants to lead.
TEST(promises_outlast_the_process_that_made_them) {
    std::string problems;
    for (int seed = 1; seed <= 20; seed++) {
        Simulation world(3, static_cast<uint64_t>(seed));
        world.promotes = false;
        world.start_all();
        world.until([&] { return world.is_whole() && has_voters(world, 0b111); });
        const int leader = world.leader();
        world.separate(voter((leader + 2) % 3), true);
        world.run_for(2 * kSecondUs);
        world.heal();
        world.separate(voter(leader), true);
        world[(leader + 1) % 3].kill_process();
        world[(leader + 1) % 3].start_process();
        const bool replaced = world.until([&] { return !world[leader].leads() && world.leader() >= 0; }, 5 * kSecondUs);
        problems += world.problem + (replaced ? "" : "nobody leads");
    }
    assert_string_equal(problems.c_str(), "");
}

// The leader does not wait for two peers that may not write. Unless they know of the hold, they could later continue
// without the leader, and use the replaced primary.
TEST(no_node_is_promoted_before_a_majority_knows_of_the_hold) {
    std::string problems;
    for (int seed = 1; seed <= 20; seed++) {
        Simulation world(3, static_cast<uint64_t>(seed));
        world.start_all();
        world.until([&] { return world.is_whole() && has_voters(world, 0b111); });
        const int leader = world.leader();
        const auto others = {(leader + 1) % 3, (leader + 2) % 3};
        std::ranges::for_each(others, [&](int i) { world[i].stands_still = true; });
        const int before = world.promotions;
        const bool goes_on = world.until([&] { return world.promotions > before + 1; });
        const bool held =
            world.until([&] { return agreed_number(world[leader].state(), "hold").first > world.primary; });
        world.separate(voter(leader), true);
        std::ranges::for_each(others, [&](int i) { world[i].stands_still = false; });
        world.run_for(5 * kSecondUs);
        world.heal();
        const bool whole = world.until([&] { return world.is_whole(); });
        if (!goes_on || !held || !whole) {
            problems += "seed " + std::to_string(seed) + ": " + world.problem + "\n";
        }
    }
    assert_string_equal(problems.c_str(), "");
}

BEFORE_TESTS { log_only_if_shown(); }
