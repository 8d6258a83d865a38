// Simulated machines that stop, return, and lose or restore their disks.
#include "simulation/watchdog/simulation.h"

#include <algorithm>
#include <fmt/core.h>

#include "unit/test.h"

using namespace pgbalancer;
using namespace pgbalancer::test;

TEST(the_last_peer_continues_alone) {
    Simulation world(3, 1);
    world.start_all();
    const bool formed = world.until([&] { return world.is_whole() && has_voters(world, 0b111); });
    const int first = world.leader();
    world[first].leave();
    const bool one_left = world.until([&] { return !world[first].is_up() && world.is_whole(); }, 2 * kSecondUs);
    const int second = world.leader();
    const int last = 3 - first - second;
    world[last].leave();
    const bool two_left = world.until([&] { return !world[last].is_up() && world.is_whole(); }, 2 * kSecondUs);
    const bool alone = world.run_for(10 * kSecondUs) && world.is_whole() && has_voters(world, voter(second));
    const bool shown = world[second].view().peers[static_cast<size_t>(last)].state == PeerState::stopped;
    // It restarts, and the others come back.
    world[second].kill();
    world[second].start();
    const bool restarted = world.until([&] { return world.is_whole(); }, 4 * kSecondUs);
    world[first].start();
    world[last].start();
    const bool back = world.until([&] { return world.is_whole() && has_voters(world, 0b111); }, 5 * kSecondUs);
    assert_true(formed && one_left);
    assert_true(two_left && alone && shown && restarted && back);
    assert_string_equal(world.problem.c_str(), "");
}

// The last peer also takes the address, although the lost peer cannot be asked.
TEST(the_last_peer_leads_although_another_was_lost) {
    std::string problems;
    for (int seed = 1; seed <= 20; seed++) {
        Simulation world(3, static_cast<uint64_t>(seed));
        world.start_all();
        world.until([&] { return world.is_whole() && has_voters(world, 0b111); });
        const int first = world.leader(); // either may be the one that stops
        const int lost = (first + 1) % 3;
        const int stops = seed % 2 == 0 ? first : (first + 2) % 3;
        const int last = 3 - lost - stops;
        world[lost].kill();
        world.until([&] { return world.is_whole(); });
        world.run_for(2 * kSecondUs);
        world[stops].leave();
        const bool alone = world.until(
            [&] { return !world[stops].is_up() && world.is_whole() && world[last].has_address(); }, 5 * kSecondUs);
        world[lost].start();
        world.run_for(static_cast<int64_t>(world.chance() % 2000) * kMs);
        world[stops].start();
        const bool back = world.until([&] { return world.is_whole() && has_voters(world, 0b111); });
        if (!alone || !back) {
            problems +=
                "seed " + std::to_string(seed) + (alone ? ": not back " : ": not alone ") + world.problem + "\n";
        }
    }
    assert_string_equal(problems.c_str(), "");
}

// Otherwise no remaining member would know that the other peer has come back.
TEST(a_leaving_peer_first_admits_a_new_one) {
    std::string problems;
    for (int delay = 20; delay < 500; delay += 10) { // once it has said who it is
        Simulation world(2, 4);
        world.start_all();
        world.until([&] { return world.is_whole() && has_voters(world, 0b11); });
        const int first = world.leader();
        world[first].leave();
        world.until([&] { return !world[first].is_up() && world.is_whole(); });
        world[first].start();
        world.until(
            [&] { return world[1 - first].view().peers[static_cast<size_t>(first)].state == PeerState::alive; });
        world.run_for(delay * kMs);
        world[1 - first].leave();
        world.until([&] { return !world[1 - first].is_up(); }, 3 * kSecondUs);
        if (!world.until([&] { return world.leader() == first; }, 5 * kSecondUs)) {
            problems += " " + std::to_string(delay);
        }
    }
    assert_string_equal(problems.c_str(), "");
}

