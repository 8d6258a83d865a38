// Upgrades of simulated machines. watchdog_core_test mixes them with all other failures.
#include "simulation/watchdog/simulated_upgrade.h"

#include <fmt/core.h>

#include "unit/test.h"

using namespace pgbalancer;
using namespace pgbalancer::test;

using Trouble = UpgradePlan::Trouble;

// A group of 2, 3 or 5 members, whose leader has the address.
struct Group {
    explicit Group(int seed, int size = 0)
        : world(size != 0 ? size : std::array{2, 3, 5}[static_cast<size_t>(seed % 3)], static_cast<uint64_t>(seed)) {
        world.promotes = false;
        world.start_all();
        settle();
    }

    // Waits until exactly the running members vote, and the leader has the address.
    bool settle() {
        const bool settled = world.until([&] { return is_settled(); }, 30 * kSecondUs);
        if (!settled) {
            world.note_problem("the group has not settled");
        }
        leader = std::max(world.leader(), 0);
        return settled;
    }
    bool is_settled() {
        Voters up = 0;
        for (int i = 0; i < world.size(); i++) {
            up |= world[i].is_up() ? voter(i) : 0;
        }
        return !upgrades.any() && world.is_whole() && has_voters(world, up) && world[world.leader()].has_address();
    }

    // Runs until `done` holds. The leader must keep the address without a gap.
    void keep_address_until(const std::function<bool()> &done) {
        Machine &holder = world[leader];
        const auto is_dropped = [&, before = holder.address_drops] {
            return !holder.has_address() || holder.address_drops != before;
        };
        if (!world.until([&] { return is_dropped() || done(); })) {
            world.note_problem("the upgrade has not ended");
        } else if (is_dropped()) {
            world.note_problem("the leader has lost the address");
        }
    }
    void keep_address_for(int64_t time_us) {
        keep_address_until([&, end_us = world.now_us() + time_us] { return world.now_us() >= end_us; });
    }

    // Ends when the manual lets an operator go on: the member is STANDBY or LEADER again.
    void upgrade_with_address(int number, const UpgradePlan &plan) {
        upgrades.begin(number, plan);
        keep_address_until([&] {
            const WatchdogState state = world[number].view().state;
            return !upgrades.any() && (state == WatchdogState::standby || state == WatchdogState::leader);
        });
    }

    Simulation world;
    Upgrades upgrades{world};
    int leader = 0;
};

// Runs the seeds that SIMULATION_SEED and SIMULATION_COUNT choose.
std::string problems_of(void (*schedule)(Group &), int usual_count) {
    const int first = number_from("SIMULATION_SEED", 1);
    const int count = number_from("SIMULATION_COUNT", usual_count);
    std::string problems;
    for (int seed = first; seed < first + count; seed++) {
        Group group(seed);
        schedule(group);
        if (!group.world.problem.empty()) {
            problems +=
                fmt::format("SIMULATION_SEED={} ({} peers): {}\n", seed, group.world.size(), group.world.problem);
        }
    }
    return problems;
}

// Longer than any promise, and than the life of an address that is not renewed.
constexpr int64_t kAftermathUs = 3 * kSecondUs;

// A follower may also be slow. An upgrade may be called off, or be taken back before the next program's watchdog has
// run. Later, a leader has begun a term that the former program cannot succeed, and a follower has its vote again.
void upgrade_one_after_another(Group &group) {
    Simulation &world = group.world;
    for (int i = 0; i < 6; i++) {
        const int number = world.pick(2) == 0 ? group.leader : world.pick(world.size());
        UpgradePlan plan = quick_plan(world);
        const int trouble = world.pick(6);
        plan.trouble = trouble == 0 ? Trouble::called_off : trouble == 1 ? Trouble::taken_back : Trouble::none;
        if (number != group.leader) {
            plan.absence_ms += world.pick(2) * (1000 + world.pick(2000));
        } else if (plan.trouble == Trouble::taken_back) {
            plan.absence_ms /= 2; // there are two absences
        }
        const int before = group.upgrades.replaced;
        if (world[number].is_up()) {
            group.upgrade_with_address(number, plan);
            if (group.upgrades.replaced == before && plan.trouble == Trouble::none) {
                world.note_problem("the upgrade was refused");
            }
        }
        group.keep_address_for(world.pick(2) == 0 ? 0 : world.pick(1000) * kMs);
    }
    group.keep_address_for(kAftermathUs);
}

