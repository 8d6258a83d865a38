// Which of the simulated machines leads and has the virtual address, and how requests reach it.
#include "simulation/watchdog/simulation.h"

#include "unit/test.h"

using namespace pgbalancer;
using namespace pgbalancer::test;

TEST(the_higher_priority_leads_after_a_while) {
    Simulation world(3, 5, {1, 1, 5});
    world.start_all();
    world.until([&] { return world.is_whole() && has_voters(world, 0b111); });
    // Founded by the best; so it has to be lost first.
    const bool founder = world.leader() == 2;
    world[2].kill();
    const bool replaced = world.until([&] { return world.leader() >= 0; }, 4 * kSecondUs) && world.leader() != 2;
    world[2].start();
    const bool stays = world.run_for(20 * kSecondUs) && world.leader() != 2;
    const bool returns = world.until([&] { return world.leader() == 2; }, 20 * kSecondUs);
    assert_true(founder && replaced && stays && returns);
}

TEST(a_leader_that_alone_reaches_the_primary_steps_down) {
    Simulation world(3, 6);
    world.promotes = false;
    world.start_all();
    world.until([&] { return world.is_whole() && has_voters(world, 0b111); });
    const int first = world.leader();
    for (int i = 0; i < 3; i++) {
        world[i].find_primary(i != first);
    }
    const bool waits = world.run_for(2 * kSecondUs) && world.leader() == first;
    const bool hands_over = world.until([&] { return world.leader() >= 0 && world.leader() != first; }, 3 * kSecondUs);
    const bool stays = world.run_for(40 * kSecondUs) && world.leader() != first;
    assert_true(waits && hands_over && stays);
}

// The leader has lost the primary. The third member sees it, and only the member without nodes may hear the third.
TEST(a_member_that_does_not_list_the_primary_abstains_while_another_sees_it) {
    Simulation world(3, 6);
    world.promotes = false;
    world.start_all();
    world.until([&] { return world.is_whole() && has_voters(world, 0b111); });
    const int leader = world.leader();
    const int lacking = (leader + 1) % 3;
    const int third = (leader + 2) % 3;
    const auto agrees = [&] {
        const PeerVotesShm &vote = world[leader].shm().votes[static_cast<size_t>(lacking)];
        return vote.counts() && !vote.sees_primary && !vote.abstains;
    };
    world[leader].find_primary(false);
    world[third].find_primary(false);
    world.run_for(kSecondUs);
    world[leader].find_primary(true);
    world.cut(leader, third, true);
    world.cut(third, leader, true);
    const bool too_early = world.until(agrees, 5 * kSecondUs);
    world[third].find_primary(true);
    const bool in_time = world.until(agrees, kSecondUs);
    world[third].find_primary(false);
    world.heal();
    const bool hands_over = world.until([&] { return world.leader() == third; });
    assert_false(too_early);
    assert_true(in_time && hands_over);
}

TEST(an_unfit_peer_leads_only_if_no_other_can) {
    Simulation world(3, 7);
    world.start_all();
    world.until([&] { return world.is_whole() && has_voters(world, 0b111); });
    const int first = world.leader();
    world[first].shm().unfit_to_lead = true;
    const bool hands_over = world.until([&] { return world.leader() >= 0 && world.leader() != first; }, 3 * kSecondUs);
    const int second = world.leader();
    for (int i = 0; i < 3; i++) {
        world[i].shm().unfit_to_lead = true;
    }
    const bool stays = world.run_for(10 * kSecondUs) && world.leader() == second;
    assert_true(hands_over && stays);
}