// One of two members may write without the other. That rule must not apply once there are three.
TEST(an_isolated_peer_knows_the_voters) {
    std::string problems;
    int joined = 0;
    for (int offset = 0; offset < 40; offset += 4) {
        Simulation world(3, static_cast<uint64_t>(offset));
        world.start_all();
        world.until([&] { return world.is_whole() && has_voters(world, 0b111); });
        world[2].leave();
        world.until([&] { return !world[2].is_up() && world.is_whole() && has_voters(world, 0b011); });
        const int cut_off = 1 - world.leader();
        world[2].start();
        world.run_for(400 * kMs + offset * 5 * kMs);
        world.separate(voter(cut_off), true);
        world.run_for(4 * kSecondUs);
        joined += world.leader() >= 0 ? 1 : 0;
        problems += world.problem;
    }
    assert_string_equal(problems.c_str(), "");
    assert_in_range(joined, 1, 9); // it happens before, and after
}

TEST(a_peer_reports_that_only_it_lacks_the_leader) {
    Simulation world(3, 1);
    world.start_all();
    const bool begun = world.until([&] { return world.is_whole() && has_voters(world, 0b111); });
    const int leader = world.leader();
    const int apart = (leader + 1) % 3;
    world.cut(leader, apart, true);
    world.cut(apart, leader, true);
    world.run_for(5 * kSecondUs);
    const std::string reason(world[apart].view().reason.view());
    const std::string right = "pgbalancer " + std::to_string((leader + 2) % 3) + " follows pgbalancer " +
                              std::to_string(leader) + ", which this pgbalancer cannot reach";
    assert_true(begun && world.leader() == leader);
    assert_string_equal(reason.c_str(), right.c_str());
}

TEST(a_stopped_peer_waits_for_the_peer_that_continued) {
    Simulation world(3, 2);
    world.start_all();
    world.until([&] { return world.is_whole() && has_voters(world, 0b111); });
    for (const int i : {0, 1, 2}) {
        world[i].leave();
        world.until([&] { return !world[i].is_up(); }, 3 * kSecondUs);
    }
    const bool all_gone = !world[0].is_up() && !world[1].is_up() && !world[2].is_up();
    world[0].start();
    world[1].start();
    const bool waits =
        world.run_for(10 * kSecondUs) && world.leader() < 0 && world[0].writes_to() < 0 && world[1].writes_to() < 0;
    world[2].start();
    const bool back = world.until([&] { return world.is_whole() && has_voters(world, 0b111); }, 5 * kSecondUs);
    assert_true(all_gone && waits && back);
}

// A member that seems lost may only be cut off. As one of two voters it still writes, so no other member may lead.
TEST(a_stopped_peer_does_not_replace_one_of_two_voters) {
    Simulation world(3, 2);
    world.start_all();
    world.until([&] { return world.is_whole() && has_voters(world, 0b111); });
    world.promotes = false;
    world[2].leave();
    world.until([&] { return !world[2].is_up() && world.is_whole() && has_voters(world, 0b011); });
    world.run_for(kSecondUs);
    world.separate(voter(1), true);
    world.run_for(2 * kSecondUs);
    world.promotes = true;
    world[2].start();
    const bool leads = world.until([&] { return world.leader() >= 0; }, 10 * kSecondUs);
    const bool both_write = world[0].writes_to() >= 0 && world[1].writes_to() >= 0;
    world[1].kill();
    (void)world[0].ask(RequestKind::remove_peer, 1, true);
    const bool whole = world.until([&] { return world.is_whole() && has_voters(world, 0b101); });
    assert_false(leads);
    assert_true(both_write && whole);
}

TEST(the_agreed_state_survives_the_loss_of_all_peers) {
    Simulation world(3, 3);
    world.start_all();
    world.until([&] { return world.is_whole() && world.promotions >= 5; });
    world.promotes = false;
    world.run_for(3 * kSecondUs);
    const std::string before = world[0].state();
    for (int i = 0; i < 3; i++) {
        world[i].kill();
    }
    world.start_all();
    const bool back = world.until([&] { return world.is_whole(); }, 4 * kSecondUs);
    const bool same = world[0].state() == before && world[1].state() == before && world[2].state() == before;
    assert_true(back && same && !before.empty());
}