TEST(quick_upgrades_in_a_healthy_group_keep_the_address) {
    const auto schedule = [](Group &group) {
        upgrade_one_after_another(group);
        group.settle();
    };
    assert_string_equal(problems_of(schedule, 12).c_str(), "");
}

// Seed 6 finds a leader that waits for the stopped member after its upgrade.
TEST(quick_upgrades_keep_the_address_while_a_member_is_away) {
    const auto schedule = [](Group &group) {
        Simulation &world = group.world;
        Machine &away = world[(group.leader + 1) % world.size()];
        if (world.size() > 2 && world.pick(2) == 0) {
            away.kill();
        } else {
            away.leave();
        }
        group.keep_address_for(2 * kSecondUs);
        upgrade_one_after_another(group);
        away.start();
        group.settle();
    };
    assert_string_equal(problems_of(schedule, 6).c_str(), "");
}

// The address may move here. The simulation checks that there are never two leaders, addresses or primaries.
TEST(the_group_recovers_from_slow_and_failing_upgrades) {
    const auto schedule = [](Group &group) {
        Simulation &world = group.world;
        world.promotes = true;
        for (int i = 0; i < 4; i++) {
            const int number = world.pick(2) == 0 ? group.leader : world.pick(world.size());
            if (world.pick(3) == 0) { // a member that does not hear the leader wants to be elected
                world.cut(group.leader, world.pick(world.size()), true);
                world.run_for(world.pick(2000) * kMs);
            }
            group.upgrades.begin(number, any_plan(world));
            world.run_for(world.pick(8000) * kMs);
            world.heal();
            group.settle();
        }
    };
    assert_string_equal(problems_of(schedule, 3).c_str(), "");
}

// The leader's mandate rests on the upgraded member, which then hears only a third member that wants to lead.
TEST(promises_outlast_the_program_that_made_them) {
    std::string problems;
    for (int seed = 1; seed <= 10; seed++) {
        Group group(seed, 3);
        Simulation &world = group.world;
        const int leader = group.leader;
        const int third = (leader + 2) % 3;
        world.cut(leader, third, true);
        world.cut(third, leader, true);
        world.run_for(kSecondUs + world.pick(1000) * kMs);
        group.upgrades.begin((leader + 1) % 3, {.absence_ms = 5});
        world.until([&] { return group.upgrades.replaced > 0; });
        world.separate(voter(leader), true);
        const bool replaced = world.until([&] { return world.leader() >= 0 && world.leader() != leader; });
        problems += replaced && world.problem.empty() ? "" : fmt::format("seed {}: {}\n", seed, world.problem);
    }
    assert_string_equal(problems.c_str(), "");
}

// The failing program has followed the next leader. The former program then cannot reach that leader, and its bequest
// is for an earlier term.
TEST(a_program_that_returns_does_not_replace_the_next_leader) {
    Group group(1, 3);
    Simulation &world = group.world;
    const int former = group.leader;
    group.upgrades.begin(former, {.absence_ms = 5000, .trouble = Trouble::taken_back, .trouble_ms = 500});
    const auto follows = [&] { return world[former].view().state == WatchdogState::standby; };
    const bool failed = world.until(follows) && world.until([&] { return !world[former].runs(); });
    const int next = std::max(world.leader(), 0);
    world.cut(former, next, true);
    world.cut(next, former, true);
    world.run_for(7 * kSecondUs);
    assert_string_equal(world.problem.c_str(), "");
    assert_true(failed && next != former && world.leader() == next);
}

BEFORE_TESTS { log_only_if_shown(); }