TEST(the_address_follows_the_leader) {
    Simulation world(3, 8);
    world.promotes = false;
    world.start_all();
    world.until([&] { return world.is_whole() && has_voters(world, 0b111); });
    const int first = world.leader();
    const int second = (first + 1) % 3;
    const int third = (first + 2) % 3;
    world.run_for(5 * kSecondUs);
    const uint64_t ticket = world[third].ask(RequestKind::transfer_lead, second);
    const int64_t asked = world.now_us();
    const bool transferred = world.until([&] { return world[second].has_address(); });
    const int64_t took = world.now_us() - asked;
    const bool told = world[third].answers.contains(ticket) && world[third].answers[ticket].code == AnswerCode::begun;
    // Who is killed says nothing: the kernel has to take it away.
    world.run_for(5 * kSecondUs);
    world[second].kill();
    const int64_t killed = world.now_us();
    const bool again = world.until([&] { return world[first].has_address() || world[third].has_address(); });
    const int64_t took_longer = world.now_us() - killed;
    assert_true(transferred && told && again);
    assert_string_equal(world.problem.c_str(), "");
    assert_in_range(took, 0, 800 * kMs);
    assert_in_range(took_longer, 2000 * kMs, 3500 * kMs);
}

// Each letter is what happens to the leader of that moment. h: it hands over. s: it stops in good order, and starts
// again. k: it is killed, and starts when another leads. r: it is killed, and starts at once. c: it is cut off.
bool befall(Simulation &world, char what) {
    const int leader = world.leader();
    const auto replaced = [&] { return world.until([&] { return world.leader() >= 0 && world.leader() != leader; }); };
    bool done = true;
    switch (what) {
    case 'h': {
        // A leader that has just begun refuses a successor that it has not heard from yet.
        const int successor = (leader + 1 + static_cast<int>(world.chance() % 2)) % 3;
        for (int attempt = 0; attempt < 10; attempt++) {
            const uint64_t ticket = world[leader].ask(RequestKind::transfer_lead, successor);
            world.until([&] { return world[leader].answers.contains(ticket); });
            if (world[leader].answers[ticket].code != AnswerCode::conflict) {
                break;
            }
            world.run_for(20 * kMs);
        }
        return replaced();
    }
    case 's':
        world[leader].leave();
        done = world.until([&] { return !world[leader].is_up(); });
        world[leader].start();
        return done;
    case 'c':
        world.separate(voter(leader), true);
        done = replaced();
        world.heal();
        return done;
    default:
        world[leader].kill();
        done = what == 'r' || replaced();
        world[leader].start();
        return done;
    }
}

TEST(the_address_is_never_at_two_in_any_order_of_changes) {
    const char *const orders[] = {"hk", "hc", "hr", "sk", "sc", "sr", "hhk", "khk", "chc", "rhk", "hsk", "shc"};
    std::string problems;
    uint64_t seed = 0;
    for (const std::string_view order : orders) {
        for (const int64_t pause_ms : {0, 3000}) { // shorter and longer than an address lives
            Simulation world(3, ++seed);
            world.promotes = false;
            world.start_all();
            const auto settle = [&] {
                return world.until([&] { return world.is_whole() && has_voters(world, 0b111); }) &&
                       world.until([&] { return world.leader() >= 0 && world[world.leader()].has_address(); });
            };
            bool well = settle();
            for (const char what : order) {
                well = well && world.run_for(pause_ms * kMs) && world.leader() >= 0 && befall(world, what) && settle();
            }
            if (!well) {
                problems += std::string(order) + " with " + std::to_string(pause_ms) + " ms: " + world.problem + "\n";
            }
        }
    }
    assert_string_equal(problems.c_str(), "");
}

TEST(an_operation_is_finished_before_leadership_is_handed_over) {
    Simulation world(3, 8);
    world.promotes = false;
    world.start_all();
    world.until([&] { return world.is_whole() && has_voters(world, 0b111); });
    const int first = world.leader();
    const int second = (first + 1) % 3;
    world[first].is_busy = true;
    world.run_for(100 * kMs);
    world[second].ask(RequestKind::transfer_lead, second);
    world.run_for(5 * kSecondUs);
    const int meanwhile = world.leader();
    world[first].is_busy = false;
    const bool transferred = world.until([&] { return world.leader() == second; });
    // One that never ends keeps nobody.
    world.run_for(5 * kSecondUs);
    world[second].is_busy = true;
    world.run_for(100 * kMs);
    world[second].ask(RequestKind::transfer_lead, first);
    const bool again = world.until([&] { return world.leader() == first; }, 40 * kSecondUs);
    assert_int_equal(meanwhile, first);
    assert_true(transferred && again);
}