TEST(a_lost_disk_is_replaced) {
    std::string problems;
    for (int size = 2; size <= 5; size++) {
        Simulation world(size, static_cast<uint64_t>(size));
        world.start_all();
        const Voters all = (Voters{1} << size) - 1;
        world.until([&] { return world.is_whole() && has_voters(world, all) && world.promotions >= 2; });
        const int leader = world.leader();
        world[leader].kill();
        world[leader].lose_disk();
        world[leader].start();
        if (!world.until([&] { return world.is_whole() && has_voters(world, all); }, 10 * kSecondUs)) {
            problems += std::to_string(size) + " peers " + world.problem + "\n";
        }
    }
    assert_string_equal(problems.c_str(), "");
}

TEST(new_members_found_no_second_cluster_while_the_leader_is_still_connecting) {
    Simulation world(3, 1);
    world.start_all();
    world.until([&] { return world.is_whole() && has_voters(world, 0b111); });
    for (const int peer : {2, 1}) {
        world[peer].leave();
        world.until([&] { return !world[peer].is_up() && world.is_whole(); });
        world[peer].lose_disk();
    }
    world.separate(voter(0), true);
    world[1].start();
    world[2].start();
    world.run_for(1200 * kMs);
    world.heal();
    const bool joined = world.until([&] { return world.is_whole() && has_voters(world, 0b111); }, 10 * kSecondUs);
    assert_string_equal(world.problem.c_str(), "");
    assert_true(joined);
}

// Stops all but the first `staying` members, and starts them again with empty directories, cut off from the others.
void empty_the_majority(Simulation &world, int staying, void (Machine::*lose)()) {
    world.promotes = false;
    world.start_all();
    world.until([&] { return world.is_whole() && has_voters(world, voter(world.size()) - 1); });
    for (int peer = staying; peer < world.size(); peer++) {
        world[peer].leave();
        world.until([&] { return !world[peer].is_up() && world.is_whole(); });
        (world[peer].*lose)();
    }
    world.separate(voter(staying) - 1, true);
    for (int peer = staying; peer < world.size(); peer++) {
        world[peer].start();
    }
}

TEST(former_members_found_no_second_cluster) {
    Simulation world(3, 1);
    empty_the_majority(world, 1, &Machine::lose_directory);
    world.run_for(10 * kSecondUs);
    world.heal();
    const bool joined = world.until([&] { return world.is_whole() && has_voters(world, 0b111); }, 10 * kSecondUs);
    assert_string_equal(world.problem.c_str(), "");
    assert_true(joined);
}

TEST(one_of_two_clusters_stops_when_they_meet) {
    std::string problems;
    for (int seed = 0; seed < 8; seed++) {
        const int staying = 1 + seed % 2;
        Simulation world(2 * staying + 1, static_cast<uint64_t>(seed));
        world.has_two_clusters = true;
        empty_the_majority(world, staying, &Machine::lose_disk);
        const int last = world.size() - 1;
        const auto writes = [&](int peer) { return world[peer].writes_to() >= 0; };
        const bool two =
            world.until([&] { return writes(last) && world.leader() >= staying; }) && world.run_for(2 * kSecondUs);
        if (seed % 4 >= 2) { // the clusters are equally large
            world[staying].leave();
            world.until([&] { return !world[staying].is_up(); });
        }
        const bool both_write = world.run_for(kSecondUs) && writes(0) && writes(last);
        world.heal();
        world.run_for(3 * kSecondUs);
        const bool old_goes_on = writes(0);
        const auto is_wrong = [&] {
            bool wrong = false;
            for (int i = 0; i < world.size(); i++) {
                const bool goes_on = (i < staying) == old_goes_on;
                wrong = wrong || (world[i].is_up() && (writes(i) != goes_on || (world[i].leads() && !goes_on)));
            }
            return wrong;
        };
        bool wrong = world.until(is_wrong, 3 * kSecondUs) || (old_goes_on && seed % 4 < 2);
        world.separate(voter(staying) - 1, true);
        wrong = wrong || world.until(is_wrong, 5 * kSecondUs);
        // The operator may also discard the cluster that went on.
        world.heal();
        for (int i = staying; i < world.size(); i++) {
            world[i].kill();
            world[i].lose_directory();
            world[i].start();
        }
        const bool whole = world.until([&] { return world.is_whole() && has_voters(world, voter(world.size()) - 1); });
        if (!two || !both_write || wrong || !whole) {
            problems += fmt::format("seed {}: {} {} {} {}\n", seed, two, both_write, wrong, whole);
        }
    }
    assert_string_equal(problems.c_str(), "");
}

// A follower's disk is set back by two promotions. Returns its number.
int restore_a_follower(Simulation &world) {
    world.start_all();
    world.until([&] { return world.is_whole() && has_voters(world, (Voters{1} << world.size()) - 1); });
    const int follower = (world.leader() + 1) % world.size();
    const Machine::Snapshot snapshot = world[follower].snapshot();
    const int before = world.promotions;
    world.until([&] { return world.promotions >= before + 2 && world.is_whole(); });
    world[follower].kill();
    world[follower].restore(snapshot);
    world[follower].start();
    return follower;
}

TEST(a_member_with_an_old_disk_joins_anew) {
    std::string problems;
    for (int seed = 0; seed < 16; seed++) {
        Simulation world(2 + seed % 4, static_cast<uint64_t>(seed));
        world.remembers = seed >= 8;
        restore_a_follower(world);
        const Voters all = (Voters{1} << world.size()) - 1;
        if (!world.until([&] { return world.is_whole() && has_voters(world, all); })) {
            problems += "seed " + std::to_string(seed) + ": " + world.problem + "\n";
        }
    }
    assert_string_equal(problems.c_str(), "");
}

// Its vote could make a leader of the third, which lacks what was agreed last.
TEST(a_member_with_an_old_disk_waits_for_a_majority_and_does_not_vote) {
    Simulation world(3, 1);
    world.remembers = false; // otherwise the member has joined again before the third is lost
    const int old = restore_a_follower(world);
    const int leader = world.leader();
    const int third = 3 - old - leader;
    world.promotes = false;
    world.run_for(kSecondUs);
    world[third].kill();
    const bool waits = world.run_for(10 * kSecondUs) && world[old].writes_to() < 0;
    const bool says_why = world[old].view().hindrance.view().contains("an old copy");
    world[leader].kill();
    world[third].start();
    const bool elects = world.until([&] { return world.leader() >= 0; }, 10 * kSecondUs);
    world[leader].start();
    const bool whole = world.until([&] { return world.is_whole() && has_voters(world, 0b111); });
    assert_true(waits && says_why);
    assert_false(elects);
    assert_true(whole);
}

// No leader runs when the restored member returns, and the third member has missed the last promotion.
TEST(a_member_with_an_old_disk_is_recognized_without_a_leader) {
    Simulation world(3, 1);
    world.start_all();
    world.until([&] { return world.is_whole() && has_voters(world, 0b111); });
    const int leader = world.leader();
    const int old = (leader + 1) % 3;
    const int third = (leader + 2) % 3;
    const auto promote = [&] {
        const int before = world.promotions;
        world.promotes = true;
        world.until([&] { return world.promotions > before; });
        world.promotes = false;
        world.run_for(kSecondUs);
    };
    const Machine::Snapshot snapshot = world[old].snapshot();
    promote();
    world[third].kill();
    promote();
    world[leader].kill();
    world[old].kill();
    world[old].restore(snapshot);
    world[old].start();
    world[third].start();
    const bool elects = world.until([&] { return world.leader() >= 0; }, 10 * kSecondUs);
    world[leader].start();
    const bool whole = world.until([&] { return world.is_whole() && has_voters(world, 0b111); });
    assert_string_equal(world.problem.c_str(), "");
    assert_false(elects);
    assert_true(whole);
}