// ---- Requests ----

TEST(requests_reach_the_leader_or_are_answered_in_time) {
    Simulation world(3, 9);
    world.start_all();
    world.until([&] { return world.is_whole() && has_voters(world, 0b111); });
    const int leader = world.leader();
    const int other = (leader + 1) % 3;
    const int third = (leader + 2) % 3;
    const uint64_t asked = world[other].ask(RequestKind::detach, 7);
    const bool answered = world.until([&] { return world[other].answers.contains(asked); }, kSecondUs);
    const AnswerBody answer = world[other].answers[asked];
    const bool asked_leader = world[leader].questions == 1 && world[third].questions == 0;
    world[leader].kill();
    world[third].kill();
    world.run_for(2 * kSecondUs);
    const uint64_t in_vain = world[other].ask(RequestKind::detach, 7);
    const bool refused = world.until([&] { return world[other].answers.contains(in_vain); }, 3 * kSecondUs);
    const AnswerBody refusal = world[other].answers[in_vain];
    assert_true(answered && asked_leader && answer.code == AnswerCode::done && answer.operation == 7);
    assert_true(refused && refusal.code == AnswerCode::unavailable);
    assert_string_equal(
        refusal.message,
        "the watchdog has no leader: a quorum needs 2 of the 3 voting pgbalancers, and 1 can be reached");
}

// Its own clock is the only one that it cannot doubt.
TEST(a_clock_that_is_off_is_noticed) {
    constexpr int64_t kDayUs = 86400 * kSecondUs;
    Simulation world(3, 1);
    world.start_all();
    world.until([&] { return world.is_whole(); });
    world.run_for(kSecondUs);
    const int64_t well = world[0].view().peers[2].clock_ahead_us;
    world[2].wall_offset_us += kDayUs;
    world.run_for(kSecondUs);
    const int64_t ahead = world[0].view().peers[2].clock_ahead_us;
    const int64_t behind = world[2].view().peers[0].clock_ahead_us;
    const int64_t others = world[0].view().peers[1].clock_ahead_us;
    assert_int_equal(well, 0);
    assert_int_equal(others, 0);
    assert_true(ahead > kDayUs - kSecondUs && ahead <= kDayUs);
    assert_true(behind < kSecondUs - kDayUs && behind >= -kDayUs);
}

TEST(a_dismissed_peer_is_removed) {
    Simulation world(3, 10);
    world.promotes = false;
    world.start_all();
    world.until([&] { return world.is_whole() && has_voters(world, 0b111); });
    const uint64_t early = world[0].ask(RequestKind::remove_peer, 2);
    const uint64_t nobody = world[0].ask(RequestKind::remove_peer, 9);
    world.run_for(kSecondUs);
    const AnswerCode refused = world[0].answers[early].code;
    const AnswerCode unknown = world[0].answers[nobody].code;
    world[2].kill();
    world.until([&] { return world.is_whole(); }, 4 * kSecondUs);
    world.run_for(kSecondUs);
    (void)world[0].ask(RequestKind::remove_peer, 2);
    const bool removed = world.until([&] { return has_voters(world, 0b011); }, 3 * kSecondUs);
    // One of two cannot agree on anything, unless it is told to go on alone.
    world[1].kill();
    const bool stuck = world.run_for(5 * kSecondUs) && world.leader() < 0 && world[0].writes_to() >= 0;
    (void)world[0].ask(RequestKind::remove_peer, 1);
    world.run_for(3 * kSecondUs);
    const bool still = world.leader() < 0;
    (void)world[0].ask(RequestKind::remove_peer, 1, true);
    const bool alone = world.until([&] { return world.is_whole(); }, 6 * kSecondUs);
    assert_int_equal(refused, AnswerCode::conflict);
    assert_int_equal(unknown, AnswerCode::invalid);
    assert_true(removed && stuck && still && alone);
}

BEFORE_TESTS { log_only_if_shown(); }