// The snapshot is of the member that stopped last, which needs no vote to lead.
TEST(a_sole_voter_with_an_old_disk_does_not_lead) {
    std::string problems;
    for (int seed = 0; seed < 4; seed++) {
        Simulation world(2 + seed % 2, static_cast<uint64_t>(seed));
        const auto is_complete = [&] { return world.is_whole() && has_voters(world, voter(world.size()) - 1); };
        world.start_all();
        world.until(is_complete);
        for (int i = world.size() - 1; i >= 0; i--) {
            world[i].leave();
            world.until([&] { return !world[i].is_up(); });
        }
        const Machine::Snapshot snapshot = world[0].snapshot();
        const int before = world.promotions;
        world.start_all();
        world.until([&] { return world.promotions >= before + 2 && is_complete(); });
        world[0].kill();
        world.run_for(3 * kSecondUs);
        world[0].restore(snapshot);
        world.separate(voter(0), true); // the others take a second to connect
        world[0].start();
        world.run_for(kSecondUs);
        world.heal();
        if (!world.until(is_complete)) {
            problems += fmt::format("seed {}: {}\n", seed, world.problem);
        }
    }
    assert_string_equal(problems.c_str(), "");
}

TEST(a_member_of_a_former_cluster_is_kept_apart) {
    Simulation world(3, 4);
    world.start_all();
    world.until([&] { return world.is_whole() && has_voters(world, 0b111); });
    for (int i = 0; i < 3; i++) {
        world[i].kill();
    }
    world[0].lose_disk();
    world[1].lose_disk();
    world[0].start();
    world[1].start();
    world.primary = 0; // nobody knows of the promotions before
    world.promotes = false;
    const bool anew = world.until([&] { return world.is_whole(); }, 5 * kSecondUs);
    world[2].start();
    const bool apart = world.run_for(10 * kSecondUs) && world[2].writes_to() < 0 && world[0].writes_to() >= 0 &&
                       world[1].writes_to() >= 0 && world[2].runs();
    world[2].kill();
    world[2].lose_disk();
    world[2].start();
    const bool joined = world.until([&] { return world.is_whole() && has_voters(world, 0b111); }, 5 * kSecondUs);
    assert_true(anew && apart && joined);
}

// Writers at the other members notice neither the end of a process nor a change of the leader.
TEST(writes_continue_while_the_leader_is_replaced) {
    Simulation world(3, 11);
    world.promotes = false;
    world.start_all();
    world.until([&] { return world.is_whole() && has_voters(world, 0b111); });
    world.run_for(kSecondUs);
    std::string stopped;
    const auto watch = [&](const char *what) {
        const bool found = world.until(
            [&] {
                return std::ranges::any_of(std::array{0, 1, 2},
                                           [&](int i) { return world[i].is_up() && world[i].writes_to() < 0; });
            },
            5 * kSecondUs);
        stopped += found ? std::string(what) + "; " : "";
    };
    for (const int machine : {(world.leader() + 1) % 3, world.leader()}) {
        world[machine].kill_process();
        world[machine].start_process();
        watch("its process has ended");
    }
    world[world.leader()].kill();
    watch("the leader was killed");
    assert_string_equal(stopped.c_str(), "");
}

// A peer that may not write knows whether that is temporary. It is after a hang and during an election, but not on an
// isolated machine.
TEST(a_peer_reports_whether_it_reaches_a_majority) {
    std::string wrong;
    for (int seed = 0; seed < 20; seed++) {
        Simulation world(3, static_cast<uint64_t>(seed));
        world.promotes = false;
        world.start_all();
        world.until([&] { return world.is_whole() && has_voters(world, 0b111); });
        const int one = (world.leader() + 1) % 3;
        const auto ends = [&](bool majority) {
            const bool ended = world.until([&] { return world[one].writes_to() < 0; }, 5 * kSecondUs);
            return ended && world[one].shm().majority == majority;
        };
        world.run_for(kSecondUs);
        world[one].pause_until(world.now_us() + 2300 * kMs);
        bool believed = ends(true);
        believed = !world.until([&] { return !world[one].shm().majority; }, 2 * kSecondUs) && believed;
        wrong += believed && world.is_whole() ? "" : std::to_string(seed) + ": it hung; ";
        world.separate(voter(one), true);
        wrong += ends(false) ? "" : std::to_string(seed) + ": it is cut off; ";
    }
    assert_string_equal(wrong.c_str(), "");
}

BEFORE_TESTS { log_only_if_shown(); }
